//! The periodic work of an inbox group's leader: it ends expired sessions, reports queue overflows and starts transfers
//! of shared subscription backlogs. The next leader may safely repeat any of it.

pub(crate) mod transfers;

use crate::{
    client_session::inbox_link::GroupLink,
    delivery::shared::SharedDispatcher,
    inboxes::{Inboxes, expiring_in},
    metrics::Metrics,
    resources::Resources,
    session_events::SessionEvents,
};
use futures_util::{FutureExt, StreamExt, future::join_all, stream::FuturesUnordered};
use rollcall_contracts::{LeaseGate, PeerPublisher, Unserved};
use rollcall_inbox::{Ask, Housekeeping, Outcome, Overflow, Reader};
use rollcall_types::LogIndex;
use std::{collections::BTreeSet, sync::Arc, time::Duration};

const LOOK_EVERY: Duration = Duration::from_millis(250);
/// Maximum number of inboxes that one `Expire` step removes.
const EXPIRED_AT_ONCE: u32 = 2048;
/// Maximum number and total bytes of orphaned messages that one round dispatches.
const ORPHANS_AT_ONCE: (u32, u32) = (1024, 4 * 1024 * 1024);
/// Maximum number of queue overflows that one round reports.
const OVERFLOWS_AT_ONCE: usize = 512;

/// Each group runs one task of each kind at a time, so that a slow transfer delays no expiry.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Task {
    Sessions,
    Transfers,
}

/// The maintenance that is due in one inbox group.
#[derive(Default, PartialEq)]
struct Chores {
    expire: bool,
    /// Only groups in format 6 have orphaned messages.
    orphans: bool,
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

    pub(crate) async fn keep_up_inboxes(&self) {
        let (mut busy, mut running) = (BTreeSet::new(), FuturesUnordered::new());
        let mut ticks = tokio::time::interval(LOOK_EVERY);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        while self.inboxes.log.is_some() {
            tokio::select! {
                biased;
                Some(task) = running.next() => drop(busy.remove(&task)),
                _ = ticks.tick() => for link in self.inboxes.groups.values().map(|readers| &readers.link) {
                    let chores = self.chores(link);
                    if chores != Chores::default() && busy.insert((link.id, Task::Sessions)) {
                        running.push(self.do_chores(link, chores).map(|_| (link.id, Task::Sessions)).boxed());
                    }
                    let backlogs = self.shared_backlogs(link);
                    if !backlogs.is_empty() && busy.insert((link.id, Task::Transfers)) {
                        running.push(self.move_backlogs(link, backlogs).map(|()| (link.id, Task::Transfers)).boxed());
                    }
                },
            }
        }
    }

    fn chores(&self, link: &GroupLink) -> Chores {
        let mut chores = Chores::default();
        link.log.look_if_leader(link.id, &mut |state, now| {
            let expire = state.next_expiry().is_some_and(|due| due <= now);
            chores = Chores { expire, orphans: state.has_orphans(), overflows: state.overflows(OVERFLOWS_AT_ONCE) };
        });
        chores
    }

    async fn do_chores(&self, link: &GroupLink, chores: Chores) -> Option<()> {
        let housekeep = async |step| link.log.housekeep(link.id, step).await.ok();
        if chores.expire
            && let Outcome::Ended(sessions) = housekeep(Housekeeping::Expire(EXPIRED_AT_ONCE)).await?
        {
            self.session_events.sessions_ended(sessions);
        }
        // Only a node that is serving and has current routes knows all subscribers.
        let incarnation = self.lease.serving().filter(|_| self.peers.inbox_routes_pending().is_none())?;
        if !chores.overflows.is_empty() {
            self.session_events.report_overflows(&chores.overflows);
            housekeep(Housekeeping::DropsReported(chores.overflows.into_iter().map(|one| one.client_id).collect()))
                .await?;
        }
        chores.orphans.then_some(())?;
        let ask = Ask { reader: Reader::Orphans, from: 0, messages: ORPHANS_AT_ONCE.0, bytes: ORPHANS_AT_ONCE.1 };
        let page = link.log.read(link.id, LogIndex(0), vec![ask]).await.ok()?.pop()??;
        let (expired, orphans): (Vec<_>, Vec<_>) =
            page.items.into_iter().partition(|item| item.expires_in_ms == Some(0));
        self.metrics.expired(expired.len());
        join_all(orphans.into_iter().map(|item| async move {
            if let (Some(message), Some(group)) = (item.message, item.shared) {
                let unserved = Unserved { group, tried: BTreeSet::new(), client_hash: 0 };
                self.shared.dispatch_again(&expiring_in(message, item.expires_in_ms), unserved).await;
            }
        }))
        .await;
        self.lease.may_serve(incarnation).then_some(())?;
        housekeep(Housekeeping::Adopted(page.next)).await.map(drop)
    }
}
