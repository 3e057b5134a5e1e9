//! QoS 2 messages on their way from the publisher's group to other groups, exactly once.
//!
//! The leader offers the target what waits for it. The take counts only where the target's bookmark stands at its
//! beginning, and the answer says where the bookmark is. So a new leader needs to know nothing: it begins at 0.

use crate::{
    config::UNANSWERED_PAUSE,
    groups::{Groups, hosted::HostedInboxes},
    inboxes::{
        bounds::{BATCH_BYTES_MAX, BATCH_OPERATIONS_MAX, RELAYED_AFTER},
        pages, steps,
    },
};
use futures_util::{StreamExt as _, future::join, stream::FuturesUnordered};
use rollcall_inbox::{Ask, Housekeeping, Item, Outcome, Publish, Reader, Source, Take};
use rollcall_types::{InboxGroup, Message};
use std::sync::Arc;
use tokio::{
    sync::{Notify, watch},
    time::sleep,
};

/// The way to one target. A target without a quorum holds up no other.
struct Relay<'a> {
    groups: &'a Groups,
    hosted: &'a HostedInboxes,
    source: InboxGroup,
    target: InboxGroup,
    filled: Notify,
    /// The target's bookmark, as last heard.
    taken: watch::Sender<u64>,
}

/// Relays to all groups. Never ends.
pub(crate) async fn run(groups: &Groups, source: InboxGroup, hosted: &HostedInboxes) {
    let relay = |target| Relay { groups, hosted, source, target, filled: Notify::new(), taken: watch::Sender::new(0) };
    let relays: Vec<Relay> = InboxGroup::all(groups.topology().partitions).map(relay).collect();
    let mut running = FuturesUnordered::new();
    for relay in &relays {
        running.push(join(relay.remove_taken(), relay.offer_all()));
    }
    let mut positions = hosted.replica().watch();
    loop {
        let to_relay = hosted.replica().read().state.state.to_relay();
        for relay in to_relay.iter().filter_map(|(target, _)| relays.get(usize::from(target.0))) {
            relay.filled.notify_one();
        }
        tokio::select! {
            biased;
            Some(_) = running.next() => {}
            _ = positions.changed() => {}
        }
    }
}

impl Relay<'_> {
    async fn offer_all(&self) {
        let mut is_failing = false;
        loop {
            let offered = self.offer().await;
            let was_failing = std::mem::replace(&mut is_failing, offered.is_err());
            match offered {
                Ok(Some(until)) => drop(self.taken.send_replace(until)),
                Ok(None) => self.filled.notified().await,
                Err(error) => {
                    if !was_failing {
                        tracing::warn!(from = %self.source, to = %self.target, %error, "messages wait for another inbox group");
                    }
                    sleep(UNANSWERED_PAUSE).await;
                }
            }
        }
    }

    /// Offers the next messages, if there are any, and returns the target's bookmark.
    async fn offer(&self) -> Result<Option<u64>, String> {
        let from = *self.taken.borrow();
        let (messages, bytes) = (BATCH_OPERATIONS_MAX as u32, BATCH_BYTES_MAX as u32);
        let ask = Ask { reader: Reader::Group(self.target), from, messages, bytes };
        let page = pages::page(self.hosted, &ask).await.map_err(|e| e.to_string())?;
        let Some(page) = page.filter(|page| page.more || !page.items.is_empty()) else { return Ok(None) };
        let source = Source::Group { group: self.source, from, until: page.next };
        let messages = page.items.into_iter().filter_map(publish).collect();
        let take = Take { source, messages, begun: Vec::new(), over: Vec::new() };
        match steps::housekeep(self.groups, self.target, Housekeeping::Take(Box::new(take))).await {
            Some(Outcome::TakenUntil(until)) => Ok(Some(until)),
            _ => Err("no quorum answered in time".to_owned()),
        }
    }

    /// Apart from the offers, so that no message waits for this commit.
    async fn remove_taken(&self) {
        let mut taken = self.taken.subscribe();
        while taken.changed().await.is_ok() {
            sleep(RELAYED_AFTER).await;
            let until = *taken.borrow_and_update();
            if !self.hosted.proposer.housekeep(Housekeeping::Relayed(self.target, until)).await {
                taken.mark_changed();
            }
        }
    }
}

/// An item as the target takes it. Its expiry counts from the take, so it gets what is left, rounded up.
fn publish(item: Item<Arc<Message>>) -> Option<Publish> {
    let (mut message, (to, id)) = (item.message?, *item.relay?);
    let left_s = item.expires_in_ms.map(|ms| u32::try_from(ms.div_ceil(1000)).unwrap_or(u32::MAX));
    if left_s.is_some() && left_s != message.properties.expiry_s {
        Arc::make_mut(&mut message).properties.expiry_s = left_s;
    }
    Some(Publish { message, publisher: None, id, to })
}
