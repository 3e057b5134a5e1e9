//! The judges are judged: hand-made histories, each wrong in one way, are rejected by the check that is there for it; a
//! right one with the same kinds of events is accepted by all.

use rollcall_test_chaos::check::logged::{self, Disk, Logged};
use rollcall_test_chaos::check::{Bounds, Invariant, all, register};
use rollcall_test_chaos::history::{Fault, MessageLine, Op, Operation, Outcome, QUIET};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

const BOUNDS: Bounds = Bounds {
    ghost_ns: 7_000,
    displaced_ns: 5_000,
    received_ns: 2_000,
    begun_ns: 100,
    failover_ns: 10_000,
    served_ns: 9_000,
};
const LIMIT: Duration = Duration::from_secs(20);
/// All at rest from here on.
const REST: u64 = 100_000;

#[derive(Default)]
struct History(Vec<Operation>);

impl History {
    fn add(&mut self, op: Op, key: &str, node: &str, start: u64, end: Option<u64>) -> &mut Operation {
        self.0.push(Operation {
            cell: "made".to_owned(),
            worker: 0,
            op,
            key: key.to_owned(),
            node: node.to_owned(),
            start_ns: start,
            end_ns: end,
            outcome: if end.is_some() { Outcome::Ok } else { Outcome::Unknown },
            online: None,
            epoch: None,
            partition: None,
            index: None,
            connection: None,
            reason: None,
            message: None,
            group: None,
            device: None,
            persistent: false,
            session_present: None,
        });
        let last = self.0.len() - 1;
        &mut self.0[last]
    }

    fn connect(&mut self, key: &str, node: &str, number: u64, start: u64, end: u64) {
        self.add(Op::Connect, key, node, start, Some(end)).connection = Some(number);
    }

    fn ended(&mut self, op: Op, key: &str, node: &str, number: u64, at: u64) {
        self.add(op, key, node, at, Some(at + 10)).connection = Some(number);
    }

    /// An answer of partition 1: at, online, epoch, index.
    fn status(&mut self, key: &str, node: &str, at: u64, online: bool, epoch: Option<u64>, index: u64) {
        let line = self.add(Op::Status, key, node, at, Some(at + 10));
        (line.online, line.epoch, line.partition, line.index) = (Some(online), epoch, Some(1), Some(index));
    }

    fn message(&mut self, op: Op, key: &str, number: u64, qos: u8, start: u64, end: Option<u64>) -> &mut Operation {
        let line = self.add(op, key, "n1", start, end);
        line.connection = Some(1);
        line.message = Some(MessageLine { publisher: "p".to_owned(), number, qos });
        line
    }

    /// A message comes to a member of the group.
    fn arrives(&mut self, member: &str, number: u64, qos: u8, at: u64) {
        self.message(Op::Receive, member, number, qos, at, Some(at)).group = Some("g".to_owned());
    }

    fn without(mut self, wrong: impl Fn(&Operation) -> bool) -> Self {
        self.0.retain(|line| !wrong(line));
        self
    }
}

/// A client at n1, displaced at n2, gone; another that is held to the end.
fn good() -> History {
    let mut history = History::default();
    history.status("a", "n3", 0, false, None, 1);
    history.connect("a", "n1", 1, 100, 200);
    history.status("a", "n1", 300, true, Some(5), 10);
    history.status("a", "n2", 400, true, Some(5), 10);
    history.connect("a", "n2", 2, 500, 600);
    history.ended(Op::HoldEnd, "a", "n1", 1, 450);
    history.status("a", "n3", 700, true, Some(6), 12);
    history.connect("b", "n3", 1, 800, 900);
    history.status("b", "n1", 1_000, true, Some(7), 14);
    history.ended(Op::Drop, "a", "n2", 2, 1_100);
    history.status("a", "n1", 1_150, true, Some(6), 14);
    history.status("a", "n2", 1_300, false, Some(6), 15);
    for (place, node) in ["n1", "n2", "n3"].into_iter().enumerate() {
        let at = REST + 100 * place as u64;
        history.status("a", node, at, false, Some(6), 20);
        history.status("b", node, at + 20, true, Some(7), 20);
    }
    history.ended(Op::Disconnect, "b", "n3", 1, REST + 1_000);
    history
}

