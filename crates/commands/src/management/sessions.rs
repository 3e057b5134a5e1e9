//! Implements `rollcall sessions`, which lists, shows and deletes MQTT sessions.

use super::{
    Api,
    arguments::{SessionArguments, SessionListArguments, SessionShowArguments, SessionsCommand},
    listing::{cells, items, table},
};
use crate::payload;
use rollcall_client::http::encode_segment;
use rollcall_terminal::{
    failure::Failure,
    output::{self, printable},
};
use serde::Deserialize;
use serde_json::{Value, json};

/// The number of sessions per request.
const PAGE_SIZE: usize = 1000;
const HEADER: [&str; 8] = ["client", "state", "account", "subscriptions", "queued", "bytes", "expires", "dropped"];

#[derive(Deserialize)]
struct Page {
    sessions: Vec<Value>,
    next: Option<String>,
}

pub fn run(command: &SessionsCommand) -> Result<(), Failure> {
    match command {
        SessionsCommand::List(arguments) => list(arguments),
        SessionsCommand::Show(arguments) => show(arguments),
        SessionsCommand::Delete(SessionArguments { id, api }) => {
            Api::new(api)?.delete(&path(id))?;
            let done = json!({ "client_id": id, "session_deleted": true });
            output::print_result(api.json, &done, format_args!("{}: its session is deleted", printable(id)))
        }
    }
}

fn path(id: &str) -> String {
    format!("sessions/{}", encode_segment(id))
}

fn show(
    SessionShowArguments { messages, session: SessionArguments { id, api } }: &SessionShowArguments,
) -> Result<(), Failure> {
    let node = Api::new(api)?;
    let mut session = Value::Object(node.read(&path(id))?);
    if *messages > 0 {
        // A node of an older release lacks this call, and must still show the session.
        match node.read(&format!("{}/messages?limit={messages}", path(id))) {
            Ok(queue) => session["queue"] = queue,
            Err(failure) => {
                output::print_stderr(format_args!("cannot show the queue: {}", failure.messages().join("; ")))
            }
        }
    }
    print(std::slice::from_ref(&session), api.json, &mut Vec::new())?;
    if api.json || items(&session["queue"]["messages"]).is_empty() {
        return Ok(());
    }
    output::print(format_args!("\n{}", queue_table(&session["queue"])))
}

/// Formats the oldest messages of a queue, and how many more it holds.
pub(super) fn queue_table(queue: &Value) -> String {
    let messages = items(&queue["messages"]);
    let row = |message: &Value| [cells(message, &["topic", "qos", "bytes"]), vec![payload::preview(message)]].concat();
    let text = table(&["topic", "qos", "bytes", "payload"], messages, row);
    match queue["total"].as_u64().unwrap_or_default().saturating_sub(messages.len() as u64) {
        0 => text,
        more => format!("{text}and {more} more\n"),
    }
}

/// Prints each page of sessions as it arrives.
fn list(arguments: &SessionListArguments) -> Result<(), Failure> {
    let api = Api::new(&arguments.api)?;
    let (mut left, mut after, mut widths) = (arguments.limit.unwrap_or(usize::MAX), String::new(), Vec::new());
    while left > 0 {
        let page: Page = api.read(&format!("sessions?limit={}{after}", PAGE_SIZE.min(left)))?;
        left = left.saturating_sub(page.sessions.len());
        print(&page.sessions, arguments.api.json, &mut widths)?;
        let Some(next) = page.next else { break };
        after = format!("&after={}", encode_segment(&next));
    }
    Ok(())
}

/// Prints one page. The first page also prints the header and sets the column widths.
fn print(sessions: &[Value], as_json: bool, widths: &mut Vec<usize>) -> Result<(), Failure> {
    if as_json {
        return sessions.iter().try_for_each(output::json);
    }
    let (rows, with_header) = (sessions.iter().map(row).collect::<Vec<_>>(), widths.is_empty());
    output::print(output::table(&HEADER, &rows, widths, with_header))
}

fn row(session: &Value) -> Vec<String> {
    let text = |name: &str| match &session[name] {
        Value::String(text) if text.is_empty() => "-".to_owned(),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    };
    let (state, expires) = match session["expires_in_ms"].as_u64() {
        _ if session["connected"] == true => ("connected", "-".to_owned()),
        Some(ms) => ("away", format!("in {} s", ms.div_ceil(1000))),
        None => ("away", "never".to_owned()),
    };
    let mut row = vec![text("client_id"), state.to_owned()];
    row.extend(["username", "subscriptions", "queued_messages", "queued_bytes"].map(text));
    row.push(expires);
    // Older releases do not count dropped messages.
    row.push(session["dropped_messages"].as_u64().map_or_else(|| "-".to_owned(), |dropped| dropped.to_string()));
    row
}
