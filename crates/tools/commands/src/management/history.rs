//! Implements `rollcall history`, which searches recorded messages and connections.

use super::{
    Api,
    arguments::ManagementArguments,
    duration::parse_duration_ms,
    no_match,
    received::{List, Received},
    table::{optional, table, time},
};
use crate::utc::utc;
use clap::{Args, Subcommand};
use rollcall_api_model::{Connections, Messages, Recipient, Record, RecordedEvent, Trace};
use rollcall_client::http::encode_segment;
use rollcall_terminal::{failure::Failure, output};
use serde::Deserialize;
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

impl RangeArguments {
    /// Returns a query parameter that ends with `&`, or nothing.
    fn parameter(&self) -> String {
        let now_ms = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
        self.last.map(|last| format!("from={}&", now_ms.saturating_sub(last.into()))).unwrap_or_default()
    }

    fn report_shorter_range(&self, records_begin_at: Option<u64>) {
        if let Some(at) = records_begin_at.filter(|_| self.last.is_some()) {
            output::print_stderr(format_args!("note: the history begins at {}, within the requested time", utc(at)));
        }
    }
}

pub fn run(command: &HistoryCommand) -> Result<(), Failure> {
    match command {
        HistoryCommand::Messages(arguments) => messages(arguments),
        HistoryCommand::Message(MessageArguments { id, api }) => {
            let Received::<Record> { json: message, .. } =
                Api::new(api)?.read(&format!("messages/{}", encode_segment(id)))?;
            output::json(if api.json { message.to_string() } else { format!("{message:#}") })
        }
        HistoryCommand::Trace(arguments) => trace(arguments),
        HistoryCommand::Connections(arguments) => connections(arguments),
    }
}

/// Follows the cursors of a list until it has `limit` items. `path` ends with `?` or `&`.
pub(super) fn read_pages<L: List>(
    api: &Api,
    path: &str,
    limit: usize,
    next: fn(&L) -> Option<&str>,
) -> Result<Vec<Received<L>>, Failure> {
    let mut pages = Vec::new();
    let mut left = limit;
    let mut cursor = String::new();
    while left > 0 {
        let page: Received<L> = api.read(&format!("{path}{cursor}limit={}", left.min(PAGE_ITEMS_MAX)))?;
        left = left.saturating_sub(page.body.items().len());

        let following = next(&page.body).map(|next| format!("cursor={}&", encode_segment(next)));
        pages.push(page);
        match following {
            Some(following) => cursor = following,
            None => return Ok(pages),
        }
    }

    output::print_stderr(format_args!("only the oldest {limit} are listed; see --limit"));
    Ok(pages)
}

fn messages(MessagesArguments { topic, client_id, condition, range }: &MessagesArguments) -> Result<(), Failure> {
    let filters = [("topic", topic), ("client_id", client_id), ("where", condition)];
    let query: String = filters
        .iter()
        .filter_map(|(name, value)| Some(format!("{name}={}&", encode_segment(value.as_ref()?))))
        .collect();

    let path = format!("messages?{query}{}", range.parameter());
    let api = Api::new(&range.api)?;
    let pages = read_pages::<Messages>(&api, &path, range.limit, |page| page.next.as_deref())?;
    range.report_shorter_range(pages.first().and_then(|page| page.body.records_begin_at));

    if pages.iter().all(|page| page.body.messages.is_empty()) {
        no_match::report(&filters, || recorded_names(&api));
        output::print_stderr("note: the history records only the topics that its settings select");
    }

    if range.api.json {
        return pages.iter().try_for_each(Received::print_json_lines);
    }

    let row = |Record { at, id, client_id, message, .. }: &Record| {
        let substitute = if message.payload_hidden { crate::payload::HIDDEN } else { "(binary)" };
        let mut payload = message.payload.as_deref().unwrap_or(substitute).to_owned();
        if let Some((end, _)) = payload.char_indices().nth(PREVIEW_CHARS_MAX) {
            payload.replace_range(end.., "…");
        }
        vec![utc(*at), id.clone(), client_id.clone(), message.topic.clone(), message.qos.to_string(), payload]
    };

    let records = pages.iter().flat_map(|page| &page.body.messages);
    output::print(table(&["time", "id", "client", "topic", "qos", "payload"], records, row))
}

/// Returns the topics and the publishers of the oldest records, if those can be read.
fn recorded_names(api: &Api) -> Vec<String> {
    let page = api.read::<Received<Messages>>("messages");
    page.into_iter().flat_map(|page| page.body.messages).flat_map(|one| [one.message.topic, one.client_id]).collect()
}

fn trace(TraceArguments { message, client_id }: &TraceArguments) -> Result<(), Failure> {
    let query = client_id.as_ref().map(|id| format!("?client_id={}", encode_segment(id))).unwrap_or_default();
    let Received::<Trace> { body: trace, json } =
        Api::new(&message.api)?.read(&format!("messages/{}/trace{query}", encode_segment(&message.id)))?;
    if message.api.json {
        return output::json(json);
    }

    let gaps = [(&trace.unanswered, "did not respond"), (&trace.incomplete, "may have forgotten or omitted steps")];
    for (nodes, warning) in gaps {
        nodes.iter().for_each(|node| output::print_stderr(format_args!("{} {warning}", output::printable(node))));
    }

    if trace.omits_waiting_sessions {
        output::print_stderr("note: a session in which the message still waits is listed only with --client-id");
    }

    let row = |Recipient { client_id, result, reason, reason_is_inferred, steps }: &Recipient| {
        let reason =
            reason.as_ref().map(|why| if *reason_is_inferred { format!("{why} (inferred)") } else { why.clone() });
        let (node, at) = steps.last().map(|step| (&step.node, step.at)).unzip();
        vec![client_id.clone(), result.clone(), optional(reason.as_ref()), optional(node), time(at)]
    };

    output::print(table(&["client", "result", "reason", "node", "time"], &trace.recipients, row))
}

fn connections(ConnectionsArguments { client_id, range }: &ConnectionsArguments) -> Result<(), Failure> {
    let path = format!("clients/{}/connections?{}", encode_segment(client_id), range.parameter());
    let pages = read_pages::<Connections>(&Api::new(&range.api)?, &path, range.limit, |page| page.next.as_deref())?;
    range.report_shorter_range(pages.first().and_then(|page| page.body.records_begin_at));

    let events = pages.iter().flat_map(|page| &page.body.events);
    if events.clone().next().is_none() {
        output::print_stderr(format_args!("no connect or disconnect of {client_id:?} is recorded for this time"));
    }

    if range.api.json {
        let mut summary = pages.first().map(|page| page.json.clone()).unwrap_or_default();
        summary[Connections::FIELD] = events.cloned().collect();
        summary.as_object_mut().and_then(|fields| fields.remove("next"));
        return output::json(summary);
    }

    let row = |event: &Value| {
        let RecordedEvent { timestamp, event, node, peername, reason, .. } =
            RecordedEvent::deserialize(event).unwrap_or_default();
        vec![time(timestamp), optional(event), optional(node), optional(peername), optional(reason)]
    };
    output::print(table(&["time", "event", "node", "address", "reason"], events, row))?;

    match pages.first().and_then(|page| page.body.online_share.zip(page.body.covered_ms)) {
        Some((share, covered_ms)) => output::line(format_args!(
            "online {:.1} % of {} s (an estimate if a node failed)",
            100.0 * share,
            covered_ms / 1_000
        )),
        None => Ok(()),
    }
}
