//! The stored state of a source.

use rollcall_test_stored_bytes::{hold_in, stored_in};

use crate::world::*;

#[test]
fn the_state_of_a_source_keeps_its_bytes_and_is_removed_with_the_source() {
    let mut world = World::limited(10, 1 << 20, u64::MAX).with_policy(QueuePolicy::DropNewest);
    let session = SourceSession { endpoint: "h:1".into(), client_id: "c".into(), substitute_id: Some("c-in".into()) };
    let state = SourceState { has_started: true, filters: vec!["t/#".into()], session: Some(session) };
    let change = SpoolChange::SourceState("in".into(), state.clone());
    assert_eq!(world.housekeep(InboxMaintenance::Spool(change.clone().into())), Outcome::Done);
    assert_eq!(world.state.spools().source_state("in"), Some(&state));

    hold_in(8, "source-state", &[("change", change)]);
    let snapshot = stored_bytes(&world.state);
    assert_eq!(stored_in(8, "source-state-snapshot", &[("after the change", snapshot.clone())]), [snapshot]);

    let remove = SpoolChange::Remove { spool: SpoolId::Source("in".into()), tail: SpoolPosition::default() };
    assert_eq!(world.housekeep(InboxMaintenance::Spool(remove.into())), Outcome::Done);
    assert_eq!(world.state.spools().source_state("in"), None);
}

#[test]
fn the_query_for_backlogs_keeps_its_bytes() {
    let audience = Audience { topics: vec!["t".into()], clients: vec![client("car")], stalled_after_ms: 300 };
    let backlog = ClientBacklog { messages: 2, bytes: 300, client_id: client("car"), is_congested: true };
    let exchange = (Query::Backlogs(Box::new(audience)), InboxQueryResponse::Backlogs(vec![backlog]));
    hold_in(8, "backlogs-query", &[("backlogs", exchange)]);
}
