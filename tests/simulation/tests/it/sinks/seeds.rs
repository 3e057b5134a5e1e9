//! Faults of the target and changes of the leader, generated from seeds.

use super::{
    group::Group,
    target::{Mode, Target},
};
use rollcall_contracts::mutants::{Mutant, SIMULATED};
use rollcall_resources::integration::RecordOutcome;
use rollcall_test_simulation::chance::Chance;
use std::time::Duration;
use tokio::time::sleep;

const SEEDS: u64 = 100;
const STEPS: usize = 60;

fn is_invalid(sequence: u64) -> bool {
    sequence % 97 == 13
}

/// The target always rejects invalid records.
fn fail_partly(target: &Target, unavailable_key: String, refused_percent: u64, mut chance: Chance) {
    target.respond_with(move |record| match record.sequence {
        _ if record.key == unavailable_key => RecordOutcome::Unavailable("no leader".into()),
        sequence if is_invalid(sequence) => RecordOutcome::Rejected("400".into()),
        _ if chance.percent(refused_percent) => RecordOutcome::Refused("500".into()),
        _ => RecordOutcome::Delivered,
    });
}

/// Returns what the target has stored.
async fn run(seed: u64) -> Result<Vec<(String, u64)>, String> {
    let mut chance = Chance::new(seed, &[]);
    let target = Target::default();
    let keys = chance.one_of(&[1, 3, 40]);
    let mut group = Group::start(target.clone(), seed);
    fail_partly(&target, String::new(), 0, chance.clone());

    for _ in 0..STEPS {
        for _ in 0..chance.below(20) {
            group.publish(chance.below(keys), chance.one_of(&[0, 10, 100, 5_000]));
        }

        sleep(Duration::from_millis(chance.one_of(&[1, 7, 15, 25, 200, 3_000, 100_000]))).await;
        match chance.below(6) {
            0 => group.change_leader(),
            1 => target.set_mode(chance.one_of(&[Mode::Down, Mode::Silent, Mode::LosesResponses, Mode::RefusesAll])),
            2 => target.script.lock().bytes_per_second = chance.one_of(&[None, Some(5_000), Some(500_000)]),
            3 => fail_partly(&target, chance.below(2 * keys).to_string(), chance.below(10), chance.clone()),
            _ => target.set_mode(Mode::Up),
        }
    }

    target.set_mode(Mode::Up);
    fail_partly(&target, String::new(), 0, chance);
    group.drain(600).await?;
    group.check()?;

    if !(0..group.log.spool().tail.sequence).filter(|sequence| is_invalid(*sequence)).eq(group.dead()) {
        return Err(format!("wrong dead letters: {:?}", group.dead()));
    }

    Ok(target.script.lock().stored.clone())
}

#[tokio::test(start_paused = true)]
async fn no_seed_loses_or_reorders_a_record() {
    for seed in 0..SEEDS {
        assert_eq!(run(seed).await.err(), None, "seed {seed}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_seed_gives_the_same_deliveries_again() {
    let first = run(1).await.unwrap();
    assert_eq!(run(1).await, Ok(first));
}

#[tokio::test(start_paused = true)]
async fn a_cursor_that_advances_before_the_acknowledgement_is_found() {
    SIMULATED.set(Some(Mutant::CursorBeforeSinkAcknowledges));
    let error = run(0).await.err();
    SIMULATED.set(None);
    assert!(error.as_ref().is_some_and(|error| error.starts_with("lost")), "{error:?}");
}

/// Each key works, fails or is congested for a while, with backlogs of several times the cache.
async fn run_beyond_the_cache(seed: u64) -> Result<(), String> {
    let mut chance = Chance::new(seed, &[]);
    let mut group = Group::start(Target::default(), seed);
    let keys = chance.one_of(&[2, 7, 150]);
    let has_failovers = chance.percent(50);
    for _ in 0..12 {
        let outcomes: Vec<_> = (0..keys)
            .map(|key| match chance.below(4) {
                0 => RecordOutcome::Delivered,
                1 if seed % 2 == 1 => RecordOutcome::Congested((key % 3).to_string()),
                _ => RecordOutcome::Unavailable("503".into()),
            })
            .collect();

        group.target.respond_with(move |record| match &outcomes[record.key.parse::<usize>().unwrap()] {
            RecordOutcome::Delivered if is_invalid(record.sequence) => RecordOutcome::Rejected("400".into()),
            outcome => outcome.clone(),
        });

        group.target.script.lock().failure_time = chance.percent(50).then_some(Duration::from_millis(5));
        for _ in 0..chance.below(120) {
            group.publish(chance.below(keys), chance.one_of(&[10, 5_000, 200_000]));
        }

        sleep(Duration::from_millis(chance.one_of(&[15, 200, 1_500, 35_000]))).await;
        if has_failovers && chance.percent(30) {
            group.change_leader();
        }
    }

    // A target that accepted an invalid record from the next leader would get it after later ones.
    fail_partly(&group.target, String::new(), 0, chance);
    group.drain(120).await?;

    match group.check()? {
        duplicates @ 1.. if !has_failovers => Err(format!("{duplicates} duplicates")),
        _ => Ok(()),
    }
}

#[tokio::test(start_paused = true)]
async fn no_seed_loses_or_reorders_a_record_that_has_left_the_cache() {
    for seed in 0..8 {
        assert_eq!(run_beyond_the_cache(seed).await, Ok(()), "seed {seed}");
    }
}
