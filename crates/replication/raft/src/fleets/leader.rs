//! The work of a partition's leader: it copies the definitions to the log, fires timers, and logs outages. One
//! partition's leader also evaluates the fleet-wide rules.
//!
//! The state machine makes every decision again when it applies a command, so a paused leader does no harm.

use super::{client::FleetClient, definitions::current_mutes, grouped, outages::has_settled_peer, writes::commit};
use crate::groups::hosted::HostedPartition;
use futures_util::future::{BoxFuture, join, join_all};
use rollcall_contracts::FleetError;
use rollcall_fleets::{AlertRule, Definitions, FleetCommand, LabelSums};
use rollcall_storage::next_tick;
use rollcall_types::{ClusterTime, PartitionId};
use std::{sync::Arc, time::Duration};
use tokio::{
    sync::Mutex,
    time::{Instant, sleep, timeout, timeout_at},
};

/// How often a replica samples its availability, and a leader checks its timers.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// How often a node without fleets looks for a replica that still has deleted ones.
const DORMANT_INTERVAL: Duration = Duration::from_secs(5);
/// A partition with a backlog waits at most this long for the others, one of which may have lost its quorum.
const TURN_TIMEOUT: Duration = Duration::from_millis(500);
const SCAN_PAUSE_MAX: Duration = Duration::from_millis(100);
const EVALUATION_INTERVAL: Duration = Duration::from_secs(1);
const CAUSES_TIMEOUT: Duration = Duration::from_secs(1);
/// The partition that holds the fleet-wide alerts.
const EVALUATING_PARTITION: PartitionId = PartitionId(0);

/// Runs forever. It starts no timer until a fleet is defined or a backup is restored.
pub(crate) fn run(client: Arc<FleetClient>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        join(client.compiled.follow(&client.groups), run_once_defined(&client)).await;
    })
}

async fn run_once_defined(client: &FleetClient) {
    let mut definitions = client.definitions();
    while client.current().revision == 0 && definitions.changed().await.is_ok() {}
    client.groups.until_serving_format().await;

    let turn = Mutex::new(());
    loop {
        let partitions: Vec<_> =
            client.partitions().into_iter().map(|partition| maintain(client, partition, &turn)).collect();
        tokio::select! {
            biased;
            () = sample_availability(client) => {}
            _ = join(join_all(partitions), evaluate_fleet_wide(client)) => {}
        }

        let _ = timeout(DORMANT_INTERVAL, definitions.changed()).await;
    }
}

fn has_work(client: &FleetClient) -> bool {
    !client.current().fleets.is_empty()
        || client.groups.hosted_partitions().values().any(|hosted| hosted.replica().read().state.fleets.is_active())
}

/// Keeps sampling while the other loops wait for a commit or a peer. Returns when no fleet remains.
async fn sample_availability(client: &FleetClient) {
    while has_work(client) {
        for hosted in client.groups.hosted_partitions().values() {
            client.outages.sample(&client.groups, hosted.handle());
        }
        client.reader.scanner.expire_traversals();
        next_tick(CHECK_INTERVAL).await;
    }
}

async fn maintain(client: &FleetClient, partition: PartitionId, turn: &Mutex<()>) {
    let mut definitions = client.definitions();
    loop {
        if step(client, partition).await.is_some() {
            while backlog_step(client, partition, turn).await.is_some() {}
        }

        tokio::select! {
            biased;
            _ = definitions.changed() => {}
            () = next_tick(CHECK_INTERVAL) => {}
        }
    }
}

/// Steps without a break would saturate the replication threads, and status queries would wait for replicas that lag.
/// So a node's partitions take turns, and a scan that cannot raise an alert uses only half of the time.
async fn backlog_step(client: &FleetClient, partition: PartitionId, turn: &Mutex<()>) -> Option<()> {
    let _turn = timeout(TURN_TIMEOUT, turn.lock()).await;
    let started = Instant::now();
    step(client, partition).await?;

    let is_scanning = client.groups.replica_of(partition)?.replica().read().state.fleets.is_scanning();
    if is_scanning && client.current().rules.is_empty() {
        sleep(started.elapsed().min(SCAN_PAUSE_MAX)).await;
    }

    Some(())
}

/// Returns `Some` if work remains.
async fn step(client: &FleetClient, partition: PartitionId) -> Option<()> {
    let hosted = client.groups.replica_of(partition)?;

    // The time is read before the sample, so that a pause in between cannot count toward a deadline.
    let term = leading_term(&hosted);
    let now = hosted.replica().now();
    let uptime = client.outages.sample(&client.groups, hosted.handle())?;
    if !uptime.is_settled {
        if !has_settled_peer(&client.groups, hosted.handle()).await {
            commit(&hosted, term?, FleetCommand::Resume).await?;
        }
        client.outages.settle(hosted.handle().id(), uptime);
        return Some(());
    }

    let term = term?;
    let commands = due_commands(client, &hosted, now);
    for command in commands {
        commit_unless_all_stop(client, &hosted, term, command).await?;
    }

    // Under steady churn another timer is due after every commit. Waiting for the next check batches them.
    let has_backlog = hosted.replica().read().state.fleets.has_backlog(now);
    has_backlog.then_some(())
}

