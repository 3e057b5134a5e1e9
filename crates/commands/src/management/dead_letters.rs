//! Lists, retries and deletes the dead letters of a sink or source.

use super::{Api, Method, arguments::ManagementArguments, history};
use rollcall_client::http::encode_segment;
use rollcall_terminal::{
    failure::Failure,
    output::{self, printable},
};
use serde::Deserialize;
use serde_json::{Value, json};

#[derive(Deserialize)]
struct Cleared {
    count: u64,
    remaining: u64,
}

pub(super) struct DeadLetters<'a> {
    /// `sinks` or `sources`.
    pub(super) kind: &'static str,
    pub(super) name: &'a str,
    pub(super) api: &'a ManagementArguments,
}

impl DeadLetters<'_> {
    fn path(&self) -> String {
        format!("{}/{}/dead-letters", self.kind, encode_segment(self.name))
    }

    /// Each column is a heading and a field of the record.
    pub(super) fn list(&self, limit: usize, columns: &[(&str, &str)]) -> Result<(), Failure> {
        let (letters, _) =
            history::read_pages(&Api::new(self.api)?, &format!("{}?", self.path()), "dead_letters", limit)?;
        if self.api.json {
            return letters.iter().try_for_each(output::json);
        }
        let row = |letter: &Value| -> Vec<String> {
            let fields = columns.iter().map(|(_, field)| &letter["record"][*field]).chain([&letter["reason"]]);
            [history::time(&letter["failed_at"])].into_iter().chain(fields.map(history::cell)).collect()
        };
        let rows: Vec<_> = letters.iter().map(row).collect();
        let headings = columns.iter().map(|(heading, _)| *heading);
        let header: Vec<&str> = ["failed"].into_iter().chain(headings).chain(["reason"]).collect();
        output::print(output::table(&header, &rows, &mut Vec::new(), true))
    }

    pub(super) fn retry(&self) -> Result<(), Failure> {
        self.clear("queued again", |api, path| api.send(Method::Post, &format!("{path}/retry"), &[], ""))
    }

    pub(super) fn delete(&self) -> Result<(), Failure> {
        self.clear("deleted", Api::delete)
    }

    /// Repeats the request until it has handled as many dead letters as there were at first. Retried ones may fail again.
    fn clear(&self, result: &str, request: impl Fn(&Api, &str) -> Result<Vec<u8>, Failure>) -> Result<(), Failure> {
        let (api, path) = (Api::new(self.api)?, self.path());
        let (mut count, mut wanted) = (0, None);
        loop {
            let cleared: Cleared =
                serde_json::from_slice(&request(&api, &path)?).map_err(|error| Failure::new(error.to_string()))?;
            count += cleared.count;
            if count >= *wanted.get_or_insert(count + cleared.remaining) || cleared.count == 0 {
                let sentence = format!("{count} dead letters of {} are {result}", printable(self.name));
                return output::print_result(self.api.json, &json!({"name": self.name, "count": count}), sentence);
            }
        }
    }
}
