//! A model-based test of the broker, on three real nodes or as many as `ROLLCALL_NODES` sets.
//!
//! The generator turns a seed into client and operator operations. The driver runs them, and the clients record a history. The
//! reference model replays it and decides for each message and recipient whether it must, may or must not arrive. A seed fixes
//! the operations but not their timing, so a race may need several runs.

mod accounting;
mod client;
mod condition;
mod driver;
mod generator;
mod histories;
mod history;
mod operator;
mod plan;
mod reference;
mod rounds;
mod session;
mod shared;
mod violation;

use history::Event;
use plan::{Action, CLIENTS, Operation, Plan, Style};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::panic::catch_unwind;
use std::path::Path;
use std::time::Duration;

/// The first seed and the number of seeds, in place of the first test's fixed seed. `cargo xtask model` sets them.
const FIRST_VARIABLE: &str = "ROLLCALL_MODEL_FIRST";
const SEEDS_VARIABLE: &str = "ROLLCALL_MODEL_SEEDS";
/// Runs only these rounds of each seed, such as `5,10x50`.
const ROUNDS_VARIABLE: &str = "ROLLCALL_MODEL_ROUNDS";

/// One fixed seed for each policy. The first withholds one acknowledgement in a deep backlog, and disconnects one of two stalled
/// members of a group. The others overflow an offline client's inbox. Together they stop, kill, add and remove a node. Choose them
/// again when the generator changes.
const DROP_NEWEST_SEED: u64 = 164;
const DROP_OLDEST_SEED: u64 = 18;
const REJECT_SEED: u64 = 215;
/// Its test runs only the rounds with conditions. `cargo xtask model` runs the same rounds after the others.
const CONDITIONS_SEED: u64 = 1;

fn run_seed(seed: u64) {
    let mut plan = generator::generate(seed);
    if let Ok(selection) = std::env::var(ROUNDS_VARIABLE) {
        plan.operations = rounds::select(&plan.operations, &selection).expect(ROUNDS_VARIABLE);
    }
    run_plan(seed, &plan);
}

/// Returns the history, or panics if it breaks a rule.
fn run_plan(seed: u64, plan: &Plan) -> Vec<Event> {
    let mut cluster = operator::start_cluster(plan.queue_full);
    let nodes = cluster.nodes.len();
    let driver::Outcome { violations, history, started } = driver::run(&mut cluster, plan);
    let mut operations = String::new();

    let rounds = rounds::split(&plan.operations).into_iter().zip(1_u32..);
    let numbered = rounds.flat_map(|(round, number)| round.iter().map(move |operation| (number, operation)));
    for (index, ((round, operation), at)) in numbered.zip(&started).enumerate() {
        writeln!(operations, "{index:4} {:6.2} s  round {round:<2} {operation:?}", at.as_secs_f64()).unwrap();
    }

    if violations.is_empty() {
        let operations = started.len();
        let seconds = started.last().map_or(0, Duration::as_secs);
        println!("seed {seed}: {operations} operations and {} events in {seconds} s, no violation", history.len());
        return history;
    }

    let file = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("model-{seed}.history"));
    let events: String = history.iter().map(|event| format!("{event:?}\n")).collect();
    std::fs::write(&file, events).unwrap();
    panic!(
        "{operations}\nseed {seed} ({:?}) breaks these rules:\n{violations}History: {}\nRun it again: cargo xtask model --seed {seed} --nodes {nodes}",
        plan.queue_full,
        file.display()
    );
}

#[test]
fn generated_operations_lose_no_acknowledged_message() {
    let number = |variable| std::env::var(variable).ok().map(|text| text.parse::<u64>().expect(variable));
    let first = number(FIRST_VARIABLE).unwrap_or(DROP_NEWEST_SEED);
    let count = number(SEEDS_VARIABLE).unwrap_or(1);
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

/// The kinds of subscription and of change that directly follow a paced publish, such as `("shared", "replace")`.
fn condition_changes(plan: &Plan) -> BTreeSet<(&'static str, &'static str)> {
    let mut current = BTreeMap::new();
    let mut changes = BTreeSet::new();
    let mut is_publishing = false;
    for operation in &plan.operations {
        if let Operation::Client(client, Action::SubscribeWhere { filter, condition, .. }) = *operation {
            let kind = match (filter.starts_with("$share/"), CLIENTS[client].persistent) {
                (true, _) => "shared",
                (false, _) if current.contains_key(&(client, "sensor/+")) => "overlapping",
                (false, true) => "persistent",
                (false, false) => "clean",
            };

            let change = match (current.insert((client, filter), condition), condition) {
                (Some(None), Some(_)) => Some("add"),
                (Some(Some(old)), Some(new)) if old != new => Some("replace"),
                (Some(Some(_)), None) => Some("remove"),
                _ => None,
            };
            changes.extend(change.filter(|_| is_publishing).map(|change| (kind, change)));
        }

        is_publishing =
            matches!(operation, Operation::Client(_, Action::Publish { style: Style::Readings { paced: true }, .. }));
    }

    changes
}

#[test]
fn changing_conditions_lose_no_wanted_message_and_deliver_no_unwanted_one() {
    let plan = generator::generate_conditions(CONDITIONS_SEED);
    assert!(generator::generate(CONDITIONS_SEED).operations.ends_with(&plan.operations));

    let changes = condition_changes(&plan);
    for kind in ["clean", "persistent", "overlapping", "shared"] {
        for change in ["add", "replace", "remove"] {
            assert!(changes.contains(&(kind, change)), "the plan has no {change} on a {kind} subscription");
        }
    }

    let granted = run_plan(CONDITIONS_SEED, &plan).into_iter().filter_map(|event| match event {
        Event::Subscribed { condition, .. } => condition,
        _ => None,
    });
    assert_eq!(granted.collect::<BTreeSet<_>>(), BTreeSet::from(condition::Condition::ALL));
}
