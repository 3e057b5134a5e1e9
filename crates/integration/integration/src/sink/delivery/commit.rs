//! Stores the progress: removes records from the sink's spool and from its retry spool.

use super::Delivery;
use crate::{
    metrics,
    sink::{
        log::SinkLog,
        machine::{Event, Page, RetrySpoolState, TICK},
        progress::Removal,
    },
};
use rollcall_inbox::{Advance, Spool, SpoolChange, SpoolId};
use rollcall_resources::integration::DeadLetter;
use std::{io, time::Duration};
use tokio::time::Instant;

const DEAD_LETTER_LOG_INTERVAL: Duration = Duration::from_secs(10);
/// Larger than a proposal, because the page also has settled records.
const DEFER_READ_BYTES: usize = 2 << 20;

impl<L: SinkLog> Delivery<L> {
    /// Does one step for each spool. Returns when the next one is due.
    pub(super) async fn store_progress(&mut self) -> io::Result<Option<Instant>> {
        let has_maintained = self.maintain_retry_spool().await?;
        if self.machine.is_stale {
            return Ok(None);
        }

        if self.machine.has_waiting_keys() && Instant::now() >= self.count_at {
            self.store_delivered().await;
        }

        let removal = self.next_removal().await;
        let now = Instant::now();
        let due = self.machine.removal_due(&removal, now);
        if due.is_some_and(|due| due <= now) {
            self.commit(removal).await;
        }

        Ok(if has_maintained { Some(now) } else { due })
    }

    async fn next_removal(&mut self) -> Removal {
        self.handle(Event::RetrySpool(if self.retry_spool.is_compacting() || !self.retry_spool.is_scanned() {
            RetrySpoolState::Locked
        } else if self.log.can_defer() {
            RetrySpoolState::Open
        } else {
            RetrySpoolState::Unsupported
        }));

        let mut removal = self.machine.removal();
        let now = Instant::now();
        if self.machine.wants_to_defer(&removal, now) {
            let stored = self.log.reread(&self.spool, removal.to.offset, DEFER_READ_BYTES).await;
            // An empty page only postpones the deferral, so the other keys continue.
            let stored = stored.inspect_err(|error| tracing::warn!(sink = &*self.name, %error, "cannot defer records"));
            let page = Page::new(removal.to, stored.unwrap_or_default());
            self.machine.defer(&mut removal, page, &self.renderer(), now);
        }

        removal
    }

    /// Does one step of scanning or cleaning the retry spool. Returns false if none is due.
    async fn maintain_retry_spool(&mut self) -> io::Result<bool> {
        if self.retry_spool.is_empty() {
            self.machine.retained.deferred_topics.clear();
            self.journal.clear(&mut self.log).await;
            return Ok(false);
        }

        let renderer = self.renderer();
        if !self.retry_spool.is_scanned() {
            self.retry_spool.scan(&mut self.log, &mut self.machine, &renderer).await?;
            return Ok(true);
        }

        self.checkpoints.update(&mut self.log, &self.retry_spool.spool, &self.machine.progress).await;
        let removal = self.retry_spool.clean(&mut self.log, &mut self.machine, &renderer).await?;
        self.retry_spool.update_mark(&mut self.log, &self.name).await;
        let Some(removal) = removal else { return Ok(false) };

        let before = self.retry_spool.spool.clone();
        self.propose(SpoolId::Retries(self.name.clone()), &before, &removal).await;
        if self.retry_spool.changed(removal.to, &removal.deferred, self.log.retry_spool()) {
            self.count(&before, &removal);
        } else {
            self.machine.is_stale = true;
        }

        Ok(true)
    }

    /// Counts the delivered records that cannot be removed yet, because a waiting record precedes them.
    async fn store_delivered(&mut self) {
        if !self.log.can_defer() {
            return;
        }

        let before = self.log.sink_spools();

        // Only a removal empties the backlog, because a resync may have to delay that.
        let stored = self.machine.progress.delivered_count().min(before.stored().saturating_sub(1));
        let total = before.delivered_and_removed() + stored;
        if total > before.delivered()
            && before.main.head == self.spool.head
            && self.retry_spool.matches(&before.retries)
        {
            self.log.change(SpoolChange::Delivered { sink: self.name.clone(), number: self.spool.number, total }).await;
            self.count_delivered_since(before.delivered());
            // The first count creates the retry spool, which is no reason to rebuild the machine.
            self.retry_spool.spool.number = self.log.retry_spool().number;
        }

        self.count_at = Instant::now() + TICK;
    }

