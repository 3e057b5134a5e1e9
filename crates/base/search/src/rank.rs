//! The position of a row in a sorted result, and the range of positions that one page covers.

use serde::{Deserialize, Serialize};
use std::{borrow::Cow, cmp::Ordering};
use xxhash_rust::xxh3::xxh3_64;

/// The rest of a longer text is replaced by a hash, so that a rank fits into a URL.
const TEXT_BYTES_MAX: usize = 512;

/// Sorts by a number and then by two texts. No two rows of a result may have the same rank.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct Rank(u64, String, String);

/// A [`Rank`] that borrows from its record.
pub(crate) struct RankRef<'a>(u64, Cow<'a, str>, Cow<'a, str>);

pub(crate) type Parts<'a> = (u64, &'a str, &'a str);

impl Rank {
    pub(crate) fn parts(&self) -> Parts<'_> {
        (self.0, self.1.as_str(), self.2.as_str())
    }
}

impl<'a> RankRef<'a> {
    pub(crate) fn new((number, first, second): Parts<'a>) -> Self {
        RankRef(number, shortened(first), shortened(second))
    }

    pub(crate) fn parts(&self) -> Parts<'_> {
        (self.0, &*self.1, &*self.2)
    }

    pub(crate) fn into_rank(self) -> Rank {
        Rank(self.0, self.1.into_owned(), self.2.into_owned())
    }
}

fn shortened(text: &str) -> Cow<'_, str> {
    if text.len() <= TEXT_BYTES_MAX {
        return Cow::Borrowed(text);
    }
    Cow::Owned(format!("{}{:016x}", &text[..text.floor_char_boundary(TEXT_BYTES_MAX)], xxh3_64(text.as_bytes())))
}

/// Selects the rows of one page. Rows outside of it are only counted.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Window {
    descending: bool,
    after: Option<Rank>,
    /// Set once enough earlier rows are known, so that scans stop sending rows that cannot be on the page.
    pub(crate) before: Option<Rank>,
    pub(crate) limit: u16,
}

impl Window {
    /// `after` is the [`crate::SearchPage::next`] of the previous page.
    #[must_use]
    pub fn new(descending: bool, after: Option<Rank>, limit: u16) -> Self {
        Window { descending, after, before: None, limit }
    }

    /// One more than the page holds: that row proves that another page follows.
    pub(crate) fn rows_max(&self) -> usize {
        usize::from(self.limit) + 1
    }

    pub(crate) fn compare<'a>(&self, one: Parts<'a>, other: Parts<'a>) -> Ordering {
        if self.descending { other.cmp(&one) } else { one.cmp(&other) }
    }

    pub(crate) fn contains(&self, rank: Parts<'_>) -> bool {
        self.before.as_ref().is_none_or(|before| self.compare(rank, before.parts()).is_lt())
            && self.after.as_ref().is_none_or(|after| self.compare(rank, after.parts()).is_gt())
    }
}
