//! Implements `rollcall sessions`, which lists, shows and deletes MQTT sessions.

use super::{
    Api,
    arguments::{ManagementArguments, SessionArguments, SessionListArguments, SessionShowArguments, SessionsCommand},
    listing::Listing,
    received::Received,
    search_options::SessionSearchOptions,
    session_removal,
    table::{cells, table},
};
use crate::payload;
use rollcall_api_model::{FoundSessions, Queue, QueuedMessage, Session, Sessions};
use rollcall_client::http::encode_segment;
use rollcall_terminal::{
    failure::Failure,
    output::{self, printable},
};
use serde_json::json;

const HEADER: [&str; 8] = ["client", "state", "account", "subscriptions", "queued", "bytes", "expires", "dropped"];
const SESSIONS: Listing<Sessions> = Listing {
    path: "sessions",
    next: |page| page.next,
    cursor_parameter: "after",
    unanswered: |_| &[],
    header: &HEADER,
    row,
};
const FOUND: Listing<FoundSessions> = Listing {
    path: "search/sessions",
    next: |page| page.next,
    cursor_parameter: "after",
    unanswered: |_| &[],
    header: &HEADER,
    row,
};

pub fn run(command: &SessionsCommand) -> Result<(), Failure> {
    match command {
        SessionsCommand::List(SessionListArguments { options, limit, api }) => {
            if **options == SessionSearchOptions::default() {
                SESSIONS.print(api, &[], *limit)
            } else {
                FOUND.print_search(api, options.criteria(), &options.result, *limit)
            }
        }
        SessionsCommand::Show(arguments) => show(arguments),
        SessionsCommand::Remove(arguments) => match &arguments.id {
            Some(id) => remove(id, &arguments.api),
            None => session_removal::run(&arguments.bulk, &arguments.api),
        },
    }
}

fn remove(id: &str, api: &ManagementArguments) -> Result<(), Failure> {
    if let Err(failure) = Api::new(api)?.delete(&path(id)) {
        let is_missing = failure.messages().iter().any(|message| message.starts_with("404"));
        if is_missing && id.contains(['*', '?']) {
            let hint = "an ID is not a pattern; use --client-id to remove the matching offline sessions".to_owned();
            return Err(Failure::from_messages([failure.messages(), &[hint]].concat()));
        }

        return Err(failure);
    }

    let done = json!({ "client_id": id, "session_deleted": true });
    output::print_result(api.json, &done, format_args!("{}: its session is deleted", printable(id)))
}

fn path(id: &str) -> String {
    format!("sessions/{}", encode_segment(id))
}

fn show(
    SessionShowArguments { messages, session: SessionArguments { id, api } }: &SessionShowArguments,
) -> Result<(), Failure> {
    let node = Api::new(api)?;
    let mut session: Received<Session> = node.read(&path(id))?;
    let mut queue = Queue::default();
    if *messages > 0 {
        // The session is still shown if its queue cannot be read.
        match node.read::<Received<Queue>>(&format!("{}/messages?limit={messages}", path(id))) {
            Ok(received) => {
                session.json["queue"] = received.json;
                queue = received.body;
            }
            Err(failure) => {
                output::print_stderr(format_args!("cannot show the queue: {}", failure.messages().join("; ")))
            }
        }
    }

    if api.json {
        return output::json(session.json);
    }

    output::print(table(&HEADER, [&session.body], row))?;
    if queue.messages.is_empty() {
        return Ok(());
    }

    output::print(format_args!("\n{}", queue_table(&queue)))
}

/// Formats the oldest messages of a queue, and how many more it holds.
pub(super) fn queue_table(queue: &Queue) -> String {
    let messages = &queue.messages;
    let row = |QueuedMessage { message, bytes }: &QueuedMessage| {
        vec![message.topic.clone(), message.qos.to_string(), bytes.to_string(), payload::preview(message)]
    };
    let text = table(&["topic", "qos", "bytes", "payload"], messages, row);
    match u64::from(queue.total).saturating_sub(messages.len() as u64) {
        0 => text,
        more => format!("{text}and {more} more\n"),
    }
}

fn row(session: &Session) -> Vec<String> {
    let (state, expires) = match session.expires_in_ms {
        _ if session.connected => ("connected", "-".to_owned()),
        Some(ms) => ("away", format!("in {} s", ms.div_ceil(1000))),
        None => ("away", "never".to_owned()),
    };
    let Session { client_id, username, subscriptions, queued_messages, queued_bytes, dropped_messages, .. } = session;

    cells(&[client_id, &state, username, subscriptions, queued_messages, queued_bytes, &expires, dropped_messages])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_until_a_session_expires_is_rounded_up() {
        let session = json!({
            "client_id": "a", "username": "", "connected": false, "subscriptions": 1, "queued_messages": 2,
            "queued_bytes": 3, "dropped_messages": 4, "expiry_s": 9, "expires_in_ms": 1001,
        });
        assert_eq!(row(&serde_json::from_value(session).unwrap()), ["a", "away", "-", "1", "2", "3", "in 2 s", "4"]);
    }
}
