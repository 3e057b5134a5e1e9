//! The records of a stream that the database has written or rejected. Each gets the same outcome when it is sent again.
//!
//! While records wait, their gaps accumulate. Older ones move to pages, which only the batches that need them read.

use rollcall_resources::integration::{RecordOutcome, SinkRecord};
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

/// Limits the size of a stored position. A stored reason is only used after a failure.
const REASONS_MAX: usize = 64;
const OTHER_REASON: &str = "the database rejected the row; retry the dead letter to see why";
/// The sequence numbers of one page. Stored pages depend on it.
const PAGE_SEQUENCES: u64 = 1_024;
/// A position with more gaps and rejections moves them to pages.
const ENTRIES_MAX: usize = 256;

/// The rejections in a range of sequence numbers, and the gaps that start in it. No gap is longer than a page.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(super) struct Page {
    gaps: BTreeMap<u64, u64>,
    rejected: BTreeMap<String, BTreeSet<u64>>,
}

/// Stored as JSON in users' databases, so a new field needs a default.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(super) struct Position {
    /// Every earlier sequence number is written, unless it is in `gaps` or `rejected`.
    pub(super) next: u64,
    /// The latest Unix time of any settled record.
    newest_ms: u64,
    /// The starts and ends of ranges that later records have overtaken, as those in a retry spool may be.
    gaps: BTreeMap<u64, u64>,
    /// By reason. They are kept until the dead letters are stored.
    rejected: BTreeMap<String, BTreeSet<u64>>,
    /// The numbers of the pages that may be stored.
    #[serde(default, skip_serializing_if = "Range::is_empty")]
    pages: Range<u64>,
    /// The pages that are merged into `gaps` and `rejected`, as they are stored.
    #[serde(skip)]
    loaded: BTreeMap<u64, Page>,
    /// The pages to delete.
    #[serde(skip)]
    pub(super) obsolete: Vec<Range<u64>>,
}

impl Position {
    /// Returns the pages that must be loaded before any other use with these records.
    pub(super) fn pages_for(&self, sequences: &[u64]) -> BTreeSet<u64> {
        let own = sequences.iter().map(|sequence| sequence / PAGE_SEQUENCES);
        own.flat_map(|page| [page.saturating_sub(1), page]).filter(|page| self.pages.contains(page)).collect()
    }

    pub(super) fn load(&mut self, number: u64, page: Page) {
        self.gaps.extend(&page.gaps);
        for (reason, sequences) in &page.rejected {
            self.rejected.entry(reason.clone()).or_default().extend(sequences);
        }
        self.loaded.insert(number, page);
    }

    /// Moves entries to the loaded pages and to new ones. Returns the pages that have changed.
    pub(super) fn unload(&mut self) -> BTreeMap<u64, Page> {
        let mut loaded = std::mem::take(&mut self.loaded);
        loaded.retain(|number, _| self.pages.contains(number));

        let entries = self.gaps.len() + self.rejected.values().map(BTreeSet::len).sum::<usize>();
        let first_new = if self.pages.is_empty() { 0 } else { self.pages.end };
        let new = first_new..if entries > ENTRIES_MAX { self.next / PAGE_SEQUENCES } else { 0 };
        let page_of = |sequence: u64| {
            Some(sequence / PAGE_SEQUENCES).filter(|number| new.contains(number) || loaded.contains_key(number))
        };

        let mut pages: BTreeMap<_, _> = loaded.keys().map(|number| (*number, Page::default())).collect();
        self.gaps.retain(|start, end| {
            let Some(number) = page_of(*start).filter(|_| *end - start <= PAGE_SEQUENCES) else { return true };
            pages.entry(number).or_default().gaps.insert(*start, *end);
            false
        });

        for (reason, sequences) in &self.rejected {
            for (number, sequence) in sequences.iter().filter_map(|one| Some((page_of(*one)?, *one))) {
                pages.entry(number).or_default().rejected.entry(reason.clone()).or_default().insert(sequence);
            }
        }

        self.retain_rejected(|sequence| page_of(sequence).is_none());
        for &number in pages.keys().filter(|number| new.contains(number)) {
            self.pages = if self.pages.is_empty() { number } else { self.pages.start }..number + 1;
        }

        pages.retain(|number, page| loaded.get(number) != Some(page));
        pages
    }

    fn retain_pages(&mut self, kept: Range<u64>) {
        let Range { start, end } = self.pages;
        self.pages = kept.start.max(start).min(end)..kept.end.max(start).min(end);
        self.obsolete.extend([start..self.pages.start, self.pages.end..end].into_iter().filter(|one| !one.is_empty()));
    }

