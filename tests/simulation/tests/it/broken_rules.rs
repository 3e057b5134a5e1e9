//! The judge can say no: each rule that is broken on purpose is found within so many seeds, by an invariant that it concerns.

use rollcall_contracts::mutants::Mutant;
use rollcall_test_simulation::{Fault, Plan, Weather, run};

/// A broken rule must be found within so many seeds.
const SEEDS_MAX: u64 = 30;

/// Runs seeds until the rule is found to be broken.
fn is_found_by(broken: Mutant, invariants: &[&str]) {
    is_found_in(broken, invariants, |_| {});
}

/// The same, in worlds that are made so that the rule matters.
fn is_found_in(broken: Mutant, invariants: &[&str], made: impl Fn(&mut Plan)) {
    let mut runs = (0..SEEDS_MAX).map(|seed| {
        let mut plan = Plan { inboxes: false, ..Plan::new(seed) };
        made(&mut plan);
        run(plan, Some(broken))
    });
    let found = runs.find(|outcome| outcome.failure.is_some());
    let Some(outcome) = found else { panic!("{broken:?} was not found in {SEEDS_MAX} seeds") };
    println!("{broken:?}: {}", outcome.verdict());

    let is_expected = outcome.failure.as_ref().is_some_and(|(invariant, _)| invariants.contains(invariant));
    assert!(is_expected, "{broken:?} was found as another thing\n{}", outcome.report());
}

/// A small, busy cluster that meets one kind of fault.
fn only(fault: Fault) -> impl Fn(&mut Plan) {
    move |plan| {
        plan.nodes = 3;
        plan.partitions = 1;
        plan.lease_ms = 1000;
        plan.snapshot_every = 20;
        plan.clients = 3;
        plan.devices_per_client = 3;

        plan.idle_ms_max = 500;
        plan.stay_ms_max = 1000;
        plan.faults = vec![fault];
        plan.faults_ms = 60_000;
        plan.fault_every_ms_max = 6000;
        plan.weather = Weather::FAIR;
    }
}

#[test]
fn a_node_that_ignores_its_lease_is_found() {
    is_found_in(Mutant::LeaseIgnored, &["no_false_offline"], only(Fault::CutNode));
}

#[test]
fn a_lease_counted_from_the_acknowledgement_is_found() {
    // The margin hides it unless the last acknowledgement is late.
    is_found_in(Mutant::LeaseFromAcknowledgement, &["no_false_offline"], |plan| {
        only(Fault::Congestion)(plan);
        plan.lease_ms = 8000;
        plan.fault_every_ms_max = 40_000;
        plan.changed_lease_ms = None;
    });
}

#[test]
fn a_fence_before_the_node_fenced_itself_is_found() {
    is_found_by(Mutant::FenceBeforeSelfFence, &["no_false_offline"]);
}

#[test]
fn a_new_leader_that_does_not_wait_is_found() {
    is_found_in(Mutant::NewLeaderDoesNotWait, &["no_false_offline"], |plan| {
        only(Fault::CutNode)(plan);
        plan.lease_ms = 3000;
    });
}

#[test]
fn heartbeats_acknowledged_by_a_deposed_leader_are_found() {
    is_found_in(Mutant::HeartbeatsWithoutQuorum, &["no_false_offline"], only(Fault::CutNode));
}

#[test]
fn a_retry_with_a_new_sequence_number_is_found() {
    is_found_by(Mutant::RetryUnderNewNumber, &["claims_apply_once"]);
}

#[test]
fn status_read_without_a_read_point_is_found() {
    is_found_by(Mutant::LocalReads, &["reads_are_linearizable"]);
}

#[test]
fn read_points_of_a_deposed_leader_are_found() {
    is_found_in(Mutant::ReadPointsWithoutQuorum, &["reads_are_linearizable"], only(Fault::CutNode));
}

#[test]
fn a_read_point_used_twice_is_found() {
    is_found_by(Mutant::ReadPointReused, &["reads_are_linearizable"]);
}

#[test]
fn a_release_before_the_close_is_found() {
    is_found_by(Mutant::ReleaseBeforeClose, &["no_false_offline"]);
}

#[test]
fn a_close_before_the_release_of_a_client_that_has_left_is_found() {
    is_found_in(Mutant::CloseBeforeRelease, &["will_fires_once"], only(Fault::Election));
}

#[test]
fn a_connection_left_open_after_a_takeover_is_found() {
    is_found_by(Mutant::DisplacedStaysOpen, &["one_owner_per_client", "no_false_offline"]);
}

#[test]
fn a_takeover_that_does_not_contact_the_previous_owner_is_found() {
    is_found_in(Mutant::FormerOwnerNotChecked, &["no_false_offline"], |plan| {
        only(Fault::CutNode)(plan);
        plan.lease_ms = 5000;
    });
}

#[test]
fn a_silent_node_that_is_acknowledged_at_once_is_found() {
    is_found_in(Mutant::UnresponsiveNodeAcknowledged, &["no_false_offline"], only(Fault::Pause));
}

#[test]
fn fences_that_are_never_proposed_are_found() {
    is_found_by(Mutant::FencesForgotten, &["no_lasting_false_online"]);
}

#[test]
fn a_will_delivered_by_the_leader_too_is_found() {
    is_found_by(Mutant::WillFiredByLeaderToo, &["will_fires_once"]);
}

#[test]
fn wills_that_are_never_fired_are_found() {
    is_found_by(Mutant::WillsForgotten, &["will_fires_once"]);
}

#[test]
fn a_feed_that_silently_skips_entries_is_found() {
    is_found_by(Mutant::FeedSkipsOnRetry, &["events_follow_the_log"]);
}

#[test]
fn a_feed_read_twice_is_found() {
    is_found_by(Mutant::FeedReadTwice, &["events_follow_the_log", "will_fires_once"]);
}

#[test]
fn an_entry_left_out_at_a_restore_is_found() {
    is_found_in(
        Mutant::EntrySkippedAtRestore,
        &["replicas_agree", "acknowledged_claim_is_not_lost", "reads_are_linearizable", "events_follow_the_log"],
        only(Fault::Crash),
    );
}

#[test]
fn a_claim_acknowledged_before_its_commit_is_found() {
    is_found_by(Mutant::AcknowledgedBeforeCommit, &["acknowledged_claim_is_not_lost"]);
}

#[test]
fn a_message_acknowledged_before_its_commit_is_found() {
    is_found_in(Mutant::PublishAcknowledgedBeforeCommit, &["acknowledged_message_is_kept"], |plan| {
        only(Fault::CutNode)(plan);
        plan.inboxes = true;
        plan.faults_ms = 20_000;
    });
}

#[test]
fn a_node_that_never_registers_again_is_found() {
    is_found_by(Mutant::NeverRegistersAgain, &["majority_serves"]);
}
