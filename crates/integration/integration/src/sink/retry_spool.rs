//! Reads and cleans the retry spool, which holds the records of failing keys so that the sink's spool can advance.
//!
//! Its records are in the order of their original sequence numbers. Settled records at its head are trimmed. Those behind
//! a pending record need a compaction, which moves all pending records from the head to the tail. Nothing is deferred or
//! loaded meanwhile, so the order holds again at its end. A new leader finds an unfinished compaction by the one place
//! where the numbers descend.

use super::{
    log::SinkLog,
    machine::{Event, Machine, PAGE_BYTES, Page, READ_TIME_MAX, TICK},
    progress::{DeferredRecord, Removal},
    render::Renderer,
};
use crate::compaction_mark;
use rollcall_inbox::{Deferred, Spool, SpoolChange, SpoolId, SpoolPosition};
use rollcall_types::EncodedRecord;
use std::{
    collections::{BTreeMap, HashSet},
    io,
    sync::Arc,
};
use tokio::time::Instant;

const COMPACTION_STEP_BYTES: usize = 256 << 10;
const INDEX_INTERVAL_BYTES: u64 = 64 << 10;
/// The pause after a compaction is this many times its duration, which limits the extra writes.
const COMPACTION_PAUSE_FACTOR: u32 = 10;

struct Compaction {
    end: SpoolPosition,
    began: Instant,
    /// The keys with a moved record. Their later records stay too, so that a new leader never repeats only an older one.
    kept: HashSet<u64>,
}

impl Compaction {
    fn until(end: SpoolPosition) -> Self {
        Compaction { end, began: Instant::now(), kept: HashSet::new() }
    }
}

pub(super) struct RetrySpool {
    /// The state after this loop's last change.
    pub(super) spool: Spool,
    /// The end of the records that the machine knows, and the sequence number of the last one.
    scanned: SpoolPosition,
    last_sequence: u64,
    /// No stored record has a lower sequence number.
    pub(super) removed_before: u64,
    /// The offsets of some sequence numbers.
    index: BTreeMap<u64, u64>,
    /// At least the number of settled records that no running compaction removes.
    settled: u64,
    /// The machine's count of settled deferred records after the last step of cleaning.
    seen_settled: u64,
    is_trim_due: bool,
    compaction: Option<Compaction>,
    compact_at: Instant,
}

impl RetrySpool {
    pub(super) fn new(spool: Spool) -> Self {
        RetrySpool {
            scanned: spool.head,
            spool,
            last_sequence: 0,
            removed_before: 0,
            index: BTreeMap::new(),
            settled: 0,
            seen_settled: 0,
            is_trim_due: false,
            compaction: None,
            compact_at: Instant::now(),
        }
    }

    /// Returns false if someone else has changed the spool, such as an operator who skipped a record.
    pub(super) fn matches(&self, spool: &Spool) -> bool {
        (spool.number, spool.head, spool.tail) == (self.spool.number, self.spool.head, self.spool.tail)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.spool.pending_records() == 0
    }

    pub(super) fn is_scanned(&self) -> bool {
        self.scanned == self.spool.tail
    }

    pub(super) fn has_settled(&self) -> bool {
        self.settled > 0 && !self.is_empty()
    }

    pub(super) fn is_compacting(&self) -> bool {
        self.compaction.is_some()
    }

    /// Stores the start of a compaction, or withdraws one in which an earlier leader moved nothing.
    pub(super) async fn update_mark(&self, log: &mut impl SinkLog, sink: &Arc<str>) {
        let end = self.compaction.as_ref().map(|compaction| compaction.end.offset);
        if compaction_mark::decode(&log.retry_spool()) != end {
            let spool = SpoolId::Retries(sink.clone());
            let health = compaction_mark::encode(end);
            log.change(SpoolChange::Report { spool, health, published: 0, dropped: 0 }).await;
        }
    }

    /// Tells the machine about the next records that an earlier leader has deferred.
    pub(super) async fn scan(
        &mut self,
        log: &mut impl SinkLog,
        machine: &mut Machine,
        renderer: &Renderer,
    ) -> io::Result<()> {
        let until = Instant::now() + READ_TIME_MAX;
        while !self.is_scanned() && Instant::now() < until {
            let page = log.read(&self.spool, self.scanned.offset, PAGE_BYTES).await?;
            if page.is_empty() {
                break;
            }

            for stored in page {
                let Deferred { sequence, record } = decode(&stored)?;
                if sequence < self.last_sequence {
                    self.index.clear();
                    self.compaction = Some(Compaction::until(self.scanned));
                }

                let record = renderer.render(sequence, &record).ok();
                machine.handle(Event::Inherited { sequence, record: record.as_ref() }, Instant::now());
                self.add_to_index(sequence, &stored);
            }
        }

        if self.is_scanned() {
            machine.handle(Event::ScanFinished, Instant::now());
        }

        Ok(())
    }

