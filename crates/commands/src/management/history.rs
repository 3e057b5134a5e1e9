//! Implements `rollcall history`, which searches recorded messages and connections.

use super::{Api, arguments::ManagementArguments};
use crate::utc::utc;
use clap::{Args, Subcommand};
use rollcall_client::http::encode_segment;
use rollcall_terminal::{failure::Failure, output};
use serde_json::Value;
use std::time::{SystemTime, UNIX_EPOCH};

const PAGE_ITEMS_MAX: usize = 1_000;
/// The maximum number of characters of a payload that a table shows.
const PREVIEW_CHARS_MAX: usize = 80;

#[derive(Subcommand, Debug)]
pub enum HistoryCommand {
    /// List recorded messages, oldest first.
    Messages(MessagesArguments),
    /// Print one recorded message as JSON.
    Message(MessageArguments),
    /// Show who received a recorded message, or why one client did not.
    Trace(TraceArguments),
    /// List a client's connects and disconnects, and its share of time online.
    Connections(ConnectionsArguments),
}

#[derive(Args, Debug)]
pub(crate) struct RangeArguments {
    /// Only this recent past, such as `90s`, `15m`, `6h` or `2d`.
    #[arg(long, value_name = "DURATION", value_parser = parse_duration_ms)]
    last: Option<u64>,
    /// Maximum number of entries to list.
    #[arg(long, value_name = "N", default_value_t = 100)]
    limit: usize,
    #[command(flatten)]
    api: ManagementArguments,
}

#[derive(Args, Debug)]
pub struct MessagesArguments {
    /// Only topics that match this filter.
    #[arg(long, value_name = "FILTER")]
    topic: Option<String>,
    /// Only messages from this publisher.
    #[arg(long, value_name = "ID")]
    client_id: Option<String>,
    /// Only messages that pass this condition.
    #[arg(long = "where", value_name = "CONDITION")]
    condition: Option<String>,
    #[command(flatten)]
    range: RangeArguments,
}

#[derive(Args, Debug)]
pub struct MessageArguments {
    /// The message id.
    #[arg(value_name = "ID", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    id: String,
    #[command(flatten)]
    api: ManagementArguments,
}

#[derive(Args, Debug)]
pub struct TraceArguments {
    #[command(flatten)]
    message: MessageArguments,
    /// Only this recipient, with the reason if the message was not sent to it.
    #[arg(long, value_name = "ID")]
    client_id: Option<String>,
}

#[derive(Args, Debug)]
pub struct ConnectionsArguments {
    /// The client id.
    #[arg(value_name = "ID", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    client_id: String,
    #[command(flatten)]
    range: RangeArguments,
}

pub(super) fn parse_duration_ms(text: &str) -> Result<u64, &'static str> {
    let in_unit =
        |(unit, seconds): (char, u64)| text.strip_suffix(unit)?.parse::<u64>().ok()?.checked_mul(seconds * 1_000);
    [('s', 1), ('m', 60), ('h', 3_600), ('d', 86_400)]
        .into_iter()
        .find_map(in_unit)
        .ok_or("expected a number and s, m, h or d")
}

impl RangeArguments {
    /// Returns a query parameter that ends with `&`, or nothing.
    fn parameter(&self) -> String {
        let now_ms = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
        self.last.map(|last| format!("from={}&", now_ms.saturating_sub(last.into()))).unwrap_or_default()
    }
}

pub fn run(command: &HistoryCommand) -> Result<(), Failure> {
    match command {
        HistoryCommand::Messages(arguments) => messages(arguments),
        HistoryCommand::Message(MessageArguments { id, api }) => {
            let message: Value = Api::new(api)?.read(&format!("messages/{}", encode_segment(id)))?;
            output::json(if api.json { message.to_string() } else { format!("{message:#}") })
        }
        HistoryCommand::Trace(arguments) => trace(arguments),
        HistoryCommand::Connections(arguments) => connections(arguments),
    }
}

