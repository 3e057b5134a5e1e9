//! The bytes of watches and of location queries.

use crate::{
    reads::presence_reads::{PartitionQuery, PartitionQueryResult},
    replica::{
        ReplicatedState,
        partition::{Partition, PartitionEntry},
    },
    stored_test::LIMITS,
    writes::encoded_size::minimal_claim,
};
use rollcall_presence::{Batch, Location, Operation, PartitionCommand, PartitionLimits, WatchChange};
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
    let entry = PartitionEntry {
        presence,
        retained: RetainedCommand::default(),
        restore: None,
        identities: None,
        fleets: None,
    };

    let mut state = Partition::new(PartitionId(3), LIMITS);
    state.apply(LogIndex(1), entry.clone());

    let written = [("an entry", entry.encode().unwrap()), ("its state", ReplicatedState::encode(&state).unwrap())];
    let stored = stored_in(8, "watches", &written);
    assert_eq!(Partition::decode_command(&stored[0]).unwrap(), entry);
    assert_eq!(Partition::decode(&stored[1]).unwrap(), state);
    assert_eq!(state.presence.watches().watchers_of("a"), [owner]);
}

#[test]
fn a_snapshot_keeps_a_revoked_claim_that_the_feed_has_evicted() {
    let mut state = Partition::new(PartitionId(3), PartitionLimits { feed_entries_max: 1, ..LIMITS });
    for node in 1..=3 {
        let owner = Owner { node: NodeId(node), incarnation: Incarnation(1) };
        let claim = Operation::ClaimWithHistory { details: Box::new(minimal_claim()), with_session: true };
        let batches = vec![Batch { owner, first: OperationNumber(1), operations: vec![claim] }];
        state
            .presence
            .apply(LogIndex(node), PartitionCommand { at: ClusterTime(1000), batches, housekeeping: Vec::new() });
    }

    let stored = stored_in(8, "revocations", &[("after two takeovers", ReplicatedState::encode(&state).unwrap())]);
    let restored = Partition::decode(&stored[0]).unwrap();
    let owners: Vec<_> = restored.presence.revoked_claims("a").map(|claim| claim.owner.node.0).collect();
    assert_eq!(owners, [1, 2]);
}

#[test]
fn location_queries_and_their_results_keep_their_bytes() {
    let client = ClientId::new("a").unwrap();
    let found = vec![Location { node: Some(NodeId(2)), may_have_inbox: true }];
    let locations = (PartitionQuery::Locations(vec![client.clone()]), PartitionQueryResult::Locations(found));
    let observers = (PartitionQuery::Observers(client), PartitionQueryResult::Observers(None));
    hold_in(8, "locations", &[("locations", locations), ("observers", observers)]);
}
