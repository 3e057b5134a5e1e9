//! Repeats each client's newest will or event for the persistent sessions that have missed some of one partition's feed.
//!
//! The task that copies the feed runs this, so a page follows all older entries and precedes all newer ones.

use crate::events::inbox_messages::LedInboxes;
use rollcall_contracts::{EventKind, repeated_event, repeated_will};
use rollcall_inbox::{FeedRange, FeedSubscriber, InboxMaintenance, Publish, Repetition, RepetitionStep, ResyncKind};
use rollcall_presence::{ClientSelection, FeedEntry};
use rollcall_raft::ResyncPage;
use rollcall_types::{FeedPosition, PartitionId, QoS, formats};
use std::{sync::Arc, time::Duration};
use tokio::time::Instant;

/// How often the queues of waiting subscribers are checked for room. A failed page is also retried after this.
const ROOM_CHECK_INTERVAL: Duration = Duration::from_millis(250);

pub(crate) struct Repeater<'a> {
    inboxes: &'a LedInboxes,
    partition: PartitionId,
    /// `None` while no subscriber waits.
    due_at: Option<Instant>,
    /// It waits until the cursor has reached it.
    page: Option<(RepetitionStep, ResyncPage)>,
}

impl<'a> Repeater<'a> {
    pub(crate) fn new(inboxes: &'a LedInboxes, partition: PartitionId) -> Self {
        Repeater { inboxes, partition, due_at: Some(Instant::now()), page: None }
    }

    pub(crate) fn due_at(&self) -> Option<Instant> {
        self.due_at
    }

    /// Call this regularly, because a shared subscription can miss a will that another node sends.
    pub(crate) fn look_for_misses(&mut self) {
        if self.due_at.is_none() && self.has_waiting_subscribers() {
            self.due_at = Some(Instant::now());
        }
    }

    /// Call this with each read that moves the cursor to `through`.
    pub(crate) fn observe(&mut self, entries: &[Arc<FeedEntry>], through: FeedPosition) {
        let Some((_, page)) = &mut self.page else { return };
        entries.iter().take_while(|entry| entry.position <= through).for_each(|entry| page.observe(entry));

        if page.is_due(through) {
            self.due_at = Some(Instant::now());
        }
    }

    /// The offset may pass the gap only if this returns `Some`.
    pub(crate) async fn request_after_gap(&mut self, gap: FeedRange) -> Option<()> {
        self.page = None;

        let has_sessions = self.inboxes.inspect(|state, _| state.counts().sessions > 0)?;
        if !has_sessions || !self.inboxes.replication.groups().can_write_format(formats::REPEATED_WILLS) {
            return Some(());
        }

        let wants_statuses = self.inboxes.wants_any([EventKind::Connected, EventKind::Disconnected])?;
        let wants_alerts = self.inboxes.wants_any([EventKind::AlertRaised, EventKind::AlertCleared])?;
        let mut kinds = vec![ResyncKind::Wills];
        kinds.extend(wants_statuses.then_some(ResyncKind::Statuses));
        kinds.extend(wants_alerts.then_some(ResyncKind::Alerts));

        self.inboxes.propose(InboxMaintenance::FeedGap(gap, kinds)).await?;
        self.due_at = Some(Instant::now());
        Some(())
    }

    /// Repeats one page. All entries up to the cursor must be in the group's log.
    pub(crate) async fn repeat_if_due(&mut self, cursor: FeedPosition) {
        if self.due_at.is_none_or(|due| due > Instant::now()) {
            return;
        }

        let delay = if self.repeat_page(cursor).await.is_some() { Duration::ZERO } else { ROOM_CHECK_INTERVAL };
        self.due_at = self.has_waiting_subscribers().then(|| Instant::now() + delay);
    }

    fn has_waiting_subscribers(&self) -> bool {
        self.inboxes.inspect(|state, _| state.has_missed(self.partition)) != Some(false)
    }

    async fn repeat_page(&mut self, cursor: FeedPosition) -> Option<()> {
        if self.page.is_none() {
            let step = self.inboxes.inspect(|state, _| state.next_repetition(self.partition))??;
            let selection = ClientSelection::After(step.after.clone());
            let page = self.inboxes.replication.queries().resync_page(self.partition, step.kind, selection).await;
            self.page = Some((step, page.ok()?));
        }

        let (step, page) = self.page.take_if(|(_, page)| page.is_due(cursor))?;
        let entries = page.found.clients.iter().filter_map(|(_, entry)| entry.as_deref());
        let entries = Vec::from_iter(entries.filter(|entry| is_repeated(entry, step.missed)));

        let has_shares = step.subscribers.iter().any(|one| matches!(one, FeedSubscriber::Share(_)));
        let messages = self.inboxes.messages_for(self.partition, &entries, has_shares).await?;
        let messages = messages.into_iter().filter_map(|(entry, publish)| marked(entry, publish?)).collect();
        let next = page.found.clients.last().filter(|_| !page.found.is_complete).map(|(id, _)| id.clone());

        let repetition = Repetition { step, next, notice: self.inboxes.gap_notice(None)?, messages };
        self.inboxes.propose(InboxMaintenance::Repeat(Box::new(repetition))).await.map(drop)
    }
}

/// A status has no position of its own, so each one is repeated. A will at QoS 0 never enters an inbox.
fn is_repeated(entry: &FeedEntry, missed: FeedRange) -> bool {
    entry.transition.will().is_none_or(|will| will.message.qos > QoS::AtMostOnce && missed.contains(entry.position))
}

fn marked(entry: &FeedEntry, publish: Publish) -> Option<Publish> {
    if entry.transition.will().is_none() {
        return Some(Publish { message: Arc::new(repeated_event(&publish.message, None)?), ..publish });
    }

    let message = Arc::new(repeated_will(Arc::unwrap_or_clone(publish.message)));
    Some(Publish { message, publisher: Some((entry.client_id.clone(), entry.epoch)), ..publish })
}