/// A stopping node leads until it has disconnected its clients. If all replicas stop, the outage has already begun.
async fn commit_unless_all_stop(
    client: &FleetClient,
    hosted: &HostedPartition,
    term: u64,
    command: FleetCommand,
) -> Option<()> {
    if client.is_stopping() && !has_settled_peer(&client.groups, hosted.handle()).await {
        return None;
    }
    commit(hosted, term, command).await.map(|_| ())
}

/// Returns `None` until this node, as the leader, has applied the entries of earlier terms.
fn leading_term(hosted: &HostedPartition) -> Option<u64> {
    hosted.handle().leading_term().filter(|term| *term == hosted.replica().position().term)
}

fn due_commands(client: &FleetClient, hosted: &HostedPartition, now: ClusterTime) -> Vec<FleetCommand> {
    let wanted = client.current();
    let mutes = current_mutes(&client.groups, &wanted);
    let keeps_alerts = client.groups.can_write_format(rollcall_types::formats::KEPT_ALERTS);
    let lacks_details = hosted.replica().read().state.fleets.lacks_details(&client.groups.config().console_url);
    if lacks_details {
        return vec![client.details_command()];
    }

    let applied = hosted.replica().read();
    let state = &applied.state;
    if state.fleets.revision() < wanted.revision && !(state.fleets.is_unused() && wanted.fleets.is_empty()) {
        let define = if keeps_alerts { FleetCommand::Redefine } else { FleetCommand::Define };
        return vec![define(Definitions { mutes, ..Definitions::clone(&wanted) })];
    }

    if state.fleets.revision() == wanted.revision && mutes != state.fleets.mutes() {
        return vec![FleetCommand::SetMutes { revision: wanted.revision, mutes }];
    }

    state.fleets.due_commands(&state.directory(now))
}

async fn evaluate_fleet_wide(client: &FleetClient) {
    let mut failed_in_term = None;
    let mut label_sums = LabelSums::default();
    loop {
        next_tick(EVALUATION_INTERVAL).await;
        evaluate(client, &mut failed_in_term, &mut label_sums).await;
    }
}

/// `failed_in_term` remembers that another partition had an outage, after which its devices need time to return.
async fn evaluate(client: &FleetClient, failed_in_term: &mut Option<u64>, label_sums: &mut LabelSums) -> Option<()> {
    let hosted = client.groups.replica_of(EVALUATING_PARTITION)?;
    let term = leading_term(&hosted).filter(|_| client.current().rules.iter().any(AlertRule::is_fleet_wide));
    let Some(term) = term else {
        *label_sums = LabelSums::default();
        return None;
    };

    let at = hosted.replica().now();
    client.outages.sample(&client.groups, hosted.handle()).filter(|uptime| uptime.is_settled)?;

    let sums = client.sum(None).await;
    if matches!(sums, Err(FleetError::Unavailable(_))) {
        *failed_in_term = Some(term);
    }

    // The grace period also restarts during the outage, in case another leader sees its end.
    if *failed_in_term == Some(term) {
        commit(&hosted, term, FleetCommand::ResumeShares).await?;
    }

    let sums = sums.ok()?;
    *failed_in_term = None;

    let command = hosted.replica().read().state.fleets.evaluation(&sums, at);
    if let Some(command) = command {
        store_causes(client, &hosted, term, sums.revision, &command).await;
        commit_unless_all_stop(client, &hosted, term, command).await?;
    }

    if client.current().rules.iter().all(|rule| rule.options.group_by.is_none()) {
        *label_sums = LabelSums::default();
        return None;
    }

    grouped::update_sums(client, sums.revision, label_sums).await?;
    let commands = hosted.replica().read().state.fleets.group_evaluations(label_sums, at);
    for command in commands {
        commit_unless_all_stop(client, &hosted, term, command).await?;
    }

    Some(())
}

/// An alert does not wait longer for its causes than the timeout, and is raised without them.
async fn store_causes(
    client: &FleetClient,
    hosted: &HostedPartition,
    term: u64,
    revision: u64,
    evaluation: &FleetCommand,
) {
    let rules = hosted.replica().read().state.fleets.rules_to_explain(evaluation);
    let deadline = Instant::now() + CAUSES_TIMEOUT;
    for rule in rules {
        let read = timeout_at(deadline, grouped::read_causes(client, revision, &rule.name)).await;
        let Ok(Some(causes)) = read else { return };
        commit(hosted, term, FleetCommand::SetCauses { revision, rule: rule.name.clone(), causes }).await;
    }
}