fn at_rest() -> Vec<Fault> {
    let quiet = Fault {
        cell: "made".to_owned(),
        fault: QUIET.to_owned(),
        target: String::new(),
        from_ns: REST,
        to_ns: REST + 900,
        killed: false,
        contained: false,
    };
    vec![quiet]
}

/// The names of the checks that reject the history, the linearizability checker's among them.
fn rejections(history: &History) -> BTreeSet<String> {
    let verdict = register::check(&history.0, LIMIT);
    assert_eq!(verdict.unknown, [] as [&str; 0]);
    let found = all(&history.0, &at_rest(), BOUNDS);
    found.into_iter().chain(verdict.anomalies).map(|anomaly| anomaly.check).collect()
}

#[track_caller]
fn assert_rejected(history: &History, checks: &[&str]) {
    let found = rejections(history);
    for check in checks {
        assert!(found.contains(*check), "{check} accepts it; rejected by {found:?}");
    }
}

#[test]
fn a_valid_history_is_accepted() {
    assert_eq!(rejections(&good()), BTreeSet::new());
}

#[test]
fn a_stale_read_is_rejected_with_and_without_a_log_position() {
    let mut history = good();
    // The claim of b had been seen at index 14.
    history.status("b", "n2", 1_400, false, None, 13);
    assert_rejected(&history, &["index_goes_back", "false_while_held", "record_lost", "no_order"]);
}

#[test]
fn a_stale_read_with_a_false_log_position_is_rejected() {
    let mut history = good();
    history.status("b", "n2", 1_400, false, Some(7), 19);
    assert_rejected(&history, &["false_while_held", "revived_in_log", "session_revived", "no_order"]);
}

#[test]
fn a_lost_write_is_rejected() {
    let mut history = good().without(|line| line.key == "b" && line.op == Op::Status);
    for node in ["n1", "n2", "n3"] {
        history.status("b", node, REST + 500, false, None, 30);
    }
    assert_rejected(&history, &["claim_lost", "false_while_held", "no_order"]);
}

#[test]
fn a_claim_forgotten_by_power_loss_is_rejected() {
    let mut history = good().without(|line| line.key == "b" && line.start_ns >= REST);
    // The client saw its connection end; the record of the claim must be there all the same.
    history.ended(Op::HoldEnd, "b", "n3", 1, 2_000);
    history.status("b", "n1", REST + 10, false, None, 30);
    assert_rejected(&history, &["record_lost"]);
}

#[test]
fn a_split_brain_is_rejected() {
    let mut history = good();
    history.status("b", "n1", 1_500, true, Some(7), 16);
    history.status("b", "n2", 1_500, false, Some(7), 16);
    assert_rejected(&history, &["two_states_at_one_index", "no_order"]);
}

#[test]
fn a_revived_session_is_rejected() {
    let mut history = good();
    history.status("a", "n2", 1_500, true, Some(6), 16);
    assert_rejected(&history, &["session_revived", "revived_in_log", "no_order"]);
}

#[test]
fn a_decreasing_index_is_rejected() {
    let mut history = good();
    // Another client of the same partition, and an answer that is right in itself.
    history.status("never seen", "n2", 1_500, false, None, 9);
    assert_eq!(rejections(&history), BTreeSet::from(["index_goes_back".to_owned()]));
}

#[test]
fn two_owners_are_rejected() {
    let mut history = good();
    history.connect("c", "n1", 1, 2_000, 2_100);
    history.connect("c", "n2", 2, 2_200, 2_300);
    // Both answer their clients for long after.
    history.ended(Op::Disconnect, "c", "n1", 1, 9_000);
    history.ended(Op::Disconnect, "c", "n2", 2, 9_000);
    assert_eq!(rejections(&history), BTreeSet::from(["two_alive".to_owned()]));
}

#[test]
fn false_offline_under_a_held_connection_is_rejected() {
    let mut history = good();
    history.connect("c", "n1", 1, 2_000, 2_100);
    history.status("c", "n2", 2_200, false, Some(8), 17);
    history.ended(Op::Drop, "c", "n1", 1, 2_300);
    let found = rejections(&history);
    assert_eq!(found, BTreeSet::from(["false_while_held".to_owned(), "no_order".to_owned()]));
    let anomalies = all(&history.0, &at_rest(), BOUNDS);
    assert!(anomalies.iter().all(|anomaly| anomaly.invariant == Invariant::NoFalseOffline), "{anomalies:?}");
}

