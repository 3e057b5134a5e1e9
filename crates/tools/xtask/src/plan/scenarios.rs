//! Commands that run cluster scenarios.

use super::{TEST_IDLE_TIMEOUT, build, step};
use crate::step::{Step, StepTimeout};
use std::path::Path;

/// Runs only the cluster scenarios. The whole workspace is built first, because the package selection determines the
/// features of dependencies.
pub(crate) fn cluster(scenario: Option<&str>) -> Vec<Step> {
    let mut run = Step {
        timeout: StepTimeout::BetweenTests(TEST_IDLE_TIMEOUT),
        ..step("scenarios", &["test", "--workspace", "--test", "scenarios"], "read the logs printed above")
    };
    run.arguments.extend(scenario.map(str::to_owned));
    run.test_filters.extend(scenario.map(str::to_owned));
    vec![build(), run]
}

/// Runs the upgrade scenarios, starting from the earlier release's binary at `before`.
pub(crate) fn upgrade(before: &Path) -> Vec<Step> {
    let mut steps = cluster(Some("upgrade::"));
    if let Some(run) = steps.last_mut() {
        run.arguments.extend(["--", "--nocapture"].map(str::to_owned));
        run.environment = vec![("ROLLCALL_BIN_BEFORE", before.display().to_string())];
    }
    steps
}

/// Runs the constant-load scenario for `minutes`, without a timeout.
pub(crate) fn soak(minutes: u64, rate: u64) -> Vec<Step> {
    let mut steps = cluster(Some("sustained_load_keeps_memory"));
    if let Some(run) = steps.last_mut() {
        run.arguments.extend(["--", "--nocapture"].map(str::to_owned));
        run.timeout = StepTimeout::None;
        run.environment =
            vec![("ROLLCALL_SOAK_MINUTES", minutes.to_string()), ("ROLLCALL_SOAK_RATE", rate.to_string())];
    }

    steps
}

/// Runs the reconnect storm scenario, without a timeout.
pub(crate) fn storm(clients: u32, events: u64) -> Vec<Step> {
    let mut steps = cluster(Some("under_churn_and_crashes"));
    if let Some(run) = steps.last_mut() {
        run.arguments.extend(["--", "--nocapture"].map(str::to_owned));
        run.timeout = StepTimeout::None;
        run.environment =
            vec![("ROLLCALL_STORM_CLIENTS", clients.to_string()), ("ROLLCALL_STORM_EVENTS", events.to_string())];
    }

    steps
}

/// Runs the scenario of a Kafka sink under faults with this many messages. It applies its own timeouts.
pub(crate) fn outages(messages: u64, silence_s: u64) -> Vec<Step> {
    let mut steps = cluster(Some("kafka_loses_nothing_through_outages"));
    if let Some(run) = steps.last_mut() {
        run.arguments.extend(["--", "--nocapture"].map(str::to_owned));
        run.timeout = StepTimeout::None;
        run.environment =
            vec![("ROLLCALL_SINK_MESSAGES", messages.to_string()), ("ROLLCALL_SINK_SILENCE_S", silence_s.to_string())];
    }

    steps
}

/// Runs the model-based scenario with these seeds. The scenario applies its own timeout to each operation.
pub(crate) fn model(first: u64, seeds: u64) -> Vec<Step> {
    seeded_scenario("model::generated_operations", [("ROLLCALL_MODEL_FIRST", first), ("ROLLCALL_MODEL_SEEDS", seeds)])
}

/// Compares Mosquitto with the import of its configuration, for these seeds.
pub(crate) fn imports(first: u64, seeds: u64) -> Vec<Step> {
    let variables = [("ROLLCALL_IMPORT_FIRST", first), ("ROLLCALL_IMPORT_SEEDS", seeds)];
    seeded_scenario("comparison::generated_configurations", variables)
}

fn seeded_scenario(name: &str, variables: [(&'static str, u64); 2]) -> Vec<Step> {
    let mut steps = cluster(Some(name));
    if let Some(run) = steps.last_mut() {
        run.arguments.extend(["--", "--nocapture"].map(str::to_owned));
        run.timeout = StepTimeout::None;
        run.environment = variables.map(|(variable, value)| (variable, value.to_string())).into();
    }
    steps
}