/// Follows the cursors of a list until it has `limit` items. Also returns the first page's other fields. `path` ends with
/// `?` or `&`.
pub(super) fn read_pages(api: &Api, path: &str, list: &str, limit: usize) -> Result<(Vec<Value>, Value), Failure> {
    let (mut items, mut first, mut cursor) = (Vec::new(), None, String::new());
    while items.len() < limit {
        let mut page: Value =
            api.read(&format!("{path}{cursor}limit={}", (limit - items.len()).min(PAGE_ITEMS_MAX)))?;
        items.append(page[list].as_array_mut().unwrap_or(&mut Vec::new()));
        let next = page["next"].as_str().map(|next| format!("cursor={}&", encode_segment(next)));
        first.get_or_insert(page);
        match next {
            Some(next) => cursor = next,
            None => return Ok((items, first.unwrap_or_default())),
        }
    }
    output::print_stderr(format_args!("only the oldest {limit} are listed; see --limit"));
    Ok((items, first.unwrap_or_default()))
}

pub(super) fn cell(value: &Value) -> String {
    match value {
        Value::Null => "-".to_owned(),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}

pub(super) fn time(unix_ms: &Value) -> String {
    unix_ms.as_u64().map_or_else(|| "-".to_owned(), utc)
}

fn messages(MessagesArguments { topic, client_id, condition, range }: &MessagesArguments) -> Result<(), Failure> {
    let filters = [("topic", topic), ("client_id", client_id), ("where", condition)];
    let query: String = filters
        .iter()
        .filter_map(|(name, value)| Some(format!("{name}={}&", encode_segment(value.as_ref()?))))
        .collect();
    let (messages, _) =
        read_pages(&Api::new(&range.api)?, &format!("messages?{query}{}", range.parameter()), "messages", range.limit)?;
    if range.api.json {
        return messages.iter().try_for_each(output::json);
    }
    let row = |message: &Value| {
        let mut payload = message["payload"].as_str().unwrap_or("(binary)").to_owned();
        if let Some((end, _)) = payload.char_indices().nth(PREVIEW_CHARS_MAX) {
            payload.replace_range(end.., "…");
        }
        let fields = ["id", "client_id", "topic", "qos"].map(|field| cell(&message[field]));
        [time(&message["at"])].into_iter().chain(fields).chain([payload]).collect()
    };
    let rows: Vec<_> = messages.iter().map(row).collect();
    output::print(output::table(&["time", "id", "client", "topic", "qos", "payload"], &rows, &mut Vec::new(), true))
}

fn trace(TraceArguments { message, client_id }: &TraceArguments) -> Result<(), Failure> {
    let query = client_id.as_ref().map(|id| format!("?client_id={}", encode_segment(id))).unwrap_or_default();
    let trace: Value =
        Api::new(&message.api)?.read(&format!("messages/{}/trace{query}", encode_segment(&message.id)))?;
    if message.api.json {
        return output::json(trace);
    }
    let list = |field: &str| trace[field].as_array().into_iter().flatten();
    for (field, warning) in [("unanswered", "did not respond"), ("incomplete", "may have forgotten or omitted steps")] {
        list(field).for_each(|node| output::print_stderr(format_args!("{} {warning}", output::printable(&cell(node)))));
    }
    let row = |recipient: &Value| {
        let last = recipient["steps"].as_array().and_then(|steps| steps.last()).unwrap_or(&Value::Null);
        let fields = ["client_id", "result", "reason"].map(|field| cell(&recipient[field]));
        fields.into_iter().chain([cell(&last["node"]), time(&last["at"])]).collect()
    };
    let rows: Vec<_> = list("recipients").map(row).collect();
    output::print(output::table(&["client", "result", "reason", "node", "time"], &rows, &mut Vec::new(), true))
}

fn connections(ConnectionsArguments { client_id, range }: &ConnectionsArguments) -> Result<(), Failure> {
    let path = format!("clients/{}/connections?{}", encode_segment(client_id), range.parameter());
    let (events, mut summary) = read_pages(&Api::new(&range.api)?, &path, "events", range.limit)?;
    if range.api.json {
        summary["events"] = events.into();
        summary.as_object_mut().and_then(|fields| fields.remove("next"));
        return output::json(summary);
    }
    let row = |event: &Value| {
        let fields = ["event", "node", "peername", "reason"].map(|field| cell(&event[field]));
        [time(&event["timestamp"])].into_iter().chain(fields).collect()
    };
    let rows: Vec<_> = events.iter().map(row).collect();
    output::print(output::table(&["time", "event", "node", "address", "reason"], &rows, &mut Vec::new(), true))?;
    match summary["online_share"].as_f64().zip(summary["covered_ms"].as_u64()) {
        Some((share, covered_ms)) => {
            output::line(format_args!("online {:.1} % of {} s", 100.0 * share, covered_ms / 1_000))
        }
        None => Ok(()),
    }
}