#[test]
fn a_disconnected_client_that_stays_online_is_rejected() {
    let mut history = good();
    history.connect("c", "n1", 1, 2_000, 2_100);
    history.ended(Op::Drop, "c", "n1", 1, 2_300);
    history.status("c", "n2", 2_310 + BOUNDS.ghost_ns + 1, true, Some(8), 17);
    assert_eq!(rejections(&history), BTreeSet::from(["ghost".to_owned()]));
}

#[test]
fn an_online_client_of_a_dead_node_is_rejected_before_the_node_restarts() {
    let mut history = good();
    history.connect("c", "n2", 1, 2_000, 2_100);
    history.ended(Op::Drop, "c", "n2", 1, 2_300);
    history.status("c", "n1", 2_200 + BOUNDS.ghost_ns + 1, true, Some(8), 17);
    let mut faults = struck(2_200, 50_000);
    assert_eq!(rejections_with(&history, &faults), [""; 0], "a living node may be unable to tell the others");
    faults[1].killed = true;
    assert_eq!(rejections_with(&history, &faults), ["ghost"]);
}

#[test]
fn a_false_online_status_in_the_final_state_is_rejected() {
    let mut history = good();
    history.connect("c", "n1", 1, REST - 400, REST - 300);
    history.ended(Op::Drop, "c", "n1", 1, REST - 200);
    history.status("c", "n2", REST + 50, true, Some(8), 20);
    assert_eq!(rejections(&history), BTreeSet::from(["ghost_at_rest".to_owned()]));
}

#[test]
fn a_decreasing_epoch_is_rejected() {
    let mut history = good();
    history.status("a", "n3", 1_500, false, Some(5), 16);
    assert_rejected(&history, &["epoch_goes_back", "epoch_against_log"]);
}

#[test]
fn an_epoch_given_twice_is_rejected() {
    let mut history = good();
    history.connect("c", "n1", 1, 2_000, 2_100);
    history.status("c", "n2", 2_200, true, Some(7), 17);
    history.ended(Op::Disconnect, "c", "n1", 1, 2_300);
    assert_eq!(rejections(&history), BTreeSet::from(["epoch_reused".to_owned()]));
}

#[test]
fn a_read_of_a_value_that_was_never_written_is_rejected() {
    let mut history = good();
    history.status("nobody", "n2", 1_500, true, Some(9), 16);
    assert_rejected(&history, &["online_before_connect", "no_order"]);
}

#[test]
fn nodes_that_disagree_on_the_final_state_are_rejected() {
    let mut history = good();
    history.status("a", "n3", REST + 600, false, Some(7), 25);
    assert_rejected(&history, &["nodes_disagree"]);
}

#[test]
fn a_missing_final_read_of_one_or_all_nodes_is_rejected() {
    let mut history = good();
    history.add(Op::Status, "a", "n3", REST + 700, None);
    assert_rejected(&history, &["no_answer"]);
    let found = all(&good().0, &[], BOUNDS);
    assert!(found.iter().any(|anomaly| anomaly.check == "never_at_rest"), "{found:?}");
}

#[test]
fn an_unacknowledged_connect_may_take_effect_late_or_never() {
    for online in [true, false] {
        let mut history = good();
        history.add(Op::Connect, "c", "n1", 2_000, None).connection = Some(1);
        history.ended(Op::Drop, "c", "n1", 1, 2_200);
        history.status("c", "n2", 2_100, false, None, 16);
        history.status("c", "n2", 2_300, online, online.then_some(8), 17);
        history.status("c", "n2", 2_400, false, online.then_some(8), 18);
        assert_eq!(rejections(&history), BTreeSet::new(), "online {online}");
        // But once it was over it stays so.
        history.status("c", "n2", 2_500, true, Some(9), 19);
        let found = rejections(&history);
        assert_eq!(found.contains("no_order"), online, "{found:?}");
    }
}

#[test]
fn a_fence_that_comes_together_with_the_connack_is_accepted() {
    let mut history = good();
    history.connect("c", "n1", 1, 2_000, 2_500);
    history.status("c", "n2", 2_600, false, Some(8), 17);
    // No sign of life after the CONNACK: the close was seen later.
    let line = history.add(Op::HoldEnd, "c", "n1", 2_000, Some(4_000));
    line.connection = Some(1);
    assert_eq!(rejections(&history), BTreeSet::new());
}