    fn count_delivered_since(&self, before: u64) {
        metrics::count_settled(&self.name, self.log.sink_spools().delivered().saturating_sub(before), 0, 0);
    }

    async fn commit(&mut self, removal: Removal) {
        let before = self.spool.clone();
        self.propose(SpoolId::Sink(self.name.clone()), &before, &removal).await;

        if !self.observe() || self.spool.head.sequence < removal.to.sequence {
            return;
        }

        let head = self.retry_spool.spool.head;
        if removal.deferred.is_empty() || self.retry_spool.changed(head, &removal.deferred, self.log.retry_spool()) {
            self.handle(Event::Removed(&removal));
            self.count(&before, &removal);
        } else {
            self.machine.is_stale = true;
        }
    }

    /// Removes the settled records, and leaves those behind a busy key for the next loop to skip. Only a republish sink
    /// closes; the others are cancelled. The caller sets the timeout.
    pub(super) async fn close(&mut self) {
        self.machine.is_closing = true;
        while self.is_current() {
            let removal = self.next_removal().await;
            if removal.to != self.spool.head {
                self.commit(removal).await;
            } else if self.machine.progress.settled_deferred > 0
                && self.maintain_retry_spool().await.is_ok_and(|has_run| has_run || self.retry_spool.has_settled())
            {
                tokio::task::yield_now().await;
            } else {
                break;
            }
        }

        // Before its first rebuild, this loop has not taken the records that the previous one left.
        if let Some(delivered) = Some(self.machine.delivered_ahead()).filter(|delivered| !delivered.is_empty()) {
            self.log.swap_delivered_ahead(self.renderer().stream, delivered);
        }

        if self.is_current() {
            self.store_delivered().await;
        }
    }

    pub(super) async fn propose(&mut self, id: SpoolId, spool: &Spool, removal: &Removal) {
        let overtakers = self.machine.retained.take_overtakers(self.spool.head.sequence, self.retry_spool.is_scanned());
        self.journal.store(&mut self.log, overtakers).await;

        let delivered = self.log.sink_spools().delivered();
        let uses_retry_spool = matches!(id, SpoolId::Retries(_)) || !removal.deferred.is_empty();
        let advance =
            Advance { spool: id, number: spool.number, from: spool.head, to: removal.to, moved: removal.dead.clone() };

        if uses_retry_spool {
            let deferred = removal.deferred.iter().map(|record| record.encoded.clone()).collect();
            self.log.change(SpoolChange::Defer { advance, expired: removal.expired(), deferred }).await;
        } else if removal.expired() == 0 {
            self.log.change(SpoolChange::Advance(advance)).await;
        } else {
            self.log.change(SpoolChange::AdvanceExpired(advance, removal.expired())).await;
        }

        self.count_delivered_since(delivered);
    }

    /// Counts the discarded records of a removal, and logs its dead letters.
    fn count(&mut self, before: &Spool, removal: &Removal) {
        self.sender.connectors.main.note_discarded(&removal.discarded);
        let now = Instant::now();
        let dead = removal.dead.len() as u64;
        let expired = removal.expired();
        metrics::count_settled(&self.name, 0, dead, expired);

        if let Some(letter) =
            removal.dead.first().filter(|_| now >= self.log_at).and_then(|letter| DeadLetter::decode(letter))
        {
            let sink = &*self.name;
            let (_, group) = self.log.origin();
            let reason = letter.reason;
            tracing::warn!(
                sink,
                group = group.0,
                total = before.moved + dead,
                ?reason,
                "moved records to the dead letters"
            );

            self.log_at = now + DEAD_LETTER_LOG_INTERVAL;
        }
    }
}
