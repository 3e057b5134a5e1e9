//! A message that is published after the SUBACK of a folded subscription arrives, and bystanders do not delay that
//! SUBACK.

use rollcall_contracts::mutants::Mutant;
use rollcall_proto::Kind;
use rollcall_test_simulation::script::{Ack, Calls, Check, Client, Cluster, Connect, Rule, Setup, catches, passes};
use rollcall_types::QoS;

const PATTERN: &str = "devices/{id}/#";
const FILTER: &str = "devices/d1/#";
const TOPIC: &str = "devices/d1/cmd";
const QOS: QoS = QoS::AtLeastOnce;
const FOLD_THRESHOLD: u32 = 16;
/// Enough for any reply that waits for no unreachable node.
const PROMPT_MS: u64 = 100;

fn short_leases() -> Setup {
    Setup { lease_ms: 1000, ..Setup::default() }
}

/// Publishes right after the SUBACK. The faults end first only if the SUBACK waits for that.
fn publish_after(c: &mut Cluster, suback: &Ack, faults: &[Rule], publisher: &Client, device: &Client) -> Check {
    c.run(PROMPT_MS);
    if !suback.is_acked() {
        faults.iter().for_each(|fault| c.release(*fault));
        c.until("SUBACK", |_| suback.is_acked());
    }
    c.publish(publisher, TOPIC, "m", QOS);
    c.expect_payloads(device, &["m"])
}

#[test]
fn a_suback_waits_for_the_latest_announcement_of_its_pattern() {
    catches(Mutant::PatternNotAwaited, Setup::default(), |c: &mut Cluster| {
        let publisher = c.connect(4, Connect::clean("p"));
        for number in 0..=FOLD_THRESHOLD {
            let client = c.connect(5, Connect::clean(&format!("f{number}")));
            c.subscribe(&client, &format!("devices/f{number}/#"), QOS);
            if number == FOLD_THRESHOLD {
                // The only folded subscription ends, which withdraws the pattern.
                client.disconnect();
            }
        }

        c.run(PROMPT_MS);

        let first = c.connect(5, Connect::clean("d0"));
        let device = c.connect(5, Connect::clean("d1"));
        let fault = c.hold(Calls::of(Kind::Stream).from(5).to(4));
        let _announcing = first.subscribe("devices/d0/#", QOS);
        c.run(10);
        publish_after(c, &device.subscribe(FILTER, QOS), &[fault], &publisher, &device)
    });
}

#[test]
fn a_suback_after_two_quick_takeovers_waits_for_the_first_owner() {
    catches(Mutant::OnlyLastOwnerConfirms, Setup::default(), |c: &mut Cluster| {
        c.fold(5, PATTERN);
        let publisher = c.connect(4, Connect::clean("p"));
        c.connect(4, Connect::clean("d1"));

        let faults = [c.hold(Calls::of(Kind::ReadFeed).from(4).replies()), c.lose(Calls::of(Kind::ClaimEnded).to(4))];
        c.connect(3, Connect::clean("d1"));

        let device = c.connect(5, Connect::clean("d1"));
        publish_after(c, &device.subscribe(FILTER, QOS), &faults, &publisher, &device)
    });
}

/// Starts a node, and publishes there before and after it receives the routes of node 5.
fn publish_around_snapshot(c: &mut Cluster, node: u64, start: fn(&mut Cluster, u64), device: &Client) -> Check {
    let snapshot = c.hold(Calls::of(Kind::Stream).from(5).to(node));
    start(c, node);

    let publisher = c.connect(node, Connect::clean("p"));
    c.publish(&publisher, TOPIC, "before the snapshot", QOS);
    c.release(snapshot);
    c.run(1000);
    c.publish(&publisher, TOPIC, "after it", QOS);
    c.expect_payloads(device, &["before the snapshot", "after it"])
}

#[test]
fn a_node_that_starts_later_learns_the_patterns_from_a_snapshot() {
    catches(Mutant::SnapshotWithoutPatterns, short_leases(), |c: &mut Cluster| {
        c.fold(5, PATTERN);
        c.kill(4);
        let device = c.connect(5, Connect::clean("d1"));
        c.subscribe(&device, FILTER, QOS);
        publish_around_snapshot(c, 4, Cluster::restart, &device)
    });
}

#[test]
fn a_node_that_joins_reaches_folded_subscriptions_before_and_after_its_first_snapshot() {
    catches(Mutant::UnknownRoutesMatchNothing, Setup::default(), |c: &mut Cluster| {
        c.fold(5, PATTERN);
        let device = c.connect(5, Connect::clean("d1"));
        c.subscribe(&device, FILTER, QOS);
        publish_around_snapshot(c, 6, Cluster::join, &device)
    });
}

#[test]
fn a_device_whose_node_died_subscribes_elsewhere_once_that_node_is_fenced() {
    catches(Mutant::FencedOwnerAwaited, short_leases(), |c: &mut Cluster| {
        c.fold(4, PATTERN);
        c.fold(5, PATTERN);

        let publisher = c.connect(1, Connect::clean("p"));
        let old = c.connect(4, Connect::clean("d1"));
        c.subscribe(&old, FILTER, QOS);
        c.kill(4);

        let device = c.begin_connect(5, Connect::clean("d1"));
        let suback = device.subscribe(FILTER, QOS);
        c.wait_until_fenced(4);
        c.within(PROMPT_MS, "the SUBACK", |_| suback.is_acked())?;
        c.publish(&publisher, TOPIC, "m", QOS);
        c.expect_payloads(&device, &["m"])
    });
}

#[test]
fn a_frozen_bystander_delays_only_the_suback_of_a_new_route() {
    passes(Setup::default(), |c: &mut Cluster| {
        c.fold(5, PATTERN);

        let publisher = c.connect(1, Connect::clean("p"));
        let other = c.connect(5, Connect::persistent("other"));
        c.subscribe(&other, "all/time", QoS::AtMostOnce);
        c.subscribe(&other, "all/firmware", QOS);
        c.freeze(4);

        let unrelated = c.connect(5, Connect::clean("backend")).subscribe("reports/#", QOS);
        let device = c.connect(5, Connect::clean("d1"));
        let persistent = c.connect(5, Connect::persistent("d2"));
        let subacks = [
            device.subscribe(FILTER, QOS),
            persistent.subscribe("all/time", QoS::AtMostOnce),
            persistent.subscribe("all/firmware", QOS),
        ];

        c.within(PROMPT_MS, "the SUBACKs", |_| subacks.iter().all(Ack::is_acked))?;
        assert!(!unrelated.is_acked());

        c.publish(&publisher, TOPIC, "m", QOS);
        c.expect_payloads(&device, &["m"])?;

        let unsuback = device.unsubscribe(FILTER);
        c.within(PROMPT_MS, "the UNSUBACK", |_| unsuback.is_acked())
    });
}