    fn add_to_index(&mut self, sequence: u64, stored: &EncodedRecord) {
        if self.index.last_key_value().is_none_or(|(_, offset)| self.scanned.offset >= offset + INDEX_INTERVAL_BYTES) {
            self.index.insert(sequence, self.scanned.offset);
        }
        self.scanned = self.scanned.after(stored);
        self.last_sequence = sequence;
    }

    /// Reads the next records from a sequence number on. The last page ends at `head`, that of the sink's spool.
    /// Returns `None` if records were removed meanwhile.
    pub(super) async fn read(
        &self,
        log: &mut impl SinkLog,
        from: u64,
        head: SpoolPosition,
    ) -> io::Result<Option<Page>> {
        let indexed = self.index.range(..=from).next_back().map_or(0, |(_, offset)| *offset);
        let mut offset = indexed.max(self.spool.head.offset);
        let mut records = Vec::new();
        while records.is_empty() && offset < self.spool.tail.offset {
            let page = log.read(&self.spool, offset, PAGE_BYTES).await?;
            if page.is_empty() {
                return Ok(None);
            }

            for stored in page {
                let Deferred { sequence, record } = decode(&stored)?;
                offset += stored.spool_bytes();
                if sequence >= from {
                    records.push((SpoolPosition { sequence, offset: 0 }, record));
                }
            }
        }

        let last = records.last().filter(|_| offset < self.spool.tail.offset);
        let end = last.map_or(head, |(start, record)| start.after(record));
        Ok(Some(Page { from, records, end }))
    }

    /// Returns the next step of a trim or compaction. The machine forgets the removed records at once, so it must be
    /// rebuilt if the step is not applied.
    pub(super) async fn clean(
        &mut self,
        log: &mut impl SinkLog,
        machine: &mut Machine,
        renderer: &Renderer,
    ) -> io::Result<Option<Removal>> {
        let settled = machine.progress.settled_deferred - self.seen_settled;
        self.seen_settled += settled;
        self.settled += settled;
        self.is_trim_due |= settled > 0;

        if !self.is_trim_due && !self.is_compacting() {
            if !self.is_compaction_due(machine) {
                return Ok(None);
            }
            self.index.clear();
            self.settled = 0;
            self.compaction = Some(Compaction::until(self.spool.tail));
        }

        let bytes_max = if self.is_compacting() { COMPACTION_STEP_BYTES } else { PAGE_BYTES };
        let page = log.read(&self.spool, self.spool.head.offset, bytes_max).await?;
        let decoded = page.iter().map(decode).collect::<io::Result<Vec<_>>>()?;
        if let Some(first) = decoded.first().filter(|_| !self.is_compacting()) {
            self.removed_before = first.sequence;
        }

        let mut removal = Removal::up_to(self.spool.head);
        for (stored, Deferred { sequence, record }) in page.into_iter().zip(decoded) {
            let key = renderer.key_of(sequence, &record);
            let end = removal.to.after(&stored);
            let is_kept = self.compaction.as_ref().is_some_and(|compaction| compaction.kept.contains(&key));
            if machine.progress.is_settled(sequence) || !(is_kept || machine.keys.owner(key, sequence).is_some()) {
                if !machine.progress.remove_deferred(key, sequence, &mut removal) {
                    break;
                }
                self.settled = self.settled.saturating_sub(u64::from(!self.is_compacting()));
            } else if let Some(compaction) = &mut self.compaction {
                if !removal.reserve(&stored) {
                    break;
                }
                compaction.kept.insert(key);
                removal.deferred.push(DeferredRecord { sequence, key, encoded: Arc::new(stored) });
            } else {
                self.is_trim_due = false;
                break;
            }

            removal.to = end;
            if self.compaction.as_ref().is_some_and(|compaction| compaction.end == end) {
                break;
            }
        }

        self.seen_settled = machine.progress.settled_deferred;
        Ok((removal.to != self.spool.head).then_some(removal))
    }

    /// Keys that catch up go first, because a trim may then be enough.
    fn is_compaction_due(&self, machine: &Machine) -> bool {
        (self.settled > 0 || machine.progress.barrier().is_some())
            && (machine.is_closing
                || machine.needs_compaction()
                || (Instant::now() >= self.compact_at && !machine.is_catching_up()))
    }

    /// Notes a change by this loop. Returns false if the resulting state is not the expected one.
    pub(super) fn changed(&mut self, head: SpoolPosition, added: &[DeferredRecord], after: Spool) -> bool {
        for record in added {
            self.add_to_index(record.sequence, &record.encoded);
        }

        self.index.retain(|_, offset| *offset >= head.offset);
        if let Some(compaction) = self.compaction.take_if(|compaction| compaction.end == head) {
            let pause = TICK.max(compaction.began.elapsed() * COMPACTION_PAUSE_FACTOR);
            self.compact_at = Instant::now() + pause;
        }

        self.spool = after;
        self.spool.head == head && self.is_scanned()
    }
}

fn decode(stored: &EncodedRecord) -> io::Result<Deferred> {
    Deferred::decode(stored).ok_or_else(|| io::Error::other("a deferred record is invalid"))
}
