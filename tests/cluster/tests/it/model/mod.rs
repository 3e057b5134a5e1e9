//! A model-based test of the broker, on three real nodes.
//!
//! The generator turns a seed into client and operator operations. The driver runs them, and the clients record a history. The
//! reference model replays it and decides for each message and recipient whether it must, may or must not arrive. A seed fixes
//! the operations but not their timing, so a race may need several runs.

mod accounting;
mod client;
mod driver;
mod generator;
mod histories;
mod history;
mod operator;
mod plan;
mod reference;
mod session;
mod shared;
mod violation;

use std::fmt::Write as _;
use std::panic::catch_unwind;
use std::path::Path;
use std::time::Duration;

/// The first seed and the number of seeds, in place of the first test's fixed seed. `cargo xtask model` sets them.
const FIRST_VARIABLE: &str = "ROLLCALL_MODEL_FIRST";
const SEEDS_VARIABLE: &str = "ROLLCALL_MODEL_SEEDS";

/// One fixed seed for each policy. The first withholds one acknowledgement in a deep backlog, and disconnects one of two stalled
/// members of a group. The others overflow an offline client's inbox. Together they stop, kill, add and remove a node. Choose them
/// again when the generator changes.
const DROP_NEWEST_SEED: u64 = 164;
const DROP_OLDEST_SEED: u64 = 18;
const REJECT_SEED: u64 = 215;

fn run_seed(seed: u64) {
    let plan = generator::generate(seed);
    let mut cluster = operator::start_cluster(plan.queue_full);
    let driver::Outcome { violations, history, started } = driver::run(&mut cluster, &plan);
    let mut operations = String::new();
    for (index, (operation, at)) in plan.operations.iter().zip(&started).enumerate() {
        writeln!(operations, "{index:4} {:6.2} s  {operation:?}", at.as_secs_f64()).unwrap();
    }
    if violations.is_empty() {
        let (operations, seconds) = (started.len(), started.last().map_or(0, Duration::as_secs));
        return println!(
            "seed {seed}: {operations} operations and {} events in {seconds} s, no violation",
            history.len()
        );
    }
    let file = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("model-{seed}.history"));
    let events: String = history.iter().map(|event| format!("{event:?}\n")).collect();
    std::fs::write(&file, events).unwrap();
    panic!(
        "{operations}\nseed {seed} ({:?}) breaks these rules:\n{violations}History: {}\nRun it again: cargo xtask model --seed {seed}",
        plan.queue_full,
        file.display()
    );
}

#[test]
fn generated_operations_lose_no_acknowledged_message() {
    let number = |variable| std::env::var(variable).ok().map(|text| text.parse::<u64>().expect(variable));
    let (first, count) = (number(FIRST_VARIABLE).unwrap_or(DROP_NEWEST_SEED), number(SEEDS_VARIABLE).unwrap_or(1));
    let failed: Vec<u64> = (first..first + count).filter(|seed| catch_unwind(|| run_seed(*seed)).is_err()).collect();
    assert!(failed.is_empty(), "these seeds failed, as reported above: {failed:?}");
}

#[test]
fn drop_oldest_drops_only_from_full_queues_and_counts_it() {
    run_seed(DROP_OLDEST_SEED);
}

#[test]
fn reject_drops_nothing_acknowledged_for_a_persistent_session() {
    run_seed(REJECT_SEED);
}
