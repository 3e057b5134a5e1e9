//! A short campaign. `cargo xtask simulate` runs more.

use rollcall_test_simulation::{Plan, Summary, Weather, campaign, libfaketime, rolling_restart, run_seed, scale_in};

/// Seeds of the short campaign.
const SEEDS: u64 = 24;
/// CI runs only this many of them.
const CI_SEEDS: u64 = 8;

fn simulate(seed: u64, fleet: bool) -> (String, Summary) {
    run_seed(env!("CARGO_BIN_EXE_simulate").as_ref(), seed, fleet)
}

fn assert_replays(seed: u64, fleet: bool, trace: &str) {
    if libfaketime().is_none() {
        assert!(std::env::var_os("ROLLCALL_SCENARIOS_ALL").is_none(), "libfaketime is not installed");
        println!("LEFT OUT: an exact replay needs libfaketime");
        return;
    }
    let (replay, _) = simulate(seed, fleet);
    assert_eq!(trace.lines().zip(replay.lines()).find(|(first, second)| first != second), None);
}

#[test]
fn the_first_seeds_violate_no_invariant() {
    let summary = campaign(0, CI_SEEDS, |seed| simulate(seed, false).1);
    assert!(summary.failures.is_empty(), "{}\n{}", summary.failures.join("\n\n"), summary.report());
    assert!(summary.figures.answers > 100 * CI_SEEDS, "{}", summary.report());
}

#[test]
fn no_seed_breaks_a_promise() {
    let summary = campaign(0, SEEDS, |seed| simulate(seed, false).1);
    assert!(summary.failures.is_empty(), "{}\n{}", summary.failures.join("\n\n"), summary.report());
    assert_eq!(summary.seeds, SEEDS);

    // A campaign in which nothing happens proves nothing.
    let figures = summary.figures;
    assert!(figures.answers > 100 * SEEDS && figures.takeovers > 10 * SEEDS, "{}", summary.report());
    assert!(figures.messages > 20 * SEEDS, "{}", summary.report());
    assert!(figures.lost_with_node > SEEDS && figures.wills > 10 * SEEDS, "{}", summary.report());
}

#[test]
fn a_seed_can_be_replayed() {
    assert_replays(1, false, &simulate(1, false).0);
}

#[test]
fn a_fleet_seed_passes_and_can_be_replayed() {
    let (trace, summary) = simulate(0, true);
    assert!(summary.failures.is_empty(), "{trace}");
    for delivery in ["receives m", "receives will", "receives event"] {
        assert!(trace.contains(delivery), "no client {delivery}:\n{trace}");
    }
    assert_replays(0, true, &trace);
}

#[test]
fn a_fleet_seed_with_all_features_passes() {
    let (trace, summary) = simulate(15, true);
    assert!(summary.failures.is_empty(), "{trace}");
    for line in ["receives retained", "clean-member0 receives", "persistent-member0 receives", "V311", "membership:"] {
        assert!(trace.contains(line), "the trace lacks {line:?}:\n{trace}");
    }
}

#[test]
fn no_query_waits_for_an_election_while_five_nodes_are_restarted_in_turn() {
    for seed in 0..2 {
        let weather = Weather { delay_max_us: 20_000, ..Weather::FAIR };
        let outcome = rolling_restart(Plan {
            nodes: 5,
            replicas: 3,
            partitions: 6,
            clients: 12,
            lease_ms: 5000,
            changed_lease_ms: None,
            snapshot_every: 5000,
            inboxes: seed == 1,
            weather,
            ..Plan::new(seed)
        });
        assert!(outcome.failure.is_none(), "{}", outcome.report());
    }
}

#[test]
fn messages_move_with_their_partitions_until_one_of_five_nodes_is_left() {
    for (seed, snapshot_every) in [(0, 20), (1, 5000)] {
        let outcome = scale_in(Plan { nodes: 5, replicas: 3, partitions: 3, snapshot_every, ..Plan::new(seed) });
        assert!(outcome.failure.is_none() && outcome.figures.messages > 100, "{}", outcome.report());
    }
}
