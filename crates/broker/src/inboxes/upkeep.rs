//! What the leader of an inbox group does for its sessions: it ends those whose time is over, and finds other members for
//! the messages of shared subscriptions. All of it may be repeated by the next leader.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use rollcall_contracts::Unserved;
use rollcall_inbox::{Ask, Housekeeping, Outcome, Reader};
use rollcall_types::LogIndex;

use super::import::expiring_in;
use super::link::GroupLink;
use crate::Broker;

/// How often the groups are looked at.
const LOOK_EVERY: Duration = Duration::from_millis(250);
/// Inboxes of one expiry.
const EXPIRED_AT_ONCE: u32 = 2048;
/// Orphans that are on their way at once, and their bytes.
const ORPHANS_AT_ONCE: (u32, u32) = (1024, 4 * 1024 * 1024);

/// What there is to do in one group.
#[derive(Default, PartialEq)]
struct Chores {
    expire: bool,
    orphans: bool,
    /// Shared subscriptions whose absent members hold messages while another member is connected.
    stranded: Vec<Arc<str>>,
}

impl Broker {
    pub(super) async fn keep_up_inboxes(&self) {
        let (mut busy, mut running) = (BTreeSet::new(), FuturesUnordered::new());
        let mut ticks = tokio::time::interval(LOOK_EVERY);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        while self.inboxes.log.is_some() {
            tokio::select! {
                biased;
                Some(group) = running.next() => drop(busy.remove(&group)),
                _ = ticks.tick() => for link in self.inboxes.groups.values().map(|readers| &readers.link) {
                    let chores = self.chores(link);
                    if chores != Chores::default() && busy.insert(link.id) {
                        running.push(async move {
                            self.do_chores(link, chores).await;
                            link.id
                        });
                    }
                },
            }
        }
    }

    fn chores(&self, link: &GroupLink) -> Chores {
        let mut chores = Chores::default();
        link.log.look_if_leader(link.id, &mut |state, now| {
            let expire = state.next_expiry().is_some_and(|due| due <= now);
            chores = Chores { expire, orphans: state.has_orphans(), stranded: state.stranded() };
        });
        chores.stranded.retain(|shared| self.peers.has_connected_member(shared));
        chores
    }

    async fn do_chores(&self, link: &GroupLink, chores: Chores) -> Option<()> {
        let housekeep = async |step| link.log.housekeep(link.id, step).await.ok();
        if chores.expire
            && let Outcome::Ended(sessions) = housekeep(Housekeeping::Expire(EXPIRED_AT_ONCE)).await?
        {
            self.sessions_ended(sessions);
        }
        // Only a node that serves knows all members.
        let incarnation = self.lease.serving().filter(|_| self.peers.inbox_routes_pending().is_none())?;
        if !chores.orphans {
            housekeep(Housekeeping::Reassign(chores.stranded.into_iter().next()?)).await?;
        }
        let ask = Ask { reader: Reader::Orphans, from: 0, messages: ORPHANS_AT_ONCE.0, bytes: ORPHANS_AT_ONCE.1 };
        let page = link.log.read(link.id, LogIndex(0), vec![ask]).await.ok()?.pop()??;
        let (expired, orphans): (Vec<_>, Vec<_>) =
            page.items.into_iter().partition(|item| item.expires_in_ms == Some(0));
        Broker::count_expired(&self.metrics, expired.len());
        join_all(orphans.into_iter().map(|item| async move {
            if let (Some(message), Some(group)) = (item.message, item.shared) {
                let unserved = Unserved { group, tried: BTreeSet::new(), client_hash: 0 };
                self.dispatch_again(&expiring_in(message, item.expires_in_ms), unserved).await;
            }
        }))
        .await;
        self.lease.may_serve(incarnation).then_some(())?;
        housekeep(Housekeeping::Adopted(page.next)).await.map(drop)
    }
}
