//! Tests of the reference model: it accepts what the manual allows, and reports each kind of fault.

use super::condition::Condition::{self, Hot, Mild};
use super::history::{Counters, Event, Message, MessageId};
use super::plan::{CONNECTED_EXTRA, ClientId, QUEUE_LIMIT, QueueFull};
use super::reference::Model;
use super::violation::Rule;
use std::ops::Range;

const LIMIT: usize = QUEUE_LIMIT as usize;
/// Persistent sessions.
const READER: ClientId = 0;
const OTHER: ClientId = 1;
const WRITER: ClientId = 2;
const TENANT: ClientId = 4;
const CLEAN: ClientId = 6;
const GROUP: &str = "$share/g/t";

/// Writes a history in which all messages go to the topic `t`.
struct Script(Model);

impl Script {
    fn new(queue_full: QueueFull, subscriptions: &[(ClientId, &'static str, u8)]) -> Self {
        let mut script = Script(Model::new(queue_full));
        [READER, OTHER, WRITER, TENANT, CLEAN].into_iter().for_each(|client| script.connect(client, false));
        subscriptions.iter().for_each(|(client, filter, qos)| script.subscribe(*client, filter, *qos));
        script
    }

    fn with(subscriptions: &[(ClientId, &'static str, u8)]) -> Self {
        Script::new(QueueFull::DropNewest, subscriptions)
    }

    fn connect(&mut self, client: ClientId, present: bool) {
        self.0.apply(Event::Connected { client, clean_start: false, present, user: 0, uncertain: false });
    }

    fn subscribe(&mut self, client: ClientId, filter: &'static str, qos: u8) {
        self.subscribe_where(client, filter, qos, None);
    }

    fn subscribe_where(&mut self, client: ClientId, filter: &'static str, qos: u8, condition: Option<Condition>) {
        self.0.apply(Event::Subscribing { client, filter, qos, condition });
        self.0.apply(Event::Subscribed { client, filter, qos, condition });
    }

    fn publish_temps(&mut self, qos: u8, temps: &[u32]) {
        for temp in temps {
            let id = self.send(Message { qos, temp: Some(*temp), ..Message::default() });
            self.0.apply(Event::Acknowledged(id));
        }
    }

    fn send(&mut self, message: Message) -> MessageId {
        self.0.apply(Event::Publishing(Message { publisher: WRITER, topic: "t".to_owned(), ..message }));
        self.0.messages.len() - 1
    }

    fn publish(&mut self, qos: u8, count: usize) {
        for _ in 0..count {
            let id = self.send(Message { qos, ..Message::default() });
            self.0.apply(Event::Acknowledged(id));
        }
    }

    fn receive(&mut self, client: ClientId, qos: u8, messages: Range<MessageId>) {
        messages.for_each(|message| self.0.apply(Event::Received { client, message, qos, retain: false }));
    }

    fn verdict(self) -> Vec<(Rule, usize)> {
        self.verdict_with(Counters::default())
    }

    fn verdict_with(mut self, counters: Counters) -> Vec<(Rule, usize)> {
        self.0.apply(Event::Checkpoint(counters));
        self.0.violations.counts().map(|(rule, _, count)| (rule, count)).collect()
    }
}

fn full(count: usize) -> Counters {
    Counters { full: count, ..Counters::default() }
}

#[test]
fn delivery_is_required_only_between_suback_and_unsubscribe() {
    let mut script = Script::with(&[]);
    script.0.apply(Event::Subscribing { client: READER, filter: "t", qos: 1, condition: None });

    let early = script.send(Message { qos: 1, ..Message::default() });
    script.0.apply(Event::Subscribed { client: READER, filter: "t", qos: 1, condition: None });
    script.0.apply(Event::Acknowledged(early));
    script.publish(1, 1);

    let late = script.send(Message { qos: 1, ..Message::default() });
    script.0.apply(Event::Unsubscribing { client: READER, filter: "t" });
    script.0.apply(Event::Acknowledged(late));
    assert_eq!(script.verdict(), [(Rule::Lost, 1)]);
}

#[test]
fn a_message_may_follow_unsuback_only_if_it_was_sent_before() {
    let mut script = Script::with(&[(READER, "#", 1)]);
    script.0.apply(Event::Unsubscribing { client: READER, filter: "#" });
    script.publish(1, 1);
    script.0.apply(Event::Unsubscribed { client: READER, filter: "#" });
    script.publish(1, 1);
    script.receive(READER, 1, 0..2);
    assert_eq!(script.verdict(), [(Rule::NotSubscribed, 1)]);
}

#[test]
fn a_qos_change_permits_no_loss_while_connected() {
    for (reconnects, verdict) in [(false, vec![(Rule::Lost, 1)]), (true, vec![])] {
        let mut script = Script::with(&[(READER, "t", 0)]);
        script.0.apply(Event::Subscribing { client: READER, filter: "t", qos: 1, condition: None });
        script.publish(1, 1);
        script.0.apply(Event::Subscribed { client: READER, filter: "t", qos: 1, condition: None });

        if reconnects {
            script.0.apply(Event::Lost(READER));
            script.connect(READER, true);
        }
        assert_eq!(script.verdict(), verdict);
    }
}

#[test]
fn a_full_queue_permits_only_counted_drops_beyond_its_limit() {
    let verdict = |queue_full, received, counters| {
        let mut script = Script::new(queue_full, &[(READER, "t", 1)]);
        script.0.apply(Event::Leaving(READER));
        script.publish(1, LIMIT + 5);
        script.connect(READER, true);
        script.receive(READER, 1, 0..received);
        script.verdict_with(counters)
    };

    assert_eq!(verdict(QueueFull::DropNewest, LIMIT, full(5)), []);
    assert_eq!(verdict(QueueFull::DropNewest, LIMIT, full(4)), [(Rule::Uncounted, 1)]);

    let uncounted_by_session = Counters { sessions: [(READER, 4)].into(), ..full(5) };
    assert_eq!(verdict(QueueFull::DropNewest, LIMIT, uncounted_by_session), [(Rule::Uncounted, 1)]);
    assert_eq!(verdict(QueueFull::DropOldest, LIMIT - 2, full(7)), [(Rule::Lost, 2)]);
    assert_eq!(verdict(QueueFull::Reject, LIMIT, full(5)), [(Rule::Lost, 5)]);
}

#[test]
fn a_group_keeps_its_backlog_when_a_member_goes_offline() {
    let count = LIMIT * 3 + CONNECTED_EXTRA as usize;
    let mut script = Script::with(&[(READER, GROUP, 1), (OTHER, GROUP, 1)]);
    script.publish(1, count);
    script.0.apply(Event::Leaving(READER));
    script.receive(OTHER, 1, 0..count - 10);

    script.connect(READER, true);
    script.receive(READER, 1, count - 10..count - 3);
    assert_eq!(script.verdict_with(full(3)), [(Rule::Lost, 3)]);
}

#[test]
fn an_expired_message_must_be_counted() {
    for (expired, verdict) in [(1, vec![]), (0, vec![(Rule::Uncounted, 1)])] {
        let mut script = Script::with(&[(READER, "t", 1)]);
        let id = script.send(Message { qos: 1, expires: true, ..Message::default() });
        script.0.apply(Event::Acknowledged(id));
        assert_eq!(script.verdict_with(Counters { expired, ..Counters::default() }), verdict);
    }
}

#[test]
fn messages_may_end_with_their_session_and_a_new_user_inherits_none() {
    for (present, verdict) in [(false, vec![]), (true, vec![(Rule::SessionInherited, 1)])] {
        let mut script = Script::with(&[(TENANT, "t", 1), (CLEAN, "t", 1)]);
        script.publish(1, 1);
        script.0.apply(Event::Leaving(CLEAN));
        script.0.apply(Event::DeletingUser);
        script.0.apply(Event::Lost(TENANT));
        script.0.apply(Event::Connected { client: TENANT, clean_start: false, present, user: 1, uncertain: false });
        assert_eq!(script.verdict(), verdict);
    }
}

#[test]
fn a_persistent_session_must_resume() {
    let mut script = Script::with(&[]);
    script.0.apply(Event::Lost(READER));
    script.connect(READER, false);
    assert_eq!(script.verdict(), [(Rule::SessionLost, 1)]);
}

#[test]
fn qos_2_reaches_a_persistent_session_or_group_once() {
    for (filter, second, qos, duplicates) in
        [("t", READER, 2, 1), ("t", READER, 1, 0), (GROUP, OTHER, 2, 1), (GROUP, CLEAN, 2, 0)]
    {
        let mut script = Script::with(&[(READER, filter, qos), (second, filter, qos)]);
        script.publish(2, 1);
        script.receive(READER, qos, 0..1);
        script.receive(second, qos, 0..1);
        assert_eq!(script.verdict(), vec![(Rule::Duplicated, 1); duplicates], "{filter} for {second} at QoS {qos}");
    }
}

#[test]
fn the_will_of_a_takeover_comes_first() {
    for (order, verdict) in [([0, 1], vec![]), ([1, 0], vec![(Rule::WillOrder, 1)])] {
        let mut script = Script::with(&[(READER, "t", 1)]);
        let will = script.send(Message { qos: 1, will: true, ..Message::default() });
        let message = script.send(Message::default());

        script.0.apply(Event::Acknowledged(will));
        script.0.apply(Event::TookOver { will, message });
        order.into_iter().for_each(|id| script.receive(READER, u8::from(id == will), id..id + 1));
        assert_eq!(script.verdict(), verdict);
    }
}

#[test]
fn a_message_must_arrive_if_it_passes_the_condition_and_must_not_otherwise() {
    for (received, verdict) in [(0..1, vec![]), (0..0, vec![(Rule::Lost, 1)]), (0..2, vec![(Rule::Unwanted, 1)])] {
        let mut script = Script::with(&[]);
        script.subscribe_where(READER, "t", 1, Some(Hot));
        script.publish_temps(1, &[31, 30]);
        script.receive(READER, 1, received);
        assert_eq!(script.verdict(), verdict);
    }
}

#[test]
fn while_a_condition_changes_only_messages_that_pass_exactly_one_are_optional() {
    let both = 40;
    let old_only = 49;
    let new_only = 20;
    let neither = 0;
    for (temp, is_after_suback, arrives, verdict) in [
        (both, false, false, vec![(Rule::Lost, 1)]),
        (neither, false, true, vec![(Rule::Unwanted, 1)]),
        (old_only, false, false, vec![]),
        (old_only, false, true, vec![]),
        (new_only, false, false, vec![]),
        (new_only, false, true, vec![]),
        (old_only, true, true, vec![(Rule::Unwanted, 1)]),
        (new_only, true, false, vec![(Rule::Lost, 1)]),
    ] {
        let mut script = Script::with(&[]);
        script.subscribe_where(READER, "t", 1, Some(Hot));
        script.0.apply(Event::Subscribing { client: READER, filter: "t", qos: 1, condition: Some(Mild) });

        if is_after_suback {
            script.0.apply(Event::Subscribed { client: READER, filter: "t", qos: 1, condition: Some(Mild) });
        }

        script.publish_temps(1, &[temp]);
        script.receive(READER, 1, 0..usize::from(arrives));
        assert_eq!(script.verdict(), verdict, "{temp}, after SUBACK: {is_after_suback}");
    }
}

#[test]
fn filtered_messages_do_not_justify_a_drop_from_a_full_queue() {
    let mut script = Script::with(&[]);
    script.subscribe_where(READER, "t", 1, Some(Hot));
    script.0.apply(Event::Leaving(READER));
    script.publish_temps(1, &[0; LIMIT]);
    script.publish_temps(1, &[40]);
    script.connect(READER, true);
    assert_eq!(script.verdict_with(full(1)), [(Rule::Lost, 1)]);
}

#[test]
fn members_with_different_conditions_each_get_a_copy() {
    for (condition, both_receive, verdict) in [
        (Mild, true, vec![]),
        (Mild, false, vec![(Rule::Lost, 1)]),
        (Hot, true, vec![(Rule::Duplicated, 1)]),
        (Hot, false, vec![]),
    ] {
        let mut script = Script::with(&[]);
        script.subscribe_where(READER, GROUP, 2, Some(Hot));
        script.subscribe_where(OTHER, GROUP, 2, Some(condition));
        script.publish_temps(2, &[40]);
        script.receive(READER, 2, 0..1);
        script.receive(OTHER, 2, 0..usize::from(both_receive));
        assert_eq!(script.verdict(), verdict, "{condition:?}");
    }
}

#[test]
fn a_denied_subscription_must_deliver_again_after_the_checkpoint() {
    let mut script = Script::with(&[(READER, "t", 1)]);
    script.0.apply(Event::Denying("t"));
    script.publish(1, 2);
    script.0.apply(Event::Checkpoint(Counters::default()));
    script.publish(1, 1);
    assert_eq!(script.verdict(), [(Rule::Lost, 1)]);
}