#[test]
fn too_many_operations_on_one_client_id_are_inconclusive() {
    let mut history = History::default();
    for step in 0..=register::OPERATIONS_PER_KEY_MAX as u64 {
        history.status("a", "n1", step * 20, false, None, 1);
    }
    assert_eq!(register::check(&history.0, LIMIT).unknown, ["a"]);
}

/// The log that belongs to the good history, as it is on the disk of two nodes.
fn disks() -> BTreeMap<String, Disk> {
    let logged = |index, ordinal, client_id: &str, epoch, transition: &str| Logged {
        partition: 1,
        index,
        ordinal,
        client_id: client_id.to_owned(),
        epoch,
        transition: transition.to_owned(),
    };
    let transitions = vec![
        logged(9, 0, "a", 5, "connected"),
        logged(12, 0, "a", 5, "disconnected"),
        logged(12, 1, "a", 6, "connected"),
        logged(12, 2, "a", 5, "will_due"),
        logged(14, 0, "b", 7, "connected"),
        logged(15, 0, "a", 6, "disconnected"),
        logged(21, 0, "b", 7, "disconnected"),
    ];
    let whole = Disk { last_index: BTreeMap::from([(1, 21)]), transitions };
    let mut behind = whole.clone();
    behind.transitions.pop();
    behind.last_index.insert(1, 20);
    BTreeMap::from([("n1".to_owned(), behind), ("n2".to_owned(), whole)])
}

fn held_against(history: &History, disks: &BTreeMap<String, Disk>) -> Vec<String> {
    logged::check(&history.0, disks).into_iter().map(|anomaly| anomaly.check).collect()
}

#[test]
fn a_valid_history_matches_its_log() {
    assert_eq!(held_against(&good(), &disks()), [""; 0]);
}

#[test]
fn a_response_that_contradicts_the_log_is_rejected() {
    let mut history = good();
    history.status("a", "n2", 1_350, true, Some(6), 16);
    assert_eq!(held_against(&history, &disks()), ["log_says_otherwise"]);
}

#[test]
fn an_answer_from_beyond_the_log_is_rejected() {
    let mut history = good();
    history.status("a", "n2", REST + 950, false, Some(6), 22);
    assert_eq!(held_against(&history, &disks()), ["beyond_the_log"]);
}

#[test]
fn a_connack_without_a_claim_in_the_log_is_rejected() {
    let mut disks = disks();
    for disk in disks.values_mut() {
        disk.transitions.retain(|logged| logged.client_id != "b" || logged.transition != "connected");
    }
    assert!(held_against(&good(), &disks).contains(&"claims_in_the_log".to_owned()));
}

#[test]
fn logs_that_differ_are_rejected() {
    let mut disks = disks();
    disks.get_mut("n1").into_iter().for_each(|disk| disk.transitions[4].epoch = 8);
    disks.insert("n1-without-replicas".to_owned(), Disk::default());
    assert_eq!(held_against(&good(), &disks), ["logs_differ"]);
}

/// A publisher at n1 and a listener at n2: four messages of this QoS, of which the third has no answer, and comes; then
/// the listener is there for long.
fn messages(qos: u8) -> History {
    let mut history = good();
    history.connect("l", "n2", 1, 2_000, 2_100);
    history.add(Op::Subscribe, "l", "n2", 2_200, Some(2_300)).connection = Some(1);
    history.connect("p", "n1", 1, 2_000, 2_100);
    for number in 1..=4 {
        let at = 3_000 + 100 * number;
        history.message(Op::Publish, "p", number, qos, at, (number != 3).then_some(at + 50));
        history.message(Op::Receive, "l", number, qos, at + 40, Some(at + 40));
    }
    history.ended(Op::Disconnect, "p", "n1", 1, 4_000);
    history.ended(Op::Disconnect, "l", "n2", 1, 9_000);
    history
}

fn is_arrival(line: &Operation, number: u64) -> bool {
    line.op == Op::Receive && line.message.as_ref().is_some_and(|message| message.number == number)
}

#[track_caller]
fn assert_rejected_only(history: &History, check: &str) {
    assert_eq!(rejections(history), BTreeSet::from([check.to_owned()]));
}

