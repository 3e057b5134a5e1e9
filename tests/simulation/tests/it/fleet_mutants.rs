//! The checks of a fleet run can fail: random traffic and faults catch mutants that lose, repeat or reorder messages.

use rollcall_contracts::mutants::Mutant;
use rollcall_test_simulation::{Fault, Plan, Weather, run_fleet};

/// A mutant must be caught within this many seeds.
const SEEDS_MAX: u64 = 40;
const ARRIVES: &str = "message_after_suback_arrives";
const WILL_ORDER: &str = "will_precedes_next_connection";

fn assert_caught(mutant: Mutant, invariant: &str) {
    let is_caught = (0..SEEDS_MAX).any(|seed| {
        let (faults, weather) = (vec![Fault::CutNode], Weather::FAIR);
        let outcome = run_fleet(
            Plan { nodes: 5, partitions: 1, lease_ms: 1000, faults, weather, ..Plan::for_fleet(seed) },
            Some(mutant),
        );
        println!("{mutant:?}: {}", outcome.verdict());
        outcome.failure.is_some_and(|(violated, _)| violated == invariant)
    });
    assert!(is_caught, "{mutant:?} does not violate {invariant} in {SEEDS_MAX} seeds");
}

#[test]
fn an_acknowledgement_before_the_peer_has_the_message_is_caught() {
    assert_caught(Mutant::AcknowledgedBeforePeerReceipt, ARRIVES);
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
    assert_caught(Mutant::WaitingMessagesOvertaken, "messages_keep_their_order");
}

#[test]
fn a_repeated_will_is_caught() {
    assert_caught(Mutant::WillFiredByLeaderToo, "message_arrives_once");
}
