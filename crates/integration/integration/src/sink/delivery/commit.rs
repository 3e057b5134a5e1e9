//! Stores the progress: removes records from the sink's spool and from its retry spool.

use super::{DEFER_INTERVAL, Delivery};
use crate::{
    metrics,
    sink::{
        log::SinkLog,
        window::{Defer, Removal},
    },
};
use rollcall_inbox::{Advance, Spool, SpoolChange, SpoolId};
use rollcall_resources::integration::DeadLetter;
use std::{io, time::Duration};
use tokio::time::Instant;

const COMMIT_INTERVAL: Duration = Duration::from_millis(100);
const COUNT_INTERVAL: Duration = Duration::from_millis(500);
const DEAD_LETTER_LOG_INTERVAL: Duration = Duration::from_secs(10);
/// How long a failing record stays at the head before it is deferred. Most failures pass sooner.
const DEFER_DELAY: Duration = Duration::from_secs(30);
/// Records are deferred at once when the read-ahead of one group takes this fraction of the sink's space.
const SPOOL_SHARE_DIVISOR: u64 = 32;

impl<L: SinkLog> Delivery<L> {
    /// Does one step of scanning or cleaning the retry spool. Returns false if none is due.
    pub(super) async fn maintain_retry_spool(&mut self, spool: &Spool) -> io::Result<bool> {
        if self.retry_spool.is_empty() {
            self.window.clear_deferred_topics();
            self.journal.clear(&mut self.log).await;
            return Ok(false);
        }
        let renderer = self.renderer(spool);
        if !self.retry_spool.is_scanned() {
            self.retry_spool.scan(&mut self.log, &mut self.window, &renderer).await?;
            return Ok(true);
        }
        self.checkpoints.update(&mut self.log, &self.retry_spool.spool, &self.window).await;
        let removal = self.retry_spool.clean(&mut self.log, &mut self.window, &renderer).await?;
        self.retry_spool.update_mark(&mut self.log).await;
        let Some(removal) = removal else { return Ok(false) };
        let before = self.retry_spool.spool.clone();
        self.propose(SpoolId::Retries(self.name.clone()), &before, &removal).await;
        if self.retry_spool.changed(removal.to, &removal.deferred, self.log.retry_spool()) {
            self.count(&before, &removal);
        } else {
            self.number = None;
        }
        Ok(true)
    }

    /// Counts the delivered records that cannot be removed yet, because a waiting record precedes them.
    pub(super) async fn store_delivered(&mut self, spool: &Spool) {
        if !self.has_waiting_keys() || Instant::now() < self.count_at || !self.log.can_defer() {
            return;
        }
        let before = self.log.sink_spools();
        // Only a removal empties the backlog, because a resync may have to delay that.
        let stored = self.window.delivered_and_stored().min(before.stored().saturating_sub(1));
        let total = before.delivered_and_removed() + stored;
        if total > before.delivered() && before.main.head == spool.head && self.retry_spool.matches(&before.retries) {
            self.log.change(SpoolChange::Delivered { sink: self.name.clone(), number: spool.number, total }).await;
            self.count_delivered_since(before.delivered());
            // The first count creates the retry spool, which is no reason to rebuild the window.
            self.retry_spool.spool.number = self.log.retry_spool().number;
        }
        self.count_at = Instant::now() + COUNT_INTERVAL;
    }

    fn count_delivered_since(&self, before: u64) {
        metrics::count_settled(&self.name, self.log.sink_spools().delivered().saturating_sub(before), 0, 0);
    }

    pub(super) fn next_removal(&mut self, spool: &Spool) -> Removal {
        let (now, read_ahead) = (Instant::now(), self.window.read_position().offset - spool.head.offset);
        if self.window.has_discarded() || !self.window.lanes.is_empty() {
            self.defer_at = self.defer_at.min(now + DEFER_INTERVAL);
        }
        let defer = if !self.has_waiting_keys() {
            self.defer_at = now + DEFER_DELAY;
            Defer::Nothing
        } else if self.retry_spool.is_compacting() || !self.retry_spool.is_scanned() || !self.log.can_defer() {
            Defer::Nothing
        } else if self.window.is_half_full() {
            Defer::FailingKeys
        } else if now >= self.defer_at || read_ahead >= self.settings.spool_bytes_max / SPOOL_SHARE_DIVISOR {
            Defer::Overtaken
        } else {
            Defer::Nothing
        };
        self.window.removal(defer)
    }