#[test]
fn a_device_is_owed_exactly_its_own_messages_even_on_a_short_connection() {
    // Message 2 is for `recipient`, and the others are for the listener.
    let history = |recipient: &str, ends_at: u64| {
        let mut history = messages(1);
        for line in history.0.iter_mut().filter(|line| line.message.is_some() || line.op == Op::Subscribe) {
            let is_second = line.op == Op::Publish && line.message.as_ref().is_some_and(|one| one.number == 2);
            line.device = Some(if is_second { recipient } else { "l" }.to_owned());
        }
        history.ended(Op::Drop, "l", "n2", 1, ends_at);
        history
    };
    assert_eq!(rejections(&history("other", 9_000).without(|line| is_arrival(line, 2))), BTreeSet::new());
    assert_rejected_only(&history("other", 9_000), "message_invented");
    assert_rejected_only(&history("l", 9_000).without(|line| is_arrival(line, 4)), "message_lost");
    assert_rejected_only(&history("l", 3_500).without(|line| is_arrival(line, 2)), "message_skipped");
}

#[test]
fn valid_deliveries_are_accepted() {
    for qos in [1, 2] {
        assert_eq!(rejections(&messages(qos)), BTreeSet::new());
        // Without an answer, it may have been lost.
        assert_eq!(rejections(&messages(qos).without(|line| is_arrival(line, 3))), BTreeSet::new());
    }
    let mut again = messages(1);
    again.message(Op::Receive, "l", 1, 1, 3_600, Some(3_600));
    assert_eq!(rejections(&again), BTreeSet::new(), "QoS 1 may come twice");
}

#[test]
fn a_lost_message_is_rejected() {
    for qos in [1, 2] {
        for number in [1, 2, 4] {
            assert_rejected_only(&messages(qos).without(|line| is_arrival(line, number)), "message_lost");
        }
    }
}

#[test]
fn a_message_from_before_the_subscription_or_for_a_session_that_ended_may_be_missing() {
    let mut early = messages(1);
    early.message(Op::Publish, "p", 0, 1, 2_250, Some(2_290));
    assert_eq!(rejections(&early), BTreeSet::new());
    let mut ended = messages(1).without(|line| is_arrival(line, 4) || (line.op == Op::Disconnect && line.key == "l"));
    ended.ended(Op::HoldEnd, "l", "n2", 1, 3_500);
    assert_eq!(rejections(&ended), BTreeSet::new());
}

#[test]
fn a_duplicate_qos_2_message_is_rejected() {
    let mut history = messages(2);
    history.message(Op::Receive, "l", 2, 2, 3_600, Some(3_600));
    assert_rejected_only(&history, "message_doubled");
}

#[test]
fn a_reordered_message_is_rejected() {
    for qos in [1, 2] {
        let mut history = messages(qos).without(|line| is_arrival(line, 2));
        history.message(Op::Receive, "l", 2, qos, 3_600, Some(3_600));
        assert_rejected_only(&history, "message_overtaken");
    }
}

#[test]
fn a_delivery_without_an_earlier_publish_is_rejected() {
    let mut history = messages(1);
    history.message(Op::Receive, "l", 5, 1, 3_600, Some(3_600));
    assert_rejected_only(&history, "message_invented");
    history.message(Op::Publish, "p", 5, 1, 3_700, Some(3_750));
    assert_rejected_only(&history, "message_invented");
}

/// The publisher of [`messages`], and two members at n2 and n3 that have two messages each; the one at n2 leaves early, the
/// other is there for long. The third message has no answer, and comes.
fn shared(qos: u8) -> History {
    let mut history = good();
    history.connect("p", "n1", 1, 2_000, 2_100);
    for (member, node) in [("m", "n2"), ("o", "n3")] {
        history.connect(member, node, 1, 2_000, 2_100);
        let line = history.add(Op::Subscribe, member, node, 2_200, Some(2_300));
        (line.connection, line.group) = (Some(1), Some("g".to_owned()));
    }
    for number in 1..=4 {
        let at = 3_000 + 100 * number;
        history.message(Op::Publish, "p", number, qos, at, (number != 3).then_some(at + 50));
        history.arrives(if number % 2 == 1 { "m" } else { "o" }, number, qos, at + 40);
    }
    history.ended(Op::Disconnect, "p", "n1", 1, 4_000);
    history.ended(Op::Drop, "m", "n2", 1, 4_000);
    history.ended(Op::Disconnect, "o", "n3", 1, 9_000);
    history
}

