//! Decides which members of a shared subscription are passed over, because a message would wait much longer for them
//! than for another member.

use rollcall_types::{ClientId, Destination, InboxGroup, QoS, SILENT_MEMBER_WAIT_MS};

/// A wait of up to this long counts as none. Loads that other nodes report are about this old.
const WAIT_TOLERANCE_MS: u64 = 100;
/// A silent member may hang, so it displaces only members that are very far behind.
const SILENT_COMPARED_AS_MS: u64 = 5_000;

/// Returns true if a member with this wait gets no message, when the shortest wait of any member is `shortest_ms`.
/// Members with similar waits all get messages, so that an overloaded subscription does not send all to one of them.
#[must_use]
pub fn is_passed_over(wait_ms: u64, shortest_ms: u64) -> bool {
    wait_ms > shortest_ms.saturating_mul(2).saturating_add(WAIT_TOLERANCE_MS)
}

/// Returns the wait with which members are compared.
#[must_use]
pub fn shortest_wait(waits_ms: impl Iterator<Item = u64>) -> Option<u64> {
    waits_ms.map(|wait_ms| if wait_ms == SILENT_MEMBER_WAIT_MS { SILENT_COMPARED_AS_MS } else { wait_ms }).min()
}

/// A connected member of a shared subscription, as its node has reported it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MemberLoad {
    pub client_id: ClientId,
    pub node: Destination,
    /// The inbox group through which the member receives QoS 1 and 2 messages, if it has one.
    pub inbox: Option<InboxGroup>,
    /// The estimated time until the member would receive a new message; 0 if its window has capacity.
    pub wait_ms: u64,
}

/// The members of a shared subscription in which at least one is passed over.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Preference {
    /// Never empty.
    preferred: Vec<Member>,
    passed_over: Vec<Member>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
struct Member {
    client_id: ClientId,
    node: Destination,
    inbox: Option<InboxGroup>,
}

impl Preference {
    /// Returns `None` if no member is passed over.
    #[must_use]
    pub fn of(loads: Vec<MemberLoad>) -> Option<Preference> {
        let shortest_ms = shortest_wait(loads.iter().map(|load| load.wait_ms))?;

        let mut preference = Preference { preferred: Vec::new(), passed_over: Vec::new() };
        for MemberLoad { client_id, node, inbox, wait_ms } in loads {
            let member = Member { client_id, node, inbox };
            if is_passed_over(wait_ms, shortest_ms) {
                preference.passed_over.push(member);
            } else {
                preference.preferred.push(member);
            }
        }

        (!preference.passed_over.is_empty()).then_some(preference)
    }

    /// Returns the destination of one preferred member. Consecutive values of `turn` select each of them once.
    pub(crate) fn destination(&self, qos: QoS, turn: u64) -> Destination {
        let index = usize::try_from(turn % self.preferred.len() as u64).unwrap_or(0);
        let member = &self.preferred[index];

        match member.inbox {
            Some(group) if qos > QoS::AtMostOnce => Destination::Inboxes(group),
            _ => member.node,
        }
    }

    /// Returns true if a member of this inbox group is passed over.
    #[must_use]
    pub fn avoids_member_of(&self, group: InboxGroup) -> bool {
        self.passed_over.iter().any(|member| member.inbox == Some(group))
    }

    /// Returns true if the inbox group's member with the highest score is a preferred one.
    pub fn prefers_highest(&self, group: InboxGroup, score: impl Fn(&ClientId) -> u64) -> bool {
        let highest = |members: &[Member]| {
            let in_group = members.iter().filter(|member| member.inbox == Some(group));
            in_group.map(|member| score(&member.client_id)).max()
        };
        highest(&self.preferred) > highest(&self.passed_over)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use rollcall_types::NodeId;

    const GROUP: InboxGroup = InboxGroup(4);

    fn preference(waits: &[u64]) -> Option<Preference> {
        let load = |(number, wait_ms): (u64, &u64)| MemberLoad {
            client_id: ClientId::new(&number.to_string()).unwrap(),
            node: Destination::Peer(NodeId(number)),
            inbox: Some(GROUP),
            wait_ms: *wait_ms,
        };
        Preference::of((0..).zip(waits).map(load).collect())
    }

    #[test]
    fn members_with_similar_waits_need_no_preference() {
        for waits in [&[][..], &[0, 100], &[5000, 10_100, 7000], &[u64::MAX, u64::MAX]] {
            assert_eq!(preference(waits), None, "{waits:?}");
        }
    }

    #[test]
    fn a_silent_member_displaces_a_stalled_one_but_no_busy_one() {
        assert_eq!(preference(&[SILENT_MEMBER_WAIT_MS, 3_000]), None);
        assert_eq!(preference(&[SILENT_MEMBER_WAIT_MS, 60_000]).unwrap().passed_over.len(), 1);
    }

    #[test]
    fn the_other_members_take_turns() {
        for waits in [[0, 101, 0], [5000, 10_101, 9000]] {
            let preference = preference(&waits).unwrap();
            let nodes = [0, 1, 2, 3].map(|turn| preference.destination(QoS::AtMostOnce, turn));

            assert_eq!(nodes, [0, 2, 0, 2].map(|number| Destination::Peer(NodeId(number))));
            assert_eq!(preference.destination(QoS::AtLeastOnce, 0), Destination::Inboxes(GROUP));
        }
    }

    #[test]
    fn a_score_is_accepted_unless_it_selects_a_slow_member() {
        let preference = preference(&[0, 500, 0]).unwrap();
        let accepts = |winner: &str| preference.prefers_highest(GROUP, |id| u64::from(id.as_str() == winner));

        assert_eq!(["0", "1", "2"].map(accepts), [true, false, true]);
        assert!(preference.avoids_member_of(GROUP) && !preference.avoids_member_of(InboxGroup(0)));
    }
}
