//! The check of every change: what it opens, cuts off or deletes, and what in it does not match.
//!
//! Each request is first reduced to a [`ChangeSet`], so the findings do not depend on the endpoint. A finding says
//! whether it needs consent. The check also reports what it could not count in time.

mod access;
mod change_set;
mod client_id_rules;
mod clients;
pub(crate) mod devices;
mod fleet_members;
mod group_labels;
pub(crate) mod header;
mod identities;
mod limits;
pub(crate) mod lockout;
mod openings;
pub(crate) mod patterns;
mod replicas;
pub(crate) mod resources;
mod revocations;
mod revoked_tokens;
pub(crate) mod unstable_ids;
mod webhooks;

pub(crate) use change_set::ChangeSet;
pub(crate) use webhooks::of_resync;

use rollcall_api_model::ChangeFinding;
use rollcall_contracts::ClusterPolicyImpact;
use rollcall_http_gateway::{Dependencies, data_plane::worker::Worker};
use std::{collections::BTreeSet, sync::Arc, time::Duration};
use tokio::{
    sync::Semaphore,
    task::{JoinSet, spawn_blocking},
    time::{Instant, timeout_at},
};

/// How long counting may delay a change, which can be the urgent response to an outage.
pub(crate) const WRITE_TIMEOUT: Duration = Duration::from_secs(2);
/// Longer than the nodes' own limit for counting clients, and shorter than a command's timeout.
pub(crate) const DRY_RUN_TIMEOUT: Duration = Duration::from_secs(7);
/// The number of resources, users or partitions that are queried at once.
const QUERIES_IN_FLIGHT_MAX: usize = 8;
/// A message quotes at most this many items of a list.
pub(crate) const QUOTED_MAX: usize = 5;

#[derive(Clone, Default)]
pub(crate) struct Report {
    /// Warnings come first.
    pub(crate) findings: Vec<ChangeFinding>,
    pub(crate) policy_impact: ClusterPolicyImpact,
}

/// The running cluster, and the time left to query it.
struct Live {
    deps: Dependencies,
    search_slots: Arc<Semaphore>,
    deadline: Instant,
}

impl Live {
    /// Returns `None` if the query fails or the time is up.
    async fn query<T, E>(&self, query: impl Future<Output = Result<T, E>>) -> Option<T> {
        // A local query may never wait, and would then not notice the deadline.
        if Instant::now() >= self.deadline {
            return None;
        }
        timeout_at(self.deadline, query).await.ok()?.ok()
    }
}

/// Runs on the node's runtime, because the caller's thread also answers probes.
pub(crate) async fn run(worker: &Worker, changes: ChangeSet, timeout: Duration) -> Report {
    let deps = worker.deps.clone();
    let search_slots = worker.search_slots.clone();
    let live = Live { deps, search_slots, deadline: Instant::now() + timeout };
    let mut task = JoinSet::new();
    let changes = Arc::new(changes);
    task.spawn_on(report(live, Arc::clone(&changes)), &worker.deps.runtime);

    if let Some(Ok(Some(report))) = task.join_next().await {
        return report;
    }

    // A failed check must not waive a consent.
    let mut findings = vec![not_checked("", "", "the change")];
    findings.extend(changes.may_discard().then(|| resources::uncounted_records("", "")));
    findings.extend(changes.lifted_confinements().into_iter().map(openings::of_lifted_confinement));
    Report { findings, ..Report::default() }
}

/// Returns the findings about the client ids of a stored fleet. It runs on the node's runtime too.
pub(crate) async fn of_fleet_client_ids(worker: &Worker, name: &str) -> Vec<ChangeFinding> {
    let mut resources = None;
    worker.deps.access.inspect_state(&mut |state| resources = Some(state.resources().clone()));
    let Some(resources) = resources else { return Vec::new() };

    let deps = worker.deps.clone();
    let search_slots = worker.search_slots.clone();
    let live = Live { deps, search_slots, deadline: Instant::now() + WRITE_TIMEOUT };
    let names = BTreeSet::from([name.to_owned()]);

    let mut task = JoinSet::new();
    let check = async move { unstable_ids::of_fleets(&live, &names, &resources, &resources).await };
    task.spawn_on(check, &worker.deps.runtime);
    task.join_next().await.and_then(Result::ok).unwrap_or_default()
}

async fn report(live: Live, changes: Arc<ChangeSet>) -> Option<Report> {
    let settings = Arc::clone(&changes);
    let (of_settings, (policy_impact, of_policies), of_users, of_roles, of_blocks, of_deletions, of_selectors) = tokio::join!(
        spawn_blocking(move || of_settings(&settings)),
        clients::of_policies(&live, &changes),
        clients::of_deleted_users(&live, &changes),
        clients::of_demoted_users(&live, &changes),
        clients::of_block_rule(&live, &changes),
        resources::of_deletions(&live, &changes),
        devices::of_selectors(&live, &changes),
    );

    let mut findings =
        [of_policies, of_users, of_roles, of_blocks, of_deletions, of_settings.ok()?, of_selectors].concat();
    findings.extend(webhooks::of_open_alerts(&live, &changes).await);
    findings.extend(fleet_members::of(&live, &changes).await);
    findings.extend(group_labels::of(&live, &changes).await);
    findings.extend(revocations::of(&live, &changes).await);
    findings.extend(replicas::of(&live, &changes).await);
    findings.extend(limits::of(&live, &changes).await);
    findings.extend(client_id_rules::of(&live, &changes).await);
    findings.extend(unstable_ids::of_changes(&live, &changes).await);
    findings.sort_by_key(|finding| !finding.is_warning());
    Some(Report { findings, policy_impact })
}

/// Returns the findings that follow from the settings alone.
fn of_settings(changes: &ChangeSet) -> Vec<ChangeFinding> {
    let mut findings = access::of(changes);
    findings.extend(revoked_tokens::of(changes));

    if let Some(policies) = &changes.policies {
        let [before, after] = [&policies.before, &policies.after].map(|stored| change_set::in_effect(stored));
        findings.extend(openings::of(&before, &after));
        findings.extend(changes.lifted_confinements().into_iter().map(openings::of_lifted_confinement));
        findings.extend(patterns::of_policies(&after));
    }

    findings.extend(resources::of_settings(changes));
    findings.extend(webhooks::of(changes));
    findings
}

pub(crate) const NOT_CHECKED: &str = "not_checked";

fn not_checked(section: &str, name: &str, what: &str) -> ChangeFinding {
    let message = format!("{what} could not be checked completely, so findings may be missing and counts too low");
    ChangeFinding::warning(NOT_CHECKED, section, name, message)
}

pub(crate) fn quoted(items: impl IntoIterator<Item = impl AsRef<str>>) -> String {
    let mut items = items.into_iter().map(|item| format!("{:?}", item.as_ref()));
    let first: Vec<_> = items.by_ref().take(QUOTED_MAX).collect();
    first.join(", ") + if items.next().is_some() { ", ..." } else { "" }
}