fn struck(from_ns: u64, to_ns: u64) -> Vec<Fault> {
    let fault = Fault {
        cell: "made".to_owned(),
        fault: "kill".to_owned(),
        target: "n2".to_owned(),
        from_ns,
        to_ns,
        killed: false,
        contained: false,
    };
    at_rest().into_iter().chain([fault]).collect()
}

fn rejections_with(history: &History, faults: &[Fault]) -> Vec<String> {
    all(&history.0, faults, BOUNDS).into_iter().map(|anomaly| anomaly.check).collect()
}

#[test]
fn valid_shared_subscription_deliveries_are_accepted() {
    for qos in [1, 2] {
        assert_eq!(rejections(&shared(qos)), BTreeSet::new());
        assert_eq!(rejections(&shared(qos).without(|line| is_arrival(line, 3))), BTreeSet::new(), "not acknowledged");
    }
    let mut again = shared(1);
    again.arrives("o", 4, 1, 3_600);
    assert_eq!(rejections(&again), BTreeSet::new(), "the same member may get QoS 1 again");
    let mut left = shared(1);
    // The first one had ended, and nobody knows whether it took charge.
    left.arrives("o", 3, 1, 4_100);
    assert_eq!(rejections(&left), BTreeSet::new());
}

#[test]
fn a_lost_shared_message_is_rejected_even_if_the_chosen_member_left() {
    for number in [1, 2, 4] {
        assert_rejected_only(&shared(1).without(|line| is_arrival(line, number)), "shared_message_lost");
    }
    // Without a member that was there all the time there is no promise.
    let nobody = |line: &Operation| is_arrival(line, 4) || (line.key == "o" && line.op == Op::Disconnect);
    let mut history = shared(1).without(nobody);
    history.ended(Op::Drop, "o", "n3", 1, 4_500);
    assert_eq!(rejections(&history), BTreeSet::new());
}

#[test]
fn a_shared_message_may_be_lost_only_with_the_node_of_its_member() {
    let lost = shared(1).without(|line| is_arrival(line, 1));
    assert_eq!(rejections_with(&lost, &struck(3_900, 4_000)), [""; 0]);
    assert_eq!(rejections_with(&lost, &struck(4_100, 4_200)), ["shared_message_lost"], "it had left before");
    let stayed = |line: &Operation| is_arrival(line, 1) || (line.key == "m" && line.op == Op::Drop);
    let mut lost = shared(1).without(stayed);
    lost.ended(Op::Disconnect, "m", "n2", 1, 9_000);
    assert_eq!(rejections_with(&lost, &struck(3_900, 4_000)), ["shared_message_lost"], "no member ended");
}

#[test]
fn an_in_flight_qos_2_message_must_not_move_to_another_member() {
    for (qos, left_at, is_accepted) in [(2, 3_145, true), (1, 3_145, false), (2, 3_400, false)] {
        let of_member = |line: &Operation| line.key == "m" && matches!(line.op, Op::Receive | Op::Drop);
        let mut history = shared(qos).without(of_member);
        history.arrives("o", 3, qos, 3_340);
        history.ended(Op::Drop, "m", "n2", 1, left_at);
        let expected = if is_accepted { BTreeSet::new() } else { BTreeSet::from(["shared_message_lost".to_owned()]) };
        assert_eq!(rejections(&history), expected, "QoS {qos}, left at {left_at}");
    }
}

#[test]
fn a_message_that_two_living_members_got_is_rejected() {
    for qos in [1, 2] {
        let mut history = shared(qos);
        history.arrives("m", 2, qos, 3_700);
        assert_rejected_only(&history, "shared_twice");
        let mut history = shared(qos);
        history.arrives("o", 1, qos, 3_900);
        assert_rejected_only(&history, "shared_twice");
    }
}

#[test]
fn a_member_receives_qos_2_once_and_only_published_messages() {
    let mut history = shared(2);
    history.arrives("o", 4, 2, 3_600);
    assert_rejected_only(&history, "message_doubled");
    let mut history = shared(1);
    history.arrives("o", 5, 1, 3_600);
    assert_rejected_only(&history, "message_invented");
}

