//! Histories of messages: plain and shared subscriptions, persistent sessions, and deliveries during a fault.

use super::*;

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
        line.connection = Some(1);
        line.group = Some("g".to_owned());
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
        line.persistent = true;
        line.connection = Some(2);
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
    last.start_ns = 51_000;
    last.end_ns = Some(51_000);
    assert_eq!(rejections_with(&history, &contained()), ["withheld_during_fault"]);
}
