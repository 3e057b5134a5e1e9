//! The tasks of an inbox group's leader: it writes log entries, relays messages, proposes fences and limits, and
//! reports metrics.
//!
//! All tasks end with the Raft term. None of them wakes up while the group and the cluster state are unchanged.

use crate::{
    config::{GroupsConfig, MAINTENANCE_INTERVAL},
    groups::{Groups, hosted::HostedInboxes, inbox_proposer::PendingProposal, members_outnumber_replicas},
    inboxes::{entries, relay},
    metrics::{INBOX_BYTES, INBOX_MESSAGES, INBOX_SESSIONS},
};
use futures_util::future::{join_all, join4};
use rollcall_cluster::Resources;
use rollcall_contracts::{WhenWoken, mutants::Mutant};
use rollcall_inbox::{DEFAULT_QUEUE_BYTES, InboxLimits, InboxMaintenance, InboxStats, SharedStorage, USER_LIMITS_KIND};
use rollcall_types::{InboxGroup, QueuePolicy, formats};
use std::{ops::RangeInclusive, sync::Arc};
use tokio::{sync::mpsc, time::sleep};

/// A default limit is not lowered below this multiple of a group's usage, so that no queue becomes full.
const LIMIT_PER_USED_BYTE: u64 = 3;

/// Runs the leader tasks whenever this replica is the leader. Returns when the replica is closed or fails.
pub(crate) async fn run(
    groups: Arc<Groups>,
    group: InboxGroup,
    hosted: Arc<HostedInboxes>,
    mut queue: mpsc::Receiver<PendingProposal>,
) {
    loop {
        let term = hosted.handle().leading_term();
        let term_changed = hosted.handle().until_leading_term_changes(term);
        let process_proposals = async {
            match term {
                Some(term) => lead(&groups, group, &hosted, term, &mut queue).await,
                // Drop proposals that arrived as this node lost leadership. Their senders retry at the new leader.
                None => while queue.recv().await.is_some() {},
            }
        };

        tokio::select! {
            biased;
            () = WhenWoken::new(hosted.stop.cancelled()) => return,
            changed = WhenWoken::new(term_changed) => if changed.is_none() { return },
            () = process_proposals => return,
        }
    }
}

async fn lead(
    groups: &Groups,
    group: InboxGroup,
    hosted: &HostedInboxes,
    term: u64,
    queue: &mut mpsc::Receiver<PendingProposal>,
) {
    // The state and the clock reflect all commits of earlier leaders only after an entry of this term is applied.
    if hosted.replica().watch().wait_for(|position| position.term >= term).await.is_err() {
        return;
    }

    // An override must not apply before the group knows the configured limits. The maintenance sets both, in order.
    let current_limits = || {
        let (limits, _) = wanted_limits(groups, hosted)?;
        let must_wait = has_had_override(groups) && missing_configured_limits(groups, hosted).is_some();
        (!must_wait).then_some(limits)
    };
    let entries = entries::run(hosted, term, &groups.commit_rounds, current_limits, queue);
    join4(
        entries,
        WhenWoken::new(relay::run(groups, group, hosted)),
        WhenWoken::new(run_maintenance(groups, hosted)),
        WhenWoken::new(MetricsReporter { hosted }.run()),
    )
    .await;
}

/// Proposes the missing maintenance commands whenever the cluster state or a default limit changes, and again after a
/// failed attempt.
async fn run_maintenance(groups: &Groups, hosted: &HostedInboxes) {
    let mut cluster_position = groups.cluster().replica.watch();
    let mut defaults = groups.config().defaults_changed.subscribe();
    loop {
        let steps = missing_maintenance_steps(groups, hosted);
        let successes = join_all(steps.into_iter().map(|step| hosted.proposer.propose_maintenance(step))).await;

        if successes.contains(&false) {
            sleep(MAINTENANCE_INTERVAL).await;
            continue;
        }

        tokio::select! {
            biased;
            changed = cluster_position.changed() => if changed.is_err() { return },
            Ok(()) = defaults.changed() => {}
        }
    }
}