/// The same four messages between persistent sessions. The listener's connection ends at once, and the last message comes
/// over its next one, much later.
fn kept(qos: u8) -> History {
    let mut history = messages(qos).without(|line| is_arrival(line, 4) || line.outcome == Outcome::Unknown);
    history.message(Op::Publish, "p", 3, qos, 3_300, Some(3_350));
    history.ended(Op::HoldEnd, "l", "n2", 1, 3_400);
    history.connect("l", "n3", 2, 20_000, 20_100);
    history.message(Op::Receive, "l", 4, qos, 20_200, Some(20_200)).connection = Some(2);
    for line in history.0.iter_mut().filter(|line| line.key == "l" || line.key == "p") {
        line.persistent = true;
        line.session_present = (line.op == Op::Connect).then_some(line.connection == Some(2));
    }
    history
}

#[test]
fn a_persistent_session_must_not_lose_messages_on_disconnect() {
    for qos in [1, 2] {
        assert_eq!(rejections(&kept(qos)), BTreeSet::new());
        assert_rejected_only(&kept(qos).without(|line| is_arrival(line, 4)), "kept_message_lost");
    }
    let mut forgotten = kept(1);
    forgotten.0.iter_mut().for_each(|line| line.session_present = Some(false));
    assert_rejected_only(&forgotten, "session_lost");
}

#[test]
fn duplicates_and_order_are_checked_across_connections_of_a_session() {
    let late = kept(1).without(|line| is_arrival(line, 2));
    for (mut history, qos, check) in [(kept(2), 2, "message_doubled"), (late, 1, "message_overtaken")] {
        let line = history.message(Op::Receive, "l", 2, qos, 20_150, Some(20_150));
        (line.persistent, line.connection) = (true, Some(2));
        assert_rejected_only(&history, check);
    }
}

#[test]
fn persistent_sessions_that_are_not_served_are_rejected() {
    let mut history = kept(1);
    history.message(Op::Publish, "p", 5, 1, 3_500, None).persistent = true;
    assert_rejected_only(&history, "publish_unanswered");
    assert_rejected_only(&kept(1).without(|line| line.op == Op::Subscribe), "nothing_kept");
}

/// A fault of n2 that the other nodes must outlast.
fn contained() -> Vec<Fault> {
    let mut faults = struck(2_200, 50_000);
    faults[1].contained = true;
    faults
}

/// The history, with new persistent sessions that n1 and n3 serve all the time.
fn probed(mut history: History) -> History {
    for at in (0..50_000).step_by(1_000) {
        history.add(Op::Probe, "probe", "n1", at, Some(at + 10));
        history.add(Op::Probe, "probe", "n3", at, Some(at + 10));
    }
    history
}

#[test]
fn a_false_online_status_on_a_faulty_node_is_rejected_during_the_fault() {
    let latest = 2_200 + BOUNDS.failover_ns + BOUNDS.ghost_ns;
    for (at, rejections) in [(latest, vec![]), (latest + 1, vec!["ghost"])] {
        let mut history = probed(good());
        history.connect("c", "n2", 1, 2_000, 2_100);
        history.ended(Op::Drop, "c", "n2", 1, 2_300);
        history.status("c", "n1", at, true, Some(8), 17);
        assert_eq!(rejections_with(&history, &contained()), rejections);
    }
}

#[test]
fn a_healthy_node_that_serves_no_new_session_after_the_failover_is_rejected() {
    for (outage, rejections) in [(2_200..20_000, vec![]), (30_000..41_000, vec!["unserved_during_fault"])] {
        let mut history = probed(good());
        let failing = |line: &&mut Operation| line.node == "n3" && outage.contains(&line.start_ns);
        history.0.iter_mut().filter(failing).for_each(|line| line.outcome = Outcome::Refused);
        assert_eq!(rejections_with(&history, &contained()), rejections);
    }
}

#[test]
fn a_message_that_waits_for_the_fault_to_heal_is_rejected() {
    let mut history = probed(kept(1));
    assert_eq!(rejections_with(&history, &contained()), [""; 0]);
    let last = history.0.iter_mut().find(|line| is_arrival(line, 4)).unwrap();
    (last.start_ns, last.end_ns) = (51_000, Some(51_000));
    assert_eq!(rejections_with(&history, &contained()), ["withheld_during_fault"]);
}
