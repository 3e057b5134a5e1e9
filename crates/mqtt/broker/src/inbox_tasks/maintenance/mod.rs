//! The periodic work of an inbox group's leader: it ends expired sessions, reports queue overflows and starts transfers
//! of shared subscription backlogs. The next leader may safely repeat any of it.

pub(crate) mod storage;
mod transfers;

use crate::{
    client_session::inbox_link::GroupLink,
    delivery::shared::SharedDispatcher,
    inboxes::{Inboxes, with_remaining_expiry},
    metrics::Metrics,
    resources::Resources,
    session_events::SessionEvents,
};
use futures_util::{FutureExt, StreamExt, future::join_all, stream::FuturesUnordered};
use rollcall_contracts::{LeaseGate, Loss, LossReason, LossSubject, PeerPublisher, UnservedGroup};
use rollcall_inbox::{InboxMaintenance, InboxReadRequest, MemberChoice, Outcome, Overflow, Reader};
use rollcall_types::LogIndex;
use std::{collections::BTreeSet, sync::Arc, time::Duration};

const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// Maximum number of expired inboxes that one `Expire` operation removes.
const EXPIRY_BATCH: u32 = 2048;
/// Limits how many shared-subscription messages without a member one maintenance pass dispatches again, as a count and
/// in total bytes.
const ORPHAN_BATCH: (u32, u32) = (1024, 4 * 1024 * 1024);
/// Maximum number of sessions that one maintenance pass reports as having dropped messages from a full queue.
const OVERFLOW_BATCH: usize = 512;

/// The kind of a maintenance task. Each inbox group runs at most one task of each kind, so that a slow transfer of
/// messages does not delay session expiry.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum TaskKind {
    Sessions,
    Transfers,
    Storage,
}

/// The maintenance that is due in one inbox group.
#[derive(Default, PartialEq)]
struct PendingMaintenance {
    has_expired_sessions: bool,
    /// True if the inbox group has shared-subscription messages without a member that must be dispatched again. Only
    /// groups in storage format 6 have them.
    has_orphans: bool,
    overflows: Vec<Overflow>,
}

/// Runs the periodic work of the inbox groups that this node leads.
pub(crate) struct GroupMaintainer {
    metrics: Arc<Metrics>,
    lease: Arc<dyn LeaseGate>,
    peers: Arc<dyn PeerPublisher>,
    session_events: Arc<SessionEvents>,
    inboxes: Arc<Inboxes>,
    shared: Arc<SharedDispatcher>,
}

impl GroupMaintainer {
    pub(crate) fn new(
        resources: &Resources,
        session_events: &Arc<SessionEvents>,
        inboxes: &Arc<Inboxes>,
        shared: &Arc<SharedDispatcher>,
    ) -> Arc<Self> {
        Arc::new(GroupMaintainer {
            metrics: resources.metrics.clone(),
            lease: resources.lease.clone(),
            peers: resources.peers.clone(),
            session_events: session_events.clone(),
            inboxes: inboxes.clone(),
            shared: shared.clone(),
        })
    }

    pub(crate) async fn run(&self) {
        let mut busy = BTreeSet::new();
        let mut running = FuturesUnordered::new();
        let mut ticks = tokio::time::interval(CHECK_INTERVAL);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);

        while self.inboxes.log.is_some() {
            tokio::select! {
                biased;
                Some(task) = running.next() => drop(busy.remove(&task)),
                _ = ticks.tick() => for link in self.inboxes.groups.values().map(|readers| &readers.link) {
                    let chores = self.pending_work(link);
                    if chores != PendingMaintenance::default() && busy.insert((link.id, TaskKind::Sessions)) {
                        running.push(self.run_pending_work(link, chores).map(|_| (link.id, TaskKind::Sessions)).boxed());
                    }

                    let backlogs = self.shared_backlogs(link);
                    if !backlogs.is_empty() && busy.insert((link.id, TaskKind::Transfers)) {
                        running.push(self.move_backlogs(link, backlogs).map(|()| (link.id, TaskKind::Transfers)).boxed());
                    }

                    if let Some(view) = Self::storage_view(link) && busy.insert((link.id, TaskKind::Storage)) {
                        running.push(Self::update_storage(link, view).map(|_| (link.id, TaskKind::Storage)).boxed());
                    }
                },
            }
        }
    }

    fn pending_work(&self, link: &GroupLink) -> PendingMaintenance {
        let mut chores = PendingMaintenance::default();
        link.log.inspect_if_leader(link.id, &mut |state, now| {
            let has_expired_sessions = state.next_expiry().is_some_and(|due| due <= now);
            chores = PendingMaintenance {
                has_expired_sessions,
                has_orphans: state.has_orphans(),
                overflows: state.overflows(OVERFLOW_BATCH),
            };
        });

        chores
    }

    async fn run_pending_work(&self, link: &GroupLink, chores: PendingMaintenance) -> Option<()> {
        let housekeep = async |step| link.log.propose_maintenance(link.id, step).await.ok();
        if chores.has_expired_sessions
            && let Outcome::Ended(sessions) = housekeep(InboxMaintenance::Expire(EXPIRY_BATCH)).await?
        {
            self.session_events.report_ended_inboxes(sessions);
        }

        // Only a node that is serving and has current routes knows all subscribers.
        let incarnation = self.lease.serving().filter(|_| self.peers.inbox_routes_pending().is_none())?;

        if !chores.overflows.is_empty() {
            self.session_events.report_overflows(&chores.overflows);
            housekeep(InboxMaintenance::DropsReported(chores.overflows.into_iter().map(|one| one.client_id).collect()))
                .await?;
        }

        chores.has_orphans.then_some(())?;

        let ask = InboxReadRequest {
            reader: Reader::Orphans,
            from: 0,
            max_messages: ORPHAN_BATCH.0,
            max_bytes: ORPHAN_BATCH.1,
        };

        let page = link.log.read(link.id, LogIndex(0), vec![ask]).await.ok()?.pop()??;
        let (expired, orphans): (Vec<_>, Vec<_>) =
            page.items.into_iter().partition(|item| item.expires_in_ms == Some(0));
        self.metrics.record_loss(Loss::new(LossReason::Expired, LossSubject::Unknown), expired.len());
        join_all(orphans.into_iter().map(|item| async move {
            if let (Some(message), Some(group)) = (item.message, item.shared) {
                let unserved = UnservedGroup { group, tried: BTreeSet::new(), client_hash: 0 };
                self.shared
                    .redispatch(&with_remaining_expiry(message, item.expires_in_ms), unserved, MemberChoice::Overflow)
                    .await;
            }
        }))
        .await;

        self.lease.until_resumed(incarnation).await.then_some(())?;
        housekeep(InboxMaintenance::RemoveOrphans(page.next)).await.map(drop)
    }
}
