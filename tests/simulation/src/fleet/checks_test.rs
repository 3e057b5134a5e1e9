//! The checks of retained messages and shared subscriptions reject wrong histories, and accept documented exceptions.

use crate::{
    cluster::client::Received,
    fleet::{
        ledger::{Ledger, Origin},
        retained, shares,
    },
    judge::invariants::Verdict,
};
use rollcall_types::{Epoch, Incarnation, NodeId, Owner, QoS};

const TOPIC: &str = "status";
const SHARE: &str = "$share/workers/status";
const REPLICA: Owner = Owner { node: NodeId(1), incarnation: Incarnation(1) };

/// The retained QoS 2 messages of one device. Each step takes 10 ms.
#[derive(Default)]
struct History {
    ledger: Ledger,
    now: u64,
}

impl History {
    fn step(&mut self) -> &mut Ledger {
        self.now += 10;
        self.ledger.advance(self.now, [REPLICA].into());
        &mut self.ledger
    }

    fn fence_replica(&mut self) {
        self.ledger.advance(self.now, [].into());
    }

    fn publish(&mut self, name: &str, epoch: u64) {
        self.ledger.epochs.insert("device".into(), Epoch(epoch));
        let origin = Origin::Connection("device".into(), Epoch(epoch));
        let message = self.step().record(name.into(), origin, TOPIC, QoS::ExactlyOnce, None);
        message.retain = true;
        message.acknowledged_at = Some(message.at + 1);
    }

    fn will(&mut self, name: &str, epoch: u64) {
        let origin = Origin::Will("device".into(), Epoch(epoch));
        let will = self.step().record(name.into(), origin, TOPIC, QoS::ExactlyOnce, None);
        will.retain = true;
    }

    fn subscribe(&mut self, filter: &str, is_persistent: bool) -> usize {
        let session = self.step().begin_session("backend", filter, QoS::ExactlyOnce, is_persistent);
        self.ledger.set_subscribed(session, true);
        session
    }

    fn receive(&mut self, session: usize, name: &str, retain: bool) {
        let delivery =
            Received { topic: TOPIC.into(), payload: name.into(), qos: QoS::ExactlyOnce, retain, dup: false };
        self.step().receive(session, name, &delivery).unwrap();
    }

    fn violation(&self, check: impl Fn(&Ledger) -> Verdict) -> Option<&'static str> {
        check(&self.ledger).err().map(|(invariant, _)| invariant)
    }
}

#[test]
fn a_subscriber_must_get_the_current_retained_message() {
    for (value, is_stale) in [("old", true), ("new", false)] {
        let mut history = History::default();
        history.publish("old", 1);
        history.publish("new", 1);

        let session = history.subscribe(TOPIC, false);
        history.receive(session, value, true);
        assert_eq!(history.violation(retained::check_arrivals), is_stale.then_some(retained::IS_CURRENT));
        assert_eq!(retained::check_complete(&history.ledger, session).is_err(), is_stale);
    }
}

#[test]
fn the_store_must_hold_a_will_until_the_next_connection_replaces_it() {
    let accepts = |history: &History, value: &str| retained::check_store(&history.ledger, &[value.into()]).is_ok();
    let mut history = History::default();
    history.publish("online", 1);
    assert!(retained::check_store(&history.ledger, &[]).is_err());

    history.will("offline", 1);
    assert!(accepts(&history, "offline") && !accepts(&history, "online"));

    history.publish("back", 2);
    assert!(accepts(&history, "back") && !accepts(&history, "offline"));
}

#[test]
fn a_will_must_not_follow_the_retained_message_that_replaced_it() {
    let mut history = History::default();
    history.will("offline", 1);
    history.publish("online", 2);
    let session = history.subscribe(TOPIC, false);
    history.receive(session, "online", true);
    history.receive(session, "offline", false);
    assert_eq!(history.violation(retained::check_arrivals), Some(retained::WILL_ORDER));
}

#[test]
fn only_a_clean_member_may_lose_a_message_with_its_connection() {
    for is_persistent in [false, true] {
        let mut history = History::default();
        let members = [SHARE; 2].map(|share| history.subscribe(share, is_persistent));
        history.publish("job", 1);
        assert_eq!(history.violation(shares::check_complete), Some(shares::ARRIVES));
        history.step().record_disconnect(members[0]);
        assert_eq!(history.violation(shares::check_complete), is_persistent.then_some(shares::ARRIVES));
    }
}

#[test]
fn a_share_is_owed_a_will_although_all_replicas_fail() {
    let mut history = History::default();
    history.subscribe(SHARE, true);
    history.will("offline", 1);
    history.fence_replica();
    assert_eq!(history.violation(shares::check_complete), Some(shares::ARRIVES));
}

#[test]
fn qos_2_may_reach_two_members_only_if_they_are_clean_and_a_node_fails() {
    for (is_persistent, node_fails, is_wrong) in [(false, false, true), (false, true, false), (true, true, true)] {
        let mut history = History::default();
        let members = [SHARE; 2].map(|share| history.subscribe(share, is_persistent));
        history.publish("job", 1);
        history.receive(members[0], "job", false);

        if node_fails {
            history.fence_replica();
        }

        history.receive(members[1], "job", false);
        assert_eq!(history.violation(shares::check_arrivals), is_wrong.then_some(shares::ARRIVES_ONCE));
    }
}

#[test]
fn a_clean_member_must_get_its_messages_in_order() {
    for overtaken in ["offline", "first"] {
        let mut history = History::default();
        let member = history.subscribe(SHARE, false);

        history.will("offline", 1);
        history.publish("first", 2);
        history.publish("second", 2);
        history.receive(member, "second", false);
        history.receive(member, overtaken, false);
        assert_eq!(history.violation(shares::check_arrivals), Some(shares::ORDER));
    }
}
