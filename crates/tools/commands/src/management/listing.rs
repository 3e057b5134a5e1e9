//! Prints a paged list of the management API as each page arrives, so that a long list needs little memory.

use super::{
    Api,
    arguments::ManagementArguments,
    no_match,
    received::{List, Received},
    search_options::{Criteria, ResultOptions},
};
use rollcall_client::http::encode_segment;
use rollcall_terminal::{
    failure::Failure,
    output::{self, printable},
};
use std::time::Duration;

/// The number of items per request.
const PAGE_SIZE: usize = 1000;
/// Longer than the time that a node allows a search.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(35);

pub(super) struct Listing<'a, L: List> {
    pub(super) path: &'a str,
    /// Returns the cursor of the next page.
    pub(super) next: fn(L) -> Option<String>,
    /// The query parameter that takes the cursor.
    pub(super) cursor_parameter: &'static str,
    /// Returns the nodes whose items are missing from a page.
    pub(super) unanswered: fn(&L) -> &[String],
    pub(super) header: &'static [&'static str],
    pub(super) row: fn(&L::Item) -> Vec<String>,
}

impl<L: List> Listing<'_, L> {
    pub(super) fn print(
        &self,
        arguments: &ManagementArguments,
        filters: &[(&str, &Option<String>)],
        limit: Option<usize>,
    ) -> Result<(), Failure> {
        self.print_and_inspect(arguments, filters, limit, |_| ())
    }

    /// Like `print`, and passes each page to `inspect`.
    pub(super) fn print_and_inspect(
        &self,
        arguments: &ManagementArguments,
        filters: &[(&str, &Option<String>)],
        limit: Option<usize>,
        mut inspect: impl FnMut(&L),
    ) -> Result<(), Failure> {
        // A given cursor selects only the first page.
        let (start, filters): (Vec<_>, Vec<_>) =
            filters.iter().copied().partition(|(name, _)| *name == self.cursor_parameter);
        let api = self.connect(arguments)?;
        let query = parameters(&filters);
        let mut left = limit.unwrap_or(usize::MAX);

        let mut cursor = parameters(&start);
        let mut widths = Vec::new();
        let mut unanswered = Vec::new();
        let mut is_empty = true;
        while left > 0 {
            let page: Received<L> = api.read(&format!("{}?limit={}{query}{cursor}", self.path, PAGE_SIZE.min(left)))?;
            for node in (self.unanswered)(&page.body) {
                if !unanswered.contains(node) {
                    output::print_stderr(format_args!("{} did not respond: the list is incomplete", printable(node)));
                    unanswered.push(node.clone());
                }
            }

            inspect(&page.body);
            let found = page.body.items();
            left = left.saturating_sub(found.len());
            is_empty &= found.is_empty();

            if arguments.json {
                page.print_json_lines()?;
            } else {
                let rows = found.iter().map(self.row).collect::<Vec<_>>();
                let with_header = widths.is_empty();
                output::print(output::table(self.header, &rows, &mut widths, with_header))?;
            }

            match (self.next)(page.body) {
                None => break,
                Some(_) if left == 0 => output::print_stderr("more may follow; see --limit"),
                Some(next) => cursor = format!("&{}={}", self.cursor_parameter, encode_segment(&next)),
            }
        }

        if is_empty && limit != Some(0) {
            no_match::report(&filters, || self.first_cells(&api));
        }

        Ok(())
    }

    /// Returns the values on the first page of the unfiltered list, if that can be read.
    fn first_cells(&self, api: &Api) -> Vec<String> {
        let page = api.read::<Received<L>>(&format!("{}?limit={PAGE_SIZE}", self.path));
        page.iter().flat_map(|page| page.body.items()).flat_map(self.row).collect()
    }

    /// Prints the matches of a search, or their number.
    pub(super) fn print_search(
        &self,
        arguments: &ManagementArguments,
        mut criteria: Criteria,
        result: &ResultOptions,
        limit: Option<usize>,
    ) -> Result<(), Failure> {
        criteria.push(("order", result.desc.then(|| "desc".to_owned())));
        let filters: Vec<(&str, &Option<String>)> = criteria.iter().map(|(name, value)| (*name, value)).collect();
        if !result.count {
            return self.print(arguments, &filters, limit);
        }

        let page: Received<L> =
            self.connect(arguments)?.read(&format!("{}?limit=1{}", self.path, parameters(&filters)))?;
        if let Some(node) = (self.unanswered)(&page.body).first() {
            return Err(Failure::new(format!("cannot count: {} did not respond; retry later", printable(node))));
        }

        let total = &page.json["total"];
        output::print_result(arguments.json, &serde_json::json!({ "total": total }), total)
    }

    fn connect(&self, arguments: &ManagementArguments) -> Result<Api, Failure> {
        if !self.path.starts_with("search/") {
            return Api::new(arguments);
        }
        Api::with_timeout(arguments, SEARCH_TIMEOUT)
    }
}

/// Encodes the parameters that have a value, each with a leading `&`.
pub(super) fn parameters(values: &[(&str, &Option<String>)]) -> String {
    values.iter().filter_map(|(name, value)| Some(format!("&{name}={}", encode_segment(value.as_ref()?)))).collect()
}