    /// Returns the earlier outcome of each record. A new one is unsettled.
    pub(super) fn outcomes(&mut self, batch: &[SinkRecord]) -> Vec<RecordOutcome> {
        // A cluster that starts from a copy of its disks uses sequence numbers again, for newer records.
        let reused =
            batch.iter().filter(|one| self.is_settled(one.sequence) && one.record.id.time().unix_ms() > self.newest_ms);
        if let Some(next) = reused.map(|one| one.sequence).min() {
            self.next = next;
            self.retain_pages(0..next / PAGE_SEQUENCES + 1);
            self.gaps.retain(|start, _| *start < next);
            self.retain_rejected(|sequence| sequence < next);
        }

        batch.iter().map(|record| self.outcome(record.sequence)).collect()
    }

    fn outcome(&self, sequence: u64) -> RecordOutcome {
        if !self.is_settled(sequence) {
            return RecordOutcome::Unsettled;
        }
        let rejected = self.rejected.iter().find(|(_, sequences)| sequences.contains(&sequence));
        rejected.map_or(RecordOutcome::Delivered, |(reason, _)| RecordOutcome::Rejected(reason.clone()))
    }

    fn is_settled(&self, sequence: u64) -> bool {
        sequence < self.next && self.gap_around(sequence).is_none()
    }

    fn gap_around(&self, sequence: u64) -> Option<(u64, u64)> {
        self.gaps.range(..=sequence).next_back().map(|(start, end)| (*start, *end)).filter(|(_, end)| sequence < *end)
    }

    /// Does nothing if the record is settled already.
    pub(super) fn settle(&mut self, record: &SinkRecord, rejection: Option<&str>) {
        let sequence = record.sequence;
        if self.is_settled(sequence) {
            return;
        }

        self.mark_settled(sequence);
        self.newest_ms = self.newest_ms.max(record.record.id.time().unix_ms());

        if let Some(reason) = rejection {
            // The database must accept this text in any encoding.
            let reason = reason.replace(|one| !matches!(one, ' '..='~'), "?");
            let fits = self.rejected.len() < REASONS_MAX || self.rejected.contains_key(&reason);
            self.rejected.entry(if fits { reason } else { OTHER_REASON.to_owned() }).or_default().insert(sequence);
        }
    }

    fn mark_settled(&mut self, sequence: u64) {
        let (start, end) = self.gap_around(sequence).unwrap_or((self.next, sequence));
        self.gaps.remove(&start);
        self.gaps.extend([(start, sequence), (sequence + 1, end)].into_iter().filter(|(start, end)| start < end));
        self.next = self.next.max(sequence + 1);
    }

    /// Drops the entries of discarded records, which would accumulate as long as an older record waits.
    pub(super) fn forget(&mut self, discarded: &BTreeSet<u64>) {
        self.retain_rejected(|sequence| !discarded.contains(&sequence));
        for &sequence in discarded {
            if !self.is_settled(sequence) {
                self.mark_settled(sequence);
            }
        }
    }

    /// Returns the position after a batch. It forgets the details of the records that have left the spool.
    pub(super) fn after(&self, batch: &[SinkRecord], outcomes: &[RecordOutcome], removed_before: u64) -> Self {
        let mut position = self.clone();
        position.retain_rejected(|sequence| sequence >= removed_before);

        for (record, outcome) in batch.iter().zip(outcomes).filter(|(_, outcome)| outcome.is_settled()) {
            position.settle(record, if let RecordOutcome::Rejected(reason) = outcome { Some(reason) } else { None });
        }

        position.gaps.retain(|_, end| *end > removed_before);
        position.retain_pages((removed_before / PAGE_SEQUENCES).saturating_sub(1)..u64::MAX);
        position
    }

    fn retain_rejected(&mut self, keep: impl Fn(u64) -> bool) {
        self.rejected.retain(|_, sequences| {
            sequences.retain(|sequence| keep(*sequence));
            !sequences.is_empty()
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_form_is_stable() {
        let stored = r#"{"next":4,"newest_ms":9,"gaps":{"1":2},"rejected":{"why":[2]}}"#;
        let position: Position = serde_json::from_str(stored).unwrap();
        let written = RecordOutcome::Delivered;

        let new = RecordOutcome::Unsettled;
        let expected = [written.clone(), new.clone(), RecordOutcome::Rejected("why".into()), written, new];
        assert_eq!([0, 1, 2, 3, 4].map(|sequence| position.outcome(sequence)), expected);
        assert_eq!(serde_json::to_string(&position).unwrap(), stored);
        assert_eq!(position.after(&[], &[], 1), position);
        assert_eq!(position.after(&[], &[], 3), Position { next: 4, newest_ms: 9, ..Position::default() });
    }
}