/// Returns the maintenance commands that the inbox group has yet to apply: fences from the cluster state, and this
/// node's limits, queue settings and routing setting.
fn missing_maintenance_steps(groups: &Groups, hosted: &HostedInboxes) -> Vec<InboxMaintenance> {
    let config = groups.config();
    let fences: Vec<_> = groups.cluster().replica.read().state.fences().collect();
    let user_limits = missing_user_limits(groups, hosted);
    let has_format_11 = has_format_11(groups, hosted);
    let limits = wanted_limits(groups, hosted);
    let configured_limits = missing_configured_limits(groups, hosted);
    let pattern_routes = wants_pattern_routes(groups);
    let user_policies = has_format_11.then(|| {
        let resources = groups.cluster().replica.read().state.resources().clone();
        (config.compile_user_limits)(resources).policies()
    });

    let state = &hosted.replica().read().state.state;
    let mut steps = Vec::new();
    for (node, up_to) in fences {
        if state.fenced_up_to(node).is_none_or(|fenced| fenced < up_to) {
            steps.push(InboxMaintenance::Fence { node, up_to });
        }
    }

    if let Some((limits, policy)) = limits {
        steps.extend(configured_limits);
        if state.limits() != limits {
            steps.push(InboxMaintenance::SetLimits(limits));
        }

        if has_format_11 {
            let storage = wanted_storage(groups, state.shared_storage());
            steps.extend((state.shared_storage() != Some(storage)).then_some(InboxMaintenance::SetStorage(storage)));
        }

        // The previous release does not know `Wait`.
        let policy = if policy == QueuePolicy::Wait && !has_format_11 { QueuePolicy::DropNewest } else { policy };
        let policy = if Mutant::FullQueueDrops.is_on() { QueuePolicy::DropNewest } else { policy };
        if state.policy() != Some(policy) {
            steps.push(InboxMaintenance::SetPolicy(policy));
        }

        if let Some(policies) = user_policies.filter(|policies| policies != state.user_policies()) {
            steps.push(InboxMaintenance::SetUserPolicies(Arc::new(policies)));
        }
    }

    if state.queues_qos_0() != config.queue_qos_0 {
        steps.push(InboxMaintenance::SetQueueQos0(config.queue_qos_0));
    }
    if state.has_pattern_routes() != pattern_routes {
        steps.push(InboxMaintenance::SetPatternRoutes(pattern_routes));
    }
    steps.extend(user_limits);

    steps
}

/// Reads the cluster state, because [`Groups::can_write_format`] may not reflect its latest change yet.
fn has_format_11(groups: &Groups, hosted: &HostedInboxes) -> bool {
    let format = groups.cluster().replica.read().state.format_version_in_use();
    format >= formats::WAITING_PUBLISHERS || hosted.replica().read().state.state.shared_storage().is_some()
}

/// Keeps the usage of the other groups, which the broker's maintenance updates.
fn wanted_storage(groups: &Groups, current: Option<SharedStorage>) -> SharedStorage {
    SharedStorage {
        groups: groups.topology().partitions.min(InboxGroup::COUNT_MAX),
        memory_bytes_max: groups.config().limit_source.as_ref().map_or(u64::MAX, |source| source.inbox_memory_bytes()),
        used_by_others: current.map_or_default(|storage| storage.used_by_others),
    }
}

fn has_had_override(groups: &Groups) -> bool {
    let source = groups.config().limit_source.as_ref();
    source.is_some_and(|source| source.revision(groups.cluster().replica.read().state.resources()) > 0)
}

