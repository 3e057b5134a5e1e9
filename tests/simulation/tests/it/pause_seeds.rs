//! Random runs in which pauses meet takeovers, wills, leader changes, clock drift and nodes that do not pause.

use rollcall_contracts::mutants::Mutant;
use rollcall_test_simulation::{Fault, Outcome, Plan, run, run_fleet};

fn with_outages(plan: Plan) -> Plan {
    Plan {
        faults: vec![Fault::CutAll, Fault::CutAll, Fault::Election, Fault::CutNode],
        first_fault: Some(Fault::CutAll),
        faults_ms: 9000,
        fault_every_ms_max: 6000,
        lease_ms: 2000,
        without_pause_percent: 0,
        ..plan
    }
}

#[track_caller]
fn assert_resumed_safely(outcome: &Outcome) {
    assert!(outcome.failure.is_none(), "{}", outcome.report());
    assert!(outcome.resumed_nodes > 0, "no node has resumed: {}", outcome.report());
    assert!(outcome.figures.takeovers > 0, "{:?}", outcome.figures);
}

#[test]
fn the_status_stays_linearizable_through_pauses() {
    for seed in 0..2 {
        assert_resumed_safely(&run(with_outages(Plan::new(seed)), None));
    }
}

#[test]
fn a_fleet_loses_no_message_through_pauses() {
    assert_resumed_safely(&run_fleet(with_outages(Plan::for_fleet(7)), None));
}

/// Such a node closes its connections at once, and as the leader grants no time after an outage.
#[test]
fn pauses_are_safe_beside_nodes_of_the_previous_release() {
    let plan = Plan { without_pause_percent: 40, ..with_outages(Plan::for_fleet(3)) };
    assert_resumed_safely(&run_fleet(plan.clone(), None));

    let under_old_leaders = run_fleet(plan, Some(Mutant::NoGraceAfterOutage));
    assert!(under_old_leaders.failure.is_none(), "{}", under_old_leaders.report());
}
