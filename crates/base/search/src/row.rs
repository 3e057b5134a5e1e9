//! The size of a row, and how many rows fit on a page.

use crate::rank::Rank;

/// A page ends with the row that reaches this size. It also bounds what one node sends to another.
pub(crate) const PAGE_TEXT_BYTES_MAX: usize = 1 << 20;

/// A row of a search result.
pub trait SearchRow {
    /// The size of the texts whose length a client chooses.
    fn text_bytes(&self) -> usize;
}

/// Takes the sorted rows of one page and one more, which proves that another page follows. Also returns whether that
/// row exists. A row that is left out cannot be on the page after a merge either, which only adds rows before it.
pub(crate) fn take_page<R: SearchRow>(sorted: impl Iterator<Item = (Rank, R)>, limit: u16) -> (Vec<(Rank, R)>, bool) {
    let mut rows = Vec::new();
    let mut bytes = 0;
    for (rank, row) in sorted {
        let is_full = rows.len() >= usize::from(limit) || bytes >= PAGE_TEXT_BYTES_MAX;
        bytes += row.text_bytes();
        rows.push((rank, row));
        if is_full {
            return (rows, true);
        }
    }

    (rows, false)
}
