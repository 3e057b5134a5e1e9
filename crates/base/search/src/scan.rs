//! One step of a search: it reads a bounded number of records, and copies only the best matches.

use crate::{
    rank::{Rank, RankRef, Window},
    row::{SearchRow, take_page},
};
use serde::{Deserialize, Serialize};

/// The number of records that one step reads. It holds the state's lock for about a millisecond.
const RECORDS_MAX: usize = 4_000;
/// This much text counts as a further record.
const BYTES_PER_RECORD: usize = 128;

/// The result of one or more scans.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Matches<R> {
    pub(crate) rows: Vec<(Rank, R)>,
    /// Includes the matches outside of the window.
    pub(crate) total: u64,
}

impl<R> Matches<R> {
    /// Iterates over the rows in no particular order.
    pub fn rows(&self) -> impl Iterator<Item = &R> {
        self.rows.iter().map(|(_, row)| row)
    }
}

/// Collects references (`C`) to matching records.
pub struct Scan<'a, C> {
    window: &'a Window,
    candidates: Vec<(RankRef<'a>, C)>,
    total: u64,
    work: usize,
}

impl<'a, C> Scan<'a, C> {
    #[must_use]
    pub fn new(window: &'a Window) -> Self {
        Scan { window, candidates: Vec::new(), total: 0, work: 0 }
    }

    /// Counts a record that was read, whether it matches or not.
    pub fn count_read(&mut self, text_bytes: usize) {
        self.work += 1 + text_bytes / BYTES_PER_RECORD;
    }

    /// Returns true if the step must end.
    #[must_use]
    pub fn is_exhausted(&self) -> bool {
        self.work >= RECORDS_MAX
    }

    /// Adds a matching record with the parts of its [`Rank`].
    pub fn add_match(&mut self, rank: (u64, &'a str, &'a str), candidate: C) {
        self.total += 1;
        let rank = RankRef::new(rank);
        if self.window.contains(rank.parts()) {
            self.candidates.push((rank, candidate));
        }
    }

    pub fn finish<R: SearchRow>(self, to_row: impl Fn(C) -> R) -> Matches<R> {
        let Scan { window, mut candidates, total, .. } = self;
        let max = window.rows_max();
        if candidates.len() > max {
            candidates.select_nth_unstable_by(max, |one, other| window.compare(one.0.parts(), other.0.parts()));
            candidates.truncate(max);
        }

        candidates.sort_unstable_by(|one, other| window.compare(one.0.parts(), other.0.parts()));
        let sorted = candidates.into_iter().map(|(rank, candidate)| (rank.into_rank(), to_row(candidate)));
        Matches { rows: take_page(sorted, window.limit).0, total }
    }
}
