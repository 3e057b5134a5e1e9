//! Decides which differences between a status table and the client records are repaired. It does no I/O.

use rollcall_connectors::postgres::RowState;
use rollcall_presence::{FeedEntry, Transition};
use rollcall_types::ClientId;
use std::collections::BTreeSet;

/// What can explain a difference.
#[derive(Default)]
pub(super) struct Circumstances {
    /// The clients with an event that has not reached the table yet.
    pub(super) in_flight: BTreeSet<ClientId>,
    /// Without an initial load, a client whose last event is before this Unix time has never had a row.
    pub(super) first_event_ms: u64,
    pub(super) has_second_writer: bool,
}

impl Circumstances {
    /// Returns true if nothing explains the state of the row.
    pub(super) fn is_wrong(&self, last: &FeedEntry, row: &RowState) -> bool {
        let differs = match row {
            RowState::Equal { .. } => false,
            RowState::Different { .. } => true,
            RowState::Missing | RowState::Invalid(_) => last.at.0 >= self.first_event_ms,
        };
        // A client that is offline here may be connected to the other cluster.
        differs && !self.in_flight.contains(&last.client_id) && (is_online(last) || !self.has_second_writer)
    }
}

pub(super) fn is_online(last: &FeedEntry) -> bool {
    last.transition == Transition::Connected
}

/// Returns true if the client has had no event between two reads of its record.
pub(super) fn is_unchanged(before: &FeedEntry, now: &FeedEntry) -> bool {
    (before.epoch, &before.transition) == (now.epoch, &now.transition)
}

/// Takes two successive reads of another cluster's heartbeat. That of a stopped cluster stays recent for a while.
pub(super) fn is_running(before: Option<&str>, now: Option<&str>) -> bool {
    before.zip(now).is_some_and(|(before, now)| before != now)
}

#[cfg(test)]
mod tests {
    use super::*;
    use rollcall_types::{ClusterTime, DisconnectReason, Epoch, FeedPosition, Incarnation, LogIndex, NodeId, Owner};

    fn last(epoch: u64, is_online: bool) -> FeedEntry {
        FeedEntry {
            position: FeedPosition { index: LogIndex(1), ordinal: 0 },
            at: ClusterTime(10),
            client_id: ClientId::new("a").unwrap(),
            epoch: Epoch(epoch),
            owner: Owner { node: NodeId(1), incarnation: Incarnation(1) },
            transition: if is_online {
                Transition::Connected
            } else {
                Transition::Disconnected(DisconnectReason::NodeLost)
            },
            facts: None,
        }
    }

    #[test]
    fn only_a_difference_that_nothing_explains_is_wrong() {
        let equal = RowState::Equal { key: "a".into() };
        let different = RowState::Different { key: "a".into() };
        let cases = [(true, &equal), (true, &different), (false, &different), (true, &RowState::Missing)];
        let wrong = |given: Circumstances| cases.map(|(is_online, row)| given.is_wrong(&last(1, is_online), row));

        let none = Circumstances::default;
        assert_eq!(wrong(none()), [false, true, true, true]);
        assert_eq!(wrong(Circumstances { in_flight: [last(1, true).client_id].into(), ..none() }), [false; 4]);
        assert_eq!(wrong(Circumstances { first_event_ms: 11, ..none() }), [false, true, true, false]);
        assert_eq!(wrong(Circumstances { has_second_writer: true, ..none() }), [false, true, false, true]);
    }

    #[test]
    fn a_reconnect_is_a_change_although_the_client_is_online_again() {
        let later = [last(1, true), last(1, false), last(2, true)];
        assert_eq!(later.map(|now| is_unchanged(&last(1, true), &now)), [true, false, false]);
    }

    #[test]
    fn only_a_new_heartbeat_shows_a_second_writer() {
        let reads = [(None, Some("1")), (Some("1"), Some("1")), (Some("1"), None), (Some("1"), Some("2"))];
        assert_eq!(reads.map(|(before, now)| is_running(before, now)), [false, false, false, true]);
    }
}
