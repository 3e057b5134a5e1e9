//! Pages of a ranking that changes from one request to the next. The cursor is the number of rows to skip.

use rollcall_http_gateway::{error_response::Problem, request::parameters::Parameters};

/// Each page reads all rows before it again.
const SKIPPED_MAX: u16 = 60_000;

#[derive(Clone, Copy)]
pub(crate) struct CountedPage {
    skipped: u16,
    limit: u16,
}

impl CountedPage {
    pub(crate) fn new(parameters: &Parameters<'_>, limit: u16) -> Result<Self, Problem> {
        let skipped = parameters.get("cursor").map_or(Some(0), |cursor| cursor.parse().ok());
        let skipped = skipped.filter(|skipped| *skipped <= SKIPPED_MAX).ok_or(Problem::BAD_CURSOR)?;

        Ok(CountedPage { skipped, limit })
    }

    /// Returns how many rows to read. One more than the page holds shows that another page follows.
    pub(crate) fn rows_to_read(self) -> u16 {
        self.skipped + self.limit + 1
    }

    /// Returns the rows of the page, and the cursor of the next one.
    pub(crate) fn cut<T>(self, rows: Vec<T>) -> (impl Iterator<Item = T>, Option<String>) {
        let end = self.skipped + self.limit;
        let cursor = (rows.len() > usize::from(end)).then(|| end.to_string());

        (rows.into_iter().skip(self.skipped.into()).take(self.limit.into()), cursor)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_page_with_a_successor_has_a_cursor() {
        let page = |skipped| {
            let page = CountedPage { skipped, limit: 2 };
            let (rows, cursor) = page.cut((0..4).take(page.rows_to_read().into()).collect());
            (Vec::from_iter(rows), cursor)
        };

        assert_eq!(page(0), (vec![0, 1], Some("2".to_owned())));
        assert_eq!(page(2), (vec![2, 3], None));
    }
}