    pub(super) async fn commit(&mut self, spool: &Spool, removal: Removal) {
        self.propose(SpoolId::Sink(self.name.clone()), spool, &removal).await;
        let (after, now) = (self.log.observe(), Instant::now());
        self.commit_at = now + COMMIT_INTERVAL;
        if after.head.sequence < removal.to.sequence {
            return;
        }
        if !removal.deferred.is_empty() {
            let head = self.retry_spool.spool.head;
            if !self.retry_spool.changed(head, &removal.deferred, self.log.retry_spool()) {
                self.number = None;
                return;
            }
            self.window.advance(removal.to);
            // A batch for a congested receiver is less urgent than reading on.
            self.has_deferred = self.window.lanes.is_empty() || !self.window.is_half_full();
            self.defer_at = if removal.is_full { now } else { now + DEFER_INTERVAL };
        }
        self.count(spool, &removal);
    }

    /// Removes all settled records, also behind waiting ones, so that the next task does not send them again. The caller
    /// sets the timeout.
    pub(super) async fn commit_settled(&mut self) {
        loop {
            let spool = self.log.observe();
            let is_current = self.number == Some(spool.number) && self.retry_spool.matches(&self.log.retry_spool());
            if !is_current || !self.retry_spool.is_scanned() || self.window.follow(&spool) {
                return;
            }
            let may_defer = self.log.can_defer() && !self.retry_spool.is_compacting();
            let removal = self.window.removal(if may_defer { Defer::AllOvertaken } else { Defer::Nothing });
            if removal.to != spool.head {
                self.commit(&spool, removal).await;
                continue;
            }
            self.retry_spool.is_closing = true;
            let Ok(has_maintained) = self.maintain_retry_spool(&spool).await else { return };
            if !has_maintained && !self.retry_spool.has_settled() {
                // Otherwise the next task would repeat an older record of a key, but not the newer one.
                if self.window.delivered_and_stored() == 0 {
                    self.log.swap_delivered_ahead(self.renderer(&spool).stream, self.window.delivered_ahead());
                }
                return;
            }
            tokio::task::yield_now().await;
        }
    }

    async fn propose(&mut self, id: SpoolId, spool: &Spool, removal: &Removal) {
        let overtakers = self.window.take_overtakers(removal, self.retry_spool.is_scanned());
        self.journal.store(&mut self.log, overtakers).await;
        let delivered = self.log.sink_spools().delivered();
        let uses_retry_spool = matches!(id, SpoolId::Retries(_)) || !removal.deferred.is_empty();
        let advance =
            Advance { spool: id, number: spool.number, from: spool.head, to: removal.to, moved: removal.dead.clone() };
        if uses_retry_spool {
            let deferred = removal.deferred.iter().map(|(_, record)| record.clone()).collect();
            self.log.defer(advance, removal.expired, deferred).await;
        } else if removal.expired == 0 {
            self.log.advance(advance).await;
        } else {
            self.log.advance_expired(advance, removal.expired).await;
        }
        self.count_delivered_since(delivered);
    }

    /// Counts the discarded records of a removal, and logs its dead letters.
    fn count(&mut self, before: &Spool, removal: &Removal) {
        self.sender.note_discarded(&removal.discarded);
        let (now, dead, expired) = (Instant::now(), removal.dead.len() as u64, removal.expired);
        metrics::count_settled(&self.name, 0, dead, expired);
        if let Some(letter) =
            removal.dead.first().filter(|_| now >= self.log_at).and_then(|letter| DeadLetter::decode(letter))
        {
            let (sink, (_, group), reason) = (&*self.name, self.log.origin(), letter.reason);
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
