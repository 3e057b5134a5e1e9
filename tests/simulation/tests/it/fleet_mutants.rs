//! The checks of a fleet run can fail: random traffic and faults catch mutants that lose, repeat or reorder messages.

use rollcall_contracts::mutants::Mutant;
use rollcall_test_simulation::{Fault, Features, Plan, Weather, run_fleet};

/// A mutant must be caught within this many seeds.
const SEEDS_MAX: u64 = 40;
const ARRIVES: &str = "message_after_suback_arrives";
const WILL_ORDER: &str = "will_precedes_next_connection";

fn with_cuts(seed: u64) -> Plan {
    let faults = vec![Fault::CutNode];
    let weather = Weather::FAIR;
    Plan {
        nodes: 5,
        partitions: 1,
        lease_ms: 1000,
        faults,
        weather,
        features: Features::default(),
        ..Plan::for_fleet(seed)
    }
}

fn assert_caught(mutant: Mutant, invariant: &str) {
    assert_caught_in(with_cuts, mutant, invariant);
}

fn assert_caught_in(plan: impl Fn(u64) -> Plan, mutant: Mutant, invariant: &str) {
    let caught = (0..SEEDS_MAX).find(|seed| {
        let outcome = run_fleet(plan(*seed), Some(mutant));
        println!("{mutant:?}: {}", outcome.verdict());
        outcome.failure.is_some_and(|(violated, _)| violated == invariant)
    });
    let Some(seed) = caught else { panic!("{mutant:?} does not violate {invariant} in {SEEDS_MAX} seeds") };
    let control = run_fleet(plan(seed), None);
    assert!(control.failure.is_none(), "without a mutant: {}", control.report());
}

#[test]
fn an_acknowledgement_before_the_peer_has_the_message_is_caught() {
    // Streams retransmit after a cut. A message is lost only if its sender dies before it has retransmitted.
    let weather = Weather { lost_per_mille: 30, ..Weather::FAIR };
    let plan = |seed| Plan {
        faults: vec![Fault::Crash],
        weather,
        lease_ms: 3000,
        stay_ms_max: 30_000,
        fault_every_ms_max: 3000,
        ..with_cuts(seed)
    };
    assert_caught_in(plan, Mutant::AcknowledgedBeforePeerReceipt, ARRIVES);
}

#[test]
fn a_stale_location_of_a_folded_subscriber_is_caught() {
    assert_caught(Mutant::WatchersNotNotified, ARRIVES);
}

#[test]
fn a_skipped_inbox_with_a_folded_subscription_is_caught() {
    assert_caught(Mutant::OfflineInboxSkipped, ARRIVES);
}

#[test]
fn a_message_that_overtakes_a_will_is_caught() {
    assert_caught(Mutant::ReportedWillsIgnored, WILL_ORDER);
}

#[test]
fn a_message_that_overtakes_an_earlier_one_is_caught() {
    let plan = |seed| Plan { monitors_commands: true, ..with_cuts(seed) };
    assert_caught_in(plan, Mutant::WaitingMessagesOvertaken, "messages_keep_their_order");
}

#[test]
fn a_repeated_will_is_caught() {
    assert_caught(Mutant::WillFiredByLeaderToo, "message_arrives_once");
}

#[test]
fn a_loss_between_mqtt_3_clients_is_caught() {
    let features = Features { mqtt_3_percent: 100, ..Features::default() };
    assert_caught_in(|seed| Plan { features, ..with_cuts(seed) }, Mutant::OfflineInboxSkipped, ARRIVES);
}

#[test]
fn a_new_member_that_lacks_routes_is_caught() {
    // No node restarts or loses its lease, so only a new member depends on a snapshot of the routes.
    let features = Features { membership_changes: true, ..Features::default() };
    let plan = |seed| Plan { features, faults: vec![Fault::Election], lease_ms: 5000, ..with_cuts(seed) };
    assert_caught_in(plan, Mutant::SnapshotWithoutPatterns, ARRIVES);
}
