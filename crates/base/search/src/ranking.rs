//! Merges the results of scans into one page.

use crate::{
    rank::{Rank, Window},
    row::{SearchRow, take_page},
    scan::Matches,
};

/// One page of a sorted result.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SearchPage<R> {
    pub rows: Vec<R>,
    /// The number of matches on all pages.
    pub total: u64,
    /// The rank after which the next page starts; `None` on the last page.
    pub next: Option<Rank>,
}

/// The best rows of the scans so far.
pub struct Ranking<R> {
    window: Window,
    best: Matches<R>,
}

impl<R: SearchRow> Ranking<R> {
    #[must_use]
    pub fn new(window: Window) -> Self {
        Ranking { window, best: Matches { rows: Vec::new(), total: 0 } }
    }

    /// Returns the window for the next scan.
    #[must_use]
    pub fn window(&self) -> &Window {
        &self.window
    }

    pub fn merge(&mut self, found: Matches<R>) {
        let Ranking { window, best } = self;
        best.total += found.total;

        if found.rows.is_empty() {
            return;
        }

        best.rows.extend(found.rows);
        best.rows.sort_by(|one, other| {
            window.compare(one.0.parts(), other.0.parts()).then_with(|| other.1.text_bytes().cmp(&one.1.text_bytes()))
        });

        // A client that moves during the search may be found on two nodes. The larger row stays, so that a full page
        // remains full.
        best.rows.dedup_by(|one, other| one.0 == other.0);

        let (rows, has_more) = take_page(std::mem::take(&mut best.rows).into_iter(), window.limit);
        best.rows = rows;
        if has_more {
            window.before = best.rows.last().map(|(rank, _)| rank.clone());
        }
    }

    /// Returns the result in the form that another ranking can merge.
    #[must_use]
    pub fn into_matches(self) -> Matches<R> {
        self.best
    }

    #[must_use]
    pub fn into_page(self) -> SearchPage<R> {
        let Matches { rows, total } = self.best;
        let (mut rows, has_more) = take_page(rows.into_iter(), self.window.limit);
        if has_more {
            rows.pop();
        }
        let next = rows.last().filter(|_| has_more).map(|(rank, _)| rank.clone());
        SearchPage { rows: rows.into_iter().map(|(_, row)| row).collect(), total, next }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{row::PAGE_TEXT_BYTES_MAX, scan::Scan};

    type Row = (u64, String);

    /// The number stands for the row's size in KiB.
    impl SearchRow for Row {
        fn text_bytes(&self) -> usize {
            usize::try_from(self.0).unwrap() * 1024
        }
    }

    fn is_bounded(found: &Matches<Row>) -> bool {
        found.rows.iter().rev().skip(2).map(|(_, row)| row.text_bytes()).sum::<usize>() < PAGE_TEXT_BYTES_MAX
    }

    fn all_pages(records: &[Row], descending: bool, limit: u16) -> Vec<Row> {
        let mut all = Vec::new();
        let mut after = None;
        loop {
            let mut ranking = Ranking::new(Window::new(descending, after, limit));
            for step in records.chunks(17) {
                let mut scan = Scan::new(ranking.window());
                for row in step {
                    scan.add_match((row.0, row.1.as_str(), ""), row);
                }

                let found = scan.finish(Row::clone);
                assert!(found.rows().count() <= usize::from(limit) + 1);
                assert!(is_bounded(&found));

                ranking.merge(found);
                assert!(is_bounded(&ranking.best));
            }

            let page = ranking.into_page();
            assert_eq!(page.total, records.len() as u64);
            assert!(!page.rows.is_empty());

            all.extend(page.rows);
            let Some(next) = page.next else { return all };
            assert!(next.parts().1.len() < 1000);

            after = Some(next);
        }
    }

    #[test]
    fn the_pages_hold_every_row_once_in_either_order() {
        let records: Vec<Row> = (0..100).map(|number| (number * 37 % 7, format!("c{number}"))).collect();
        let mut sorted = records.clone();
        sorted.sort();
        for limit in [1, 7, 50, 100, 101] {
            assert_eq!(all_pages(&records, false, limit), sorted);
            assert!(all_pages(&records, true, limit).iter().eq(sorted.iter().rev()));
        }
    }

    #[test]
    fn large_rows_shorten_the_pages_and_none_is_skipped() {
        let records: Vec<Row> = (0..100).map(|number| (number * 37 % 13 * 100, format!("c{number}"))).collect();
        let mut sorted = records.clone();
        sorted.sort();
        assert_eq!(all_pages(&records, false, 1000), sorted);
        assert!(all_pages(&records, true, 1000).iter().eq(sorted.iter().rev()));
    }

    #[test]
    fn long_texts_with_a_common_start_stay_distinct_and_have_short_ranks() {
        let records: Vec<Row> = (0..5).map(|number| (0, format!("{}{number}", "€".repeat(2000)))).collect();
        let mut found = all_pages(&records, false, 2);
        found.sort();
        assert_eq!(found, records);
    }
}
