//! The README's two commands, and the stages that CI adds to them.

use super::checks::verify;
use super::drills::{chart_drill, console_drill, openapi_drill, speed_step};
use super::randomized::chaos_step;
use super::scenarios::cluster;
use super::{DRILL_TIMEOUT, build_binaries, step};
use crate::step::{Step, StepTimeout};

/// CI skips these slow tests, and runs the same faults in the simulation, on a smaller cluster or with fewer seeds.
/// `verify` and the campaign run them.
const LONG_TESTS: [&str; 66] = [
    "upgrade::policies::",
    "fleet_mutants::",
    "operating::setting_ranges::",
    "a_backup_through_a_frozen_node",
    "seeds::no_seed_breaks_a_promise",
    "a_large_cluster_loses_four_nodes",
    "the_sdks_for_java_node_and_go",
    "the_leadership_returns_only_with_the_egress",
    // The conformance scenarios run each connector against its server.
    "kafka_loses_nothing_through_outages",
    "rocketmq_loses_nothing_through_outages",
    "an_mqtt_bridge_loses_nothing_through_outages",
    "an_http_sink_loses_nothing_through_outages",
    "rocketmq::the_sink_delivers_rejects_and_survives_outages",
    // Measurements and load tests, which need their full size to show much.
    "integration::postgres::speed::",
    "status_table::cost::",
    "calls::latency::",
    "rules::expensive::",
    "alerts::many_records::",
    "alerts::many_sites::",
    "fleet::login_overload::",
    "importing::many_users::",
    "under_churn_and_messages",
    "an_offline_session_with_100_messages",
    "the_quota_follows_demand",
    "sustained_load_keeps_memory",
    "bystander::a_bystander_does_no_work_for_other",
    // The simulation and a shorter scenario test the same faults.
    "status_table::fleet::",
    "integration::fleet::",
    "fleet::node_loss::",
    "under_churn_and_crashes",
    "inboxes::membership::",
    // Shorter scenarios cut the power, replace disks and restart nodes with open alerts.
    "a_backlog_survives_replacing_every_disk",
    "a_backlog_survives_a_power_loss",
    "power_loss_of_one_node_and_silence_of_another",
    "fleet::alerts::outages::",
    // A shorter scenario changes the number of replicas on three nodes.
    "five_nodes_go_to_five_replicas",
    "nodes_are_replaced_as_soon_as_the_one_before",
    "two_nodes_join_and_receive_replicas",
    "four_nodes_serve_all_partitions",
    "two_survivors_of_five_restore",
    "a_drain_warns_if_the_other_nodes_lack",
    // The connectors' own tests use these servers, and the suite runs for PostgreSQL, MQTT and HTTP.
    "integration::conformance::kafka",
    "integration::conformance::rocketmq",
    "a_damaged_table_equals_the_status_query",
    // One seed of the model runs, and the simulation fills queues.
    "model::drop_oldest_drops_only",
    "model::reject_drops_nothing",
    "a_backend_gets_a_large_backlog",
    // These take the whole machine. The simulation and the chaos run have the same faults.
    "connects_go_on_when_a_node_dies",
    "surviving_nodes_publish_one_disconnect",
    "a_kicked_or_taken_over_client_is_not_reported",
    "acknowledged_messages_outlive_a_power_loss",
    "a_retained_will_never_replaces_the_message",
    "three_hundred_clients_of_a_dead_node",
    "two_disconnected_nodes_relay_through",
    "a_short_disk_stall_disconnects_no_client",
    // Shorter mutants and searches of the same kind run.
    "a_feed_that_silently_skips_entries_is_found",
    "a_node_that_never_registers_again_is_found",
    "no_retired_incarnation_serves_however_the_node_returns",
    "no_retired_incarnation_serves_while_the_lease_changes",
    // Each takes about a minute, and shorter tests cover its parts.
    "a_node_with_a_damaged_log_never_leads",
    "daily_work_needs_only_the_command_line",
    "a_stream_resumes_on_another_node_without_gaps",
    "a_shared_group_receives_each_event_once",
    "sessions_with_an_inbox_follow_their_clients",
    "the_examples_follow_presence_through_kills",
    "see_no_loss_or_duplicate_in_a_rolling_restart",
];

/// The scenario modules that `cargo xtask test` runs. They need neither root nor other programs, and none runs alone.
const CORE_SCENARIOS: [&str; 8] = [
    "presence::connect::",
    "presence::status::",
    "presence::takeover::",
    "faults::failover::",
    "messages::retained::",
    "inboxes::exactly_once::",
    "access::policies::",
    "operating::backup_and_restore::",
];

