//! The bytes of watches and of location queries.

use crate::{
    reads::presence_reads::{PartitionQuery, PartitionQueryResult},
    replica::{
        ReplicatedState,
        partition::{Partition, PartitionEntry},
    },
    stored_test::LIMITS,
};
use rollcall_presence::{Batch, Location, Operation, PartitionCommand, WatchChange};
use rollcall_retained::RetainedCommand;
use rollcall_test_stored_bytes::{hold_in, stored_in};
use rollcall_types::{ClientId, ClusterTime, Incarnation, LogIndex, NodeId, OperationNumber, Owner, PartitionId};

#[test]
fn watches_keep_their_bytes_and_survive_a_snapshot() {
    let [a, b] = ["a", "b"].map(|id| ClientId::new(id).unwrap());
    let owner = Owner { node: NodeId(2), incarnation: Incarnation(5) };
    let changes = [WatchChange::Add(vec![a, b.clone()]), WatchChange::Remove(vec![b])];
    let batch = Batch { owner, first: OperationNumber(1), operations: changes.map(Operation::ChangeWatches).into() };
    let presence = PartitionCommand { at: ClusterTime(1000), batches: vec![batch], housekeeping: Vec::new() };
    let entry = PartitionEntry { presence, retained: RetainedCommand::default(), restore: None, identities: None };
    let mut state = Partition::new(PartitionId(3), LIMITS);
    state.apply(LogIndex(1), entry.clone());
    let written = [("an entry", entry.encode().unwrap()), ("its state", ReplicatedState::encode(&state).unwrap())];
    let stored = stored_in(8, "watches", &written);
    assert_eq!((stored[0][0], stored[1][0]), (8, 8));
    assert_eq!(Partition::decode_command(&stored[0]).unwrap(), entry);
    assert_eq!(Partition::decode(&stored[1]).unwrap(), state);
    assert_eq!(state.presence.watches().watchers_of("a"), [owner]);
}

#[test]
fn location_queries_and_their_results_keep_their_bytes() {
    let client = ClientId::new("a").unwrap();
    let found = vec![Location { node: Some(NodeId(2)), may_have_inbox: true }];
    let locations = (PartitionQuery::Locations(vec![client.clone()]), PartitionQueryResult::Locations(found));
    let observers = (PartitionQuery::Observers(client), PartitionQueryResult::Observers(None));
    hold_in(8, "locations", &[("locations", locations), ("observers", observers)]);
}
