//! Stores in every inbox group where a sink keeps its records, so that a move survives failovers and further moves.

use crate::{
    Integration,
    leader::{GroupLeader, RETRY_DELAY},
    shared::CHECK_INTERVAL,
};
use futures_util::future::join_all;
use rollcall_cluster::ResourceKey;
use rollcall_contracts::InboxLog as _;
use rollcall_inbox::{InboxQueryResponse, Placement, PlacementChange, Query, SpoolChange};
use rollcall_resources::{
    ResourceKind as _, SinkKind,
    integration::{CompiledSink, IntegrationError, SinkTarget},
};
use rollcall_types::InboxGroup;
use std::{sync::Arc, time::Duration};
use tokio::time::{sleep, timeout};

/// How long a move waits for the nodes. It exceeds the time to fence a dead one.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(30);
/// The time for tasks with the previous settings to finish, once their node has applied a move.
const PROPAGATION_DELAY: Duration = Duration::from_secs(1);
const QUERY_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a change of a sink waits for the previous move. It allows for a failover.
const STORE_TIMEOUT: Duration = Duration::from_secs(8);

/// Returns the group that stores all records of a sink with these settings.
pub(crate) fn pinned_group(node: &Integration, name: &str, sink: &CompiledSink) -> Option<InboxGroup> {
    Some(node.replication.inboxes().group_of(&sink.pinned_to(name)?))
}

/// Prefers the local replica, so that a group without a leader delays no sink.
pub(crate) async fn query_nearest(node: &Integration, group: InboxGroup, query: Query) -> Option<InboxQueryResponse> {
    let inboxes = node.replication.inboxes();
    match inboxes.query_local(group, &query) {
        None => Some(timeout(QUERY_TIMEOUT, inboxes.query(group, query)).await.ok()?.ok()?.1),
        local => local,
    }
}

/// Returns `None` if the group has stored no placement yet, or does not respond.
pub(crate) async fn in_group(node: &Integration, group: InboxGroup, name: &str) -> Option<Placement> {
    match query_nearest(node, group, Query::Placement(name.into())).await? {
        InboxQueryResponse::Placement(placement) => placement,
        _ => None,
    }
}

/// Returns true once the leader's group has stored the placement of these settings.
pub(crate) fn is_stored(leader: &GroupLeader, name: &str, sink: &CompiledSink) -> bool {
    let pinned = pinned_group(&leader.node, name, sink);
    leader.inspect(|spools| spools.placement(name).is_some_and(|stored| stored.pinned == pinned))
}

/// Keeps the placement of these settings stored until the future is dropped.
pub(crate) async fn keep_stored(leader: &GroupLeader, name: &Arc<str>, sink: &Arc<CompiledSink>) {
    let node = &leader.node;
    let group = leader.group;
    let pinned = pinned_group(&leader.node, name, sink);
    loop {
        if !is_stored(leader, name, sink) {
            if leader.inspect(|spools| spools.placement(name).is_some()) {
                let flushed = async {
                    while !node.broker.export_flush.flush_all(name, pinned, group).await {
                        sleep(CHECK_INTERVAL).await;
                    }
                };

                if timeout(FLUSH_TIMEOUT, flushed).await.is_err() {
                    tracing::warn!(
                        sink = &**name,
                        group = group.0,
                        "moving a sink although a node has not confirmed it"
                    );
                }

                sleep(PROPAGATION_DELAY).await;
            }

            if let Some(revision) = revision_of(node, name, sink).await {
                let change = PlacementChange::Move { group, pinned, revision };
                leader.try_change(SpoolChange::Placement(name.clone(), change)).await;
            }
        }

        sleep(CHECK_INTERVAL).await;
    }
}

/// Returns `None` if the settings may be outdated.
async fn revision_of(node: &Integration, name: &str, sink: &Arc<CompiledSink>) -> Option<u64> {
    let key = ResourceKey::new(SinkKind::PATH, name);
    let read = || Some(node.replication.groups().cluster().replica().read().state.resources().get(&key)?.revision);
    let revision = read();
    let is_current = node.catch_up.include_committed().await && node.sinks.load().get(name) == Some(sink);
    revision.filter(|_| is_current && read() == revision)
}

/// Called after a read. Never returns if the settings have changed, because the records may follow a correction or a
/// move. The task with the new settings sends them.
pub(crate) async fn stop_if_changed(node: &Integration, name: &str, sink: &Arc<CompiledSink>, group: InboxGroup) {
    // A move can give this group new publishers, whose nodes may apply it before this one does.
    if matches!(sink.target, SinkTarget::Mqtt(_) | SinkTarget::Republish(_))
        && pinned_group(node, name, sink) != Some(group)
    {
        let _ = timeout(PROPAGATION_DELAY, node.catch_up.include_committed()).await;
    }

    while node.sinks.load().get(name) != Some(sink) {
        sleep(CHECK_INTERVAL).await;
    }
}

/// Waits until all groups have stored the sink's placement, so that they see the same moves with the same revisions.
/// Fails only during a move, or without a quorum.
pub(crate) async fn wait_until_stored(node: &Integration, name: &str) -> Result<(), IntegrationError> {
    let mut on_timeout = Err(IntegrationError::Unavailable);
    let wait = async {
        while !node.catch_up.include_committed().await {
            sleep(RETRY_DELAY).await;
        }

        loop {
            let Some(pinned) = node.sinks.load().get(name).map(|sink| pinned_group(node, name, sink)) else { return };
            let groups = node.replication.groups().inbox_groups();
            let stored = join_all(groups.map(|group| in_group(node, group, name))).await;
            let is_moving = stored.iter().flatten().any(|placement| placement.read_limit(pinned).is_some());
            on_timeout = if is_moving { Err(IntegrationError::ChangePending) } else { Ok(()) };

            if stored.iter().all(|placement| placement.as_ref().is_some_and(|one| one.pinned == pinned)) {
                return;
            }

            sleep(RETRY_DELAY).await;
        }
    };

    let waited = timeout(STORE_TIMEOUT, wait).await;
    waited.or(on_timeout)
}
