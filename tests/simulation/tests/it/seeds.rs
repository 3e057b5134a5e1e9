//! A short campaign. `cargo xtask simulate` runs more.

use rollcall_test_simulation::{Plan, Weather, campaign, rolling_restart, run};

/// Seeds of the short campaign.
const SEEDS: u64 = 24;
/// Seeds that are run twice.
const TWICE: [u64; 2] = [7, 1007];

#[test]
fn no_seed_breaks_a_promise() {
    let summary = campaign(0, SEEDS);
    assert!(summary.failures.is_empty(), "{}\n{}", summary.failures.join("\n\n"), summary.report());
    assert_eq!(summary.seeds, SEEDS);
    // A campaign in which nothing happens proves nothing.
    let figures = summary.figures;
    assert!(figures.answers > 100 * SEEDS && figures.takeovers > 10 * SEEDS, "{}", summary.report());
    assert!(figures.lost_with_node > SEEDS && figures.wills > 10 * SEEDS, "{}", summary.report());
}

#[test]
fn a_seed_goes_the_same_way_each_time_and_another_seed_another_way() {
    let hashes: Vec<u64> = TWICE
        .into_iter()
        .map(|seed| {
            let (first, second) = (run(Plan::new(seed), None), run(Plan::new(seed), None));
            assert_eq!(first.hash, second.hash, "seed {seed} went two ways");
            first.hash
        })
        .collect();
    assert!(hashes.iter().all(|hash| hashes.iter().filter(|other| *other == hash).count() == 1), "{hashes:x?}");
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
            weather,
            ..Plan::new(seed)
        });
        assert!(outcome.failure.is_none(), "{}", outcome.report());
    }
}
