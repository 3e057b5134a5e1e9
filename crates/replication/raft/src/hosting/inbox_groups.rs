//! Opens, initializes and closes this node's inbox group replicas.
//!
//! Works like `partitions`, but in its own task: opening a replica replays its log, which must not delay any partition.

use crate::{
    config::{GROUP_CHECK_INTERVAL, HOSTING_RETRY_DELAY, RETRY_DELAY},
    groups::{
        Groups,
        group::{GroupError, GroupHandle},
        hosted::HostedInboxes,
        inbox_proposer::InboxProposer,
        inbox_storage::start::start,
        maintenance::GroupGauges,
        quorum::is_quorum,
        stores::StartRaft,
        term_check,
    },
    hosting::erasure::ReplicaEraser,
    inboxes::leader,
};
use futures_util::future::join_all;
use rollcall_storage::next_tick;
use rollcall_types::{GroupId, InboxGroup, NodeId};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

/// Each initial voter waits this much longer than the previous one before it initializes the log.
const INITIALIZE_STAGGER_DELAY: Duration = Duration::from_secs(1);

/// Applies each placement change in the cluster state, until stopped.
pub(crate) async fn follow(
    groups: Arc<Groups>,
    store: Arc<dyn StartRaft>,
    eraser: ReplicaEraser,
    stop: CancellationToken,
) {
    let mut watch = groups.cluster().replica.watch();
    tokio::select! {
        biased;
        () = stop.cancelled() => return,
        () = groups.until_serving_format() => {}
    }

    loop {
        watch.borrow_and_update();
        let failed =
            join_all(groups.inbox_groups().map(|group| reconcile(&groups, &*store, group))).await.contains(&false);
        groups.hosted_inboxes().keys().for_each(|group| eraser.track(GroupId::inbox_group(*group)));

        let Some(erased) = stop.run_until_cancelled(eraser.erase_moved()).await else { return };
        tokio::select! {
            biased;
            () = stop.cancelled() => return,
            _ = watch.changed() => {}
            () = tokio::time::sleep(HOSTING_RETRY_DELAY), if failed || !erased => {}
        }
    }
}

/// Periodically updates the gauges of the inbox groups and tracks their uncommitted entries. Runs forever.
pub(crate) async fn monitor(groups: Arc<Groups>) {
    groups.until_serving_format().await;
    let mut gauges = BTreeMap::new();
    loop {
        let hosted = groups.hosted_inboxes();
        for (group, hosted) in hosted.iter() {
            let (gauges, applied) = gauges.entry(*group).or_insert_with(|| (GroupGauges::new(hosted.handle().id), 0));
            *applied = hosted.replica().position().index;
            gauges.set(hosted.handle().leads_majority(), *applied);
            hosted.handle().check_commit_progress();
        }

        let closed = gauges.iter().filter(|(group, _)| !hosted.contains_key(group));
        closed.for_each(|(_, (gauges, applied))| gauges.set(false, *applied));
        drop(hosted);
        next_tick(GROUP_CHECK_INTERVAL).await;
    }
}

pub(crate) async fn close_all(groups: &Groups) {
    join_all(groups.inbox_groups().map(|group| close(groups, group))).await;
}

/// Opens or closes a replica to match the current cluster state. Returns `false` if the caller must retry.
async fn reconcile(groups: &Arc<Groups>, store: &dyn StartRaft, group: InboxGroup) -> bool {
    let id = GroupId::inbox_group(group);
    let is_wanted = groups.cluster().replica.read().state.hosts(id, groups.me());
    let is_open = groups.inbox_replica(group).is_some();
    if is_open && !is_wanted {
        tracing::info!(group = %id, "the inbox group has moved to other nodes; closing the local replica");
        close(groups, group).await;
    }

    if is_wanted
        && !is_open
        && let Err(error) = open(groups, store, group).await
    {
        tracing::error!(group = %id, %error, "cannot open a replica that is placed on this node");
        groups.record_open_failure(id);
        return false;
    }

    groups.clear_open_failure(id);
    true
}

async fn open(groups: &Arc<Groups>, store: &dyn StartRaft, id: InboxGroup) -> Result<(), GroupError> {
    let partitions = groups.topology().partitions;
    let clock = groups.clocks.open(GroupId::inbox_group(id));
    let (group, messages, maintenance) =
        start(id, groups.me(), partitions, clock, store, groups.mesh(), groups.config(), groups.losses.clone()).await?;
    let (proposer, steps) = InboxProposer::new(Arc::clone(&group.handle));

    let hosted = Arc::new(HostedInboxes {
        group,
        messages,
        proposer,
        relayed: tokio::sync::watch::Sender::default(),
        tasks: TaskTracker::new(),
        stop: CancellationToken::new(),
    });
    groups.set_inbox_replica(id, Some(&hosted));

    let initialize = initialize(Arc::clone(groups), id, Arc::clone(hosted.handle()));
    hosted.tasks.spawn(hosted.stop.clone().run_until_cancelled_owned(maintenance));
    hosted.tasks.spawn(leader::run(Arc::clone(groups), id, Arc::clone(&hosted), steps));
    hosted.tasks.spawn(hosted.stop.clone().run_until_cancelled_owned(initialize));
    Ok(())
}

async fn close(groups: &Groups, group: InboxGroup) {
    if let Some(hosted) = groups.inbox_replica(group) {
        groups.set_inbox_replica(group, None);
        hosted.close().await;
    }
}

/// Initializes the group's log, if this node is one of its initial voters and no other node has done so.
///
/// This cannot create a second history. All initial voters write the same first entry, and a node that writes it late
/// would need the vote of a node with a longer log. A node that lost its disk rejoins with a new id, so it is not an
/// initial voter.
async fn initialize(groups: Arc<Groups>, group: InboxGroup, handle: Arc<GroupHandle>) {
    let first_voters = || groups.cluster().replica.read().state.initial_voters(group).to_vec();
    let Some((rank, _)) = (0u32..).zip(first_voters()).find(|(_, node)| *node == groups.me()) else { return };
    tokio::time::sleep(INITIALIZE_STAGGER_DELAY * rank).await;

    let mut pause = RETRY_DELAY;
    loop {
        let voters = BTreeSet::from_iter(first_voters());
        if voters.is_empty() || handle.is_initialized().await {
            return;
        }

        if is_open_at_quorum(&groups, handle.id, &voters).await
            && let Err(error) = handle.initialize(&voters).await
        {
            tracing::warn!(group = %handle.id, %error, "cannot initialize the group; retrying");
        }

        tokio::time::sleep(pause).await;
        pause = (pause + RETRY_DELAY).min(HOSTING_RETRY_DELAY);
    }
}

/// Returns true if a quorum of the voters have opened their replicas. An earlier election would fail, and the next one
/// would start only after a timeout.
async fn is_open_at_quorum(groups: &Groups, group: GroupId, voters: &BTreeSet<NodeId>) -> bool {
    let terms = BTreeMap::from([(group, 0)]);
    let others = voters.iter().filter(|node| **node != groups.me());
    let replies = join_all(others.map(|node| term_check::request_saved_terms(groups, *node, &terms))).await;
    let open = replies.into_iter().filter_map(|(node, reply)| (!reply?.saved.is_empty()).then_some(node));
    is_quorum(std::slice::from_ref(voters), &open.chain([groups.me()]).collect())
}