/// Before storage format 11, no publisher waits, so a queue keeps the default limit of that time.
fn in_format(limits: InboxLimits, has_format_11: bool) -> InboxLimits {
    let needs_limit = !has_format_11 && limits.bytes == u64::MAX;
    InboxLimits { bytes: if needs_limit { DEFAULT_QUEUE_BYTES } else { limits.bytes }, ..limits }
}

fn missing_configured_limits(groups: &Groups, hosted: &HostedInboxes) -> Option<InboxMaintenance> {
    let limits = in_format(groups.config().inbox_limits, has_format_11(groups, hosted));
    let applied = hosted.replica().read().state.state.configured_limits();
    (applied != Some(limits)).then_some(InboxMaintenance::SetConfiguredLimits(limits))
}

fn wanted_limits(groups: &Groups, hosted: &HostedInboxes) -> Option<(InboxLimits, QueuePolicy)> {
    let applied_revision = hosted.replica().read().state.state.user_limits_revision();
    let resources = groups.cluster().replica.read().state.resources().clone();
    let (mut limits, policy) = limits_unless_stale(groups.config(), &resources, applied_revision.unwrap_or(0))?;

    let source = groups.config().limit_source.as_ref();
    if let Some(default) = source.and_then(|source| source.default_group_bytes(&resources)) {
        let state = &hosted.replica().read().state.state;
        let own = state.counts().bytes;
        let used =
            state.shared_storage().map_or(own, |all| (own + all.used_by_others.bytes) / u64::from(all.groups.max(1)));
        limits.group_bytes = follow_default(&default, state.limits().group_bytes, used);
    }

    Some((in_format(limits, has_format_11(groups, hosted)), policy))
}

/// Returns the next byte limit of a group. It keeps a `current` limit that may be the default, so that a leader that
/// cannot reach every member changes nothing. It lowers the limit only as far as no queue becomes full.
fn follow_default(default: &RangeInclusive<u64>, current: u64, used: u64) -> u64 {
    let highest = used.saturating_mul(LIMIT_PER_USED_BYTE).max(*default.end());
    current.min(highest).max(*default.start())
}

/// Returns `None` if the group already reflects newer resources. After a restart, a node can lead the group before its
/// cluster state has caught up. It would then undo a raised limit, and the group would drop acknowledged messages.
fn limits_unless_stale(
    config: &GroupsConfig,
    resources: &Resources,
    applied_revision: u64,
) -> Option<(InboxLimits, QueuePolicy)> {
    if limits_revision(config, resources) < applied_revision {
        return None;
    }

    match &config.limit_source {
        Some(source) if source.revision(resources) > 0 => Some(source.inbox_limits(resources)),
        _ => Some((config.inbox_limits, config.queue_policy)),
    }
}

/// Returns a counter that increases with every change of the limits per user or of the overrides.
fn limits_revision(config: &GroupsConfig, resources: &Resources) -> u64 {
    let of_users = resources.of_kind(USER_LIMITS_KIND).map_or(0, |set| set.revision());
    let of_overrides = config.limit_source.as_ref().map_or(0, |source| source.revision(resources));
    of_users.saturating_add(of_overrides)
}

/// Reads the cluster state, because [`Groups::scale_out`] may not reflect its latest change yet.
fn wants_pattern_routes(groups: &Groups) -> bool {
    let config = groups.config();
    config.pattern_routes && !config.queue_qos_0 && members_outnumber_replicas(&groups.cluster().replica.read().state)
}

/// Copies the limits per user into the inbox group's log, because all replicas must change them at the same entry.
fn missing_user_limits(groups: &Groups, hosted: &HostedInboxes) -> Option<InboxMaintenance> {
    let applied_revision = hosted.replica().read().state.state.user_limits_revision();
    let (revision, resources) = {
        let cluster = &groups.cluster().replica.read().state;
        let revision = limits_revision(groups.config(), cluster.resources());
        if applied_revision.is_some_and(|applied_revision| applied_revision >= revision) {
            return None;
        }
        (revision, cluster.resources().clone())
    };

    Some(InboxMaintenance::SetUserLimits { revision, limits: (groups.config().compile_user_limits)(resources) })
}