/// Holds space-separated filters for the scenarios' test binary only. Cargo would pass arguments to every test binary.
pub(crate) const SCENARIO_FILTERS_VARIABLE: &str = "XTASK_SCENARIO_FILTERS";

/// Builds the server as [`test()`] does. One small test target gives the dependencies the features of a full build.
/// Those include the simulation's hooks, which act only on a thread that runs a simulation.
pub(crate) fn demo(lints: bool) -> Vec<Step> {
    let arguments = ["build", "--workspace", "--bin", "rollcall", "--test", "the_workspace_obeys"];
    vec![Step { lints, ..step("build", &arguments, "fix the compiler errors") }]
}

/// Runs the Rust tests, except for [`LONG_TESTS`] and the scenarios outside [`CORE_SCENARIOS`].
pub(crate) fn test(lints: bool) -> Vec<Step> {
    let mut steps = verify();
    steps.retain(|step| matches!(step.name, "build" | "tests"));
    steps.iter_mut().for_each(|step| step.lints = lints);

    if let Some(tests) = steps.last_mut() {
        tests.timings = true;
        tests.arguments.push("--".to_owned());
        tests.arguments.extend(LONG_TESTS.map(|name| format!("--skip={name}")));
        tests.environment.push((SCENARIO_FILTERS_VARIABLE, CORE_SCENARIOS.join(" ")));
        tests.test_filters = LONG_TESTS.into_iter().chain(CORE_SCENARIOS).map(str::to_owned).collect();
    }

    steps
}

/// Runs the scenarios that [`test()`] omits, except for [`LONG_TESTS`].
pub(crate) fn ci_scenarios() -> Vec<Step> {
    let mut steps = cluster(None);
    if let Some(run) = steps.last_mut() {
        run.arguments.push("--".to_owned());
        run.arguments.extend(LONG_TESTS.into_iter().chain(CORE_SCENARIOS).map(|name| format!("--skip={name}")));
    }
    steps
}

/// Returns what CI runs before the Rust tests: the static checks of `verify`, a short chaos run, the end-to-end
/// checks of the chart, the console and the OpenAPI description, and the counts of system calls. These mostly wait,
/// so the Rust tests compile in the background meanwhile.
///
/// The Compose check is not included, because it needs a Docker engine and a base image. A missing tool fails its check
/// instead of skipping it.
pub(crate) fn ci_checks() -> Vec<Step> {
    let mut steps = verify();
    steps.retain(|step| step.name != "tests");
    let build = steps.pop();

    // The static checks use one core at most, so the build starts beside them. The second call waits for cargo's lock.
    steps.insert(0, Step { name: "early build", background: true, ..build_binaries() });
    steps.push(build_binaries());
    steps.extend(build.map(|build| Step { background: true, ..build }));

    // CI uses a fixed random seed; `cargo xtask campaign` tries new ones.
    let chaos = chaos_step("chaos", vec!["--short".to_owned(), "--seed=1".to_owned()]);
    steps.push(Step { timeout: StepTimeout::Total(DRILL_TIMEOUT), ..chaos });
    steps.push(chart_drill());
    steps.push(console_drill());

    // The fuzzing phase takes minutes; the campaign runs it.
    let environment = vec![("ROLLCALL_OPENAPI_PHASES", "examples,coverage".to_owned())];
    steps.push(Step { environment, ..openapi_drill() });

    let hint =
        "restore the batching, or record an intended change with tests/load/speed target/debug/rollcall --record";
    steps.push(speed_step(&["target/debug/rollcall", "--count"], hint));
    steps.iter_mut().for_each(|step| step.skippable = false);
    steps
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ci_skips_only_the_long_tests_and_the_scenarios_that_already_ran() {
        let core = test(true).pop().unwrap();
        let rest = ci_scenarios().pop().unwrap();
        let (_, selected) = core.environment.iter().find(|(name, _)| *name == SCENARIO_FILTERS_VARIABLE).unwrap();
        let skipped = rest.arguments.iter().filter_map(|argument| argument.strip_prefix("--skip="));
        assert_eq!(skipped.collect::<Vec<_>>().join(" "), format!("{} {selected}", LONG_TESTS.join(" ")));
    }

    #[test]
    fn ci_always_lints_and_the_readme_commands_do_not() {
        assert!([ci_checks(), test(true), ci_scenarios()].iter().flatten().all(|step| step.lints));
        assert!([demo(false), test(false)].iter().flatten().all(|step| !step.lints));
    }
}
