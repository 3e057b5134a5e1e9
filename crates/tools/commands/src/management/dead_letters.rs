//! Lists, retries and deletes the dead letters of a sink or source.

use super::{
    Api, Method,
    arguments::ManagementArguments,
    history,
    received::{List, Received},
    table::{optional, table},
};
use crate::utc::utc;
use rollcall_api_model::{self as model, ClearedDeadLetters, DeadLetter, RetryWarning, SourceDeadLetter};
use rollcall_client::http::encode_segment;
use rollcall_terminal::{
    failure::Failure,
    output::{self, printable},
};
use serde_json::json;
use std::collections::BTreeMap;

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
        self.clear("queued again", "/retry", |api, path| api.send(Method::Post, path, &[], ""))
    }

    pub(super) fn delete(&self) -> Result<(), Failure> {
        self.clear("deleted", "", Api::delete)
    }

    /// Repeats the request until it has handled as many dead letters as there were at first. Retried ones may fail again.
    fn clear(
        &self,
        result: &str,
        suffix: &str,
        request: impl Fn(&Api, &str) -> Result<Vec<u8>, Failure>,
    ) -> Result<(), Failure> {
        let api = Api::new(self.api)?;
        let path = self.path() + suffix;
        let mut count = 0;

        let mut wanted = None;
        let mut query = String::new();
        let mut warnings = BTreeMap::<String, u64>::new();
        loop {
            let body = request(&api, &format!("{path}{query}"))?;
            let cleared: ClearedDeadLetters =
                serde_json::from_slice(&body).map_err(|error| Failure::new(error.to_string()))?;
            count += cleared.count;

            for warning in cleared.warnings {
                *warnings.entry(warning.message).or_default() += warning.count;
            }

            if count >= *wanted.get_or_insert(count + cleared.remaining) || cleared.count == 0 || cleared.remaining == 0
            {
                break;
            }

            query = cleared.next.map(|next| format!("?cursor={}", encode_segment(&next))).unwrap_or_default();
        }

        let mut lines = vec![format!("{count} dead letters of {} are {result}", printable(self.name))];
        lines.extend(warnings.iter().map(|(message, count)| format!("warning: {count} {}", printable(message))));

        let mut summary = json!({"name": self.name, "count": count});
        if !warnings.is_empty() {
            summary["warnings"] =
                warnings.into_iter().map(|(message, count)| json!(RetryWarning { count, message })).collect();
        }

        output::print_result(self.api.json, &summary, lines.join("\n"))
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
    let partition = optional(record.partition);
    let offset = optional(record.offset);
    vec![utc(*failed_at), record.message.topic.clone(), record.key.clone(), partition, offset, reason.clone()]
}
