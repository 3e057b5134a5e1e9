//! The judges are judged: hand-made histories, each wrong in one way, are rejected by the check that is there for it; a
//! right one with the same kinds of events is accepted by all.

mod deliveries;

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
        line.online = Some(online);
        line.epoch = epoch;
        line.partition = Some(1);
        line.index = Some(index);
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
