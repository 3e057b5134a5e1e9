//! Lists, retries and deletes the dead letters of a sink or source.

use super::{
    Api, Method,
    arguments::ManagementArguments,
    history,
    received::{List, Received},
    table::{optional, table},
};
use crate::utc::utc;
use rollcall_api_model::{self as model, ClearedDeadLetters, DeadLetter, SourceDeadLetter};
use rollcall_client::http::encode_segment;
use rollcall_terminal::{
    failure::Failure,
    output::{self, printable},
};
use serde_json::json;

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

    pub(super) fn list_of_sink(&self, limit: usize) -> Result<(), Failure> {
        let header = ["failed", "id", "client", "topic", "reason"];
        self.list::<model::DeadLetters>(limit, |page| page.next.as_deref(), &header, sink_row)
    }

    pub(super) fn list_of_source(&self, limit: usize) -> Result<(), Failure> {
        let header = ["failed", "topic", "key", "partition", "offset", "reason"];
        self.list::<model::SourceDeadLetters>(limit, |page| page.next.as_deref(), &header, source_row)
    }

    fn list<L: List>(
        &self,
        limit: usize,
        next: fn(&L) -> Option<&str>,
        header: &[&str],
        row: fn(&L::Item) -> Vec<String>,
    ) -> Result<(), Failure> {
        let pages = history::read_pages(&Api::new(self.api)?, &format!("{}?", self.path()), limit, next)?;
        if self.api.json {
            return pages.iter().try_for_each(Received::print_json_lines);
        }
        output::print(table(header, pages.iter().flat_map(|page| page.body.items()), row))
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
            let cleared: ClearedDeadLetters =
                serde_json::from_slice(&request(&api, &path)?).map_err(|error| Failure::new(error.to_string()))?;
            count += cleared.count;
            if count >= *wanted.get_or_insert(count + cleared.remaining) || cleared.count == 0 {
                let sentence = format!("{count} dead letters of {} are {result}", printable(self.name));
                return output::print_result(self.api.json, &json!({"name": self.name, "count": count}), sentence);
            }
        }
    }
}

fn sink_row(letter: &DeadLetter) -> Vec<String> {
    let record = letter.record.as_ref();
    vec![
        utc(letter.failed_at),
        optional(record.map(|record| &record.id)),
        optional(record.map(|record| &record.client_id)),
        optional(record.map(|record| &record.message.topic)),
        letter.reason.clone(),
    ]
}

fn source_row(SourceDeadLetter { failed_at, reason, record, .. }: &SourceDeadLetter) -> Vec<String> {
    let (partition, offset) = (optional(record.partition), optional(record.offset));
    vec![utc(*failed_at), record.message.topic.clone(), record.key.clone(), partition, offset, reason.clone()]
}