/// Reports the group's metrics. Only the leader reports them, so that a sum over all nodes counts each group once.
struct MetricsReporter<'a> {
    hosted: &'a HostedInboxes,
}

impl MetricsReporter<'_> {
    async fn run(self) {
        let mut positions = self.hosted.replica().watch();
        positions.mark_changed();
        while positions.changed().await.is_ok() {
            let counts = self.hosted.replica().read().state.state.counts();
            self.set_gauges(counts);
            sleep(MAINTENANCE_INTERVAL).await;
        }
    }

    fn set_gauges(&self, counts: InboxStats) {
        let label = self.hosted.handle().id().to_string();
        metrics::gauge!(INBOX_SESSIONS, "group" => label.clone()).set(counts.sessions as f64);
        metrics::gauge!(INBOX_MESSAGES, "group" => label.clone()).set(counts.messages as f64);
        metrics::gauge!(INBOX_BYTES, "group" => label).set(counts.bytes as f64);
    }
}

impl Drop for MetricsReporter<'_> {
    fn drop(&mut self) {
        self.set_gauges(InboxStats::default());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rollcall_contracts::{LimitSource, PerCapacity, PerRate};
    use rollcall_retained::RetainedLimits;
    use rollcall_types::NodeSize;

    const RAISED: (InboxLimits, QueuePolicy) =
        (InboxLimits { messages: 9_999, bytes: 1 << 30, group_bytes: 1 << 40 }, QueuePolicy::Reject);

    #[derive(Debug)]
    struct AtRevision(u64);

    impl LimitSource for AtRevision {
        fn revision(&self, _: &Resources) -> u64 {
            self.0
        }

        fn inbox_limits(&self, _: &Resources) -> (InboxLimits, QueuePolicy) {
            RAISED
        }

        fn default_group_bytes(&self, _: &Resources) -> Option<RangeInclusive<u64>> {
            None
        }

        fn inbox_memory_bytes(&self) -> u64 {
            0
        }

        fn retained_limits(&self) -> RetainedLimits {
            RetainedLimits::default()
        }

        fn identity_bytes(&self) -> u64 {
            0
        }

        fn smallest_node(&self) -> NodeSize {
            NodeSize::default()
        }

        fn quota_limits(&self, _: &Resources) -> (PerRate<u32>, PerCapacity<u32>) {
            Default::default()
        }
    }

    fn wanted(own_revision: u64, applied_revision: u64) -> Option<(InboxLimits, QueuePolicy)> {
        let config = GroupsConfig { limit_source: Some(Arc::new(AtRevision(own_revision))), ..GroupsConfig::default() };
        limits_unless_stale(&config, &Resources::default(), applied_revision)
    }

    #[test]
    fn a_leader_sets_its_limits_unless_the_group_has_seen_a_later_override() {
        let configured = GroupsConfig::default();
        assert_eq!(wanted(0, 0), Some((configured.inbox_limits, configured.queue_policy)));
        assert_eq!([wanted(1, 0), wanted(1, 1)], [Some(RAISED); 2]);
        assert_eq!([wanted(0, 1), wanted(1, 2)], [None; 2]);
    }

    #[test]
    fn a_group_keeps_its_limit_while_the_size_of_a_member_is_unknown() {
        let next = |current| follow_default(&(40..=200), current, 0);
        assert_eq!([10, 40, 90, 200, 500].map(next), [40, 40, 90, 200, 200]);
    }

    #[test]
    fn a_default_rises_at_once_and_falls_only_as_far_as_the_usage_allows() {
        assert_eq!(follow_default(&(200..=200), 40, 39), 200);

        let next = |used| follow_default(&(40..=40), 200, used);
        assert_eq!([0, 20, 100].map(next), [40, 60, 200]);
    }
}
