//! Starts a replica of an inbox group from its stores.

use crate::{
    clock::GroupClock,
    config::GroupsConfig,
    groups::{
        group::{Group, GroupError},
        inbox_storage::{cache::Cache, maintenance, messages::MessageStore, state::Inboxes},
        snapshot_policy,
        stores::StartRaft,
    },
};
use futures_util::future::BoxFuture;
use rollcall_contracts::{LossLedger, PeerLinks};
use rollcall_types::{GroupId, InboxGroup, NodeId};
use std::sync::Arc;

/// The size of a node's message cache. It is divided evenly among all inbox groups of the cluster.
const CACHE_BYTES: usize = 64 << 20;

/// Starts the replica. Returns the Raft group, its message store, and a maintenance task that the caller must run until
/// the replica is closed.
#[allow(clippy::too_many_arguments)]
pub(crate) async fn start(
    group: InboxGroup,
    me: NodeId,
    partitions: u16,
    clock: Arc<GroupClock>,
    store: &dyn StartRaft,
    mesh: &Arc<dyn PeerLinks>,
    config: &GroupsConfig,
    losses: Arc<LossLedger>,
) -> Result<(Group<Inboxes>, Arc<MessageStore>, BoxFuture<'static, ()>), GroupError> {
    let id = GroupId::inbox_group(group);
    let archive = store.archive(id).map_err(|reason| GroupError::Storage { group: id, reason })?;
    let mut inboxes = Inboxes::default();
    inboxes.spool_files = store.spools_of(id);
    inboxes.losses = Some(losses);
    *inboxes.cache.lock() = Cache::new(CACHE_BYTES / InboxGroup::all(partitions).count().max(1));

    let group = Group::start(id, me, inboxes, clock, store, mesh, config).await?;
    let messages = Arc::new(MessageStore::new(Arc::clone(&group.replica), archive));
    maintenance::release_unneeded(&messages);

    let handle = Arc::clone(&group.handle);
    let kept = Arc::clone(&messages);
    let snapshots = snapshot_policy::run(&group, config);
    let upkeep = async move {
        tokio::join!(snapshots, maintenance::sweep(&handle, &kept), kept.spools.sweep(id));
    };
    Ok((group, messages, Box::pin(upkeep)))
}
