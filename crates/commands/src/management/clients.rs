//! `rollcall clients` and `rollcall kick`.

use super::{
    Api,
    arguments::{ClientsArguments, ClientsCommand, KickArguments},
    client_details,
};
use crate::utc::utc;
use rollcall_client::http::encode_segment;
use rollcall_terminal::{
    failure::Failure,
    output::{self, printable},
};
use serde::Deserialize;
use serde_json::{Value, json};

/// The number of clients per request.
const PAGE_SIZE: u64 = 1000;
const HEADER: [&str; 6] = ["client", "state", "node", "account", "protocol", "since"];

#[derive(Deserialize)]
struct Page {
    clients: Vec<Value>,
    cursor: Option<String>,
}

pub fn run(arguments: &ClientsArguments) -> Result<(), Failure> {
    match &arguments.command {
        Some(ClientsCommand::Show(client)) => client_details::show(client),
        None => list(arguments),
    }
}

/// Prints each page of clients as it arrives.
fn list(arguments: &ClientsArguments) -> Result<(), Failure> {
    let api = Api::new(&arguments.api)?;
    let mut filters = String::new();
    let texts = [("prefix", &arguments.prefix), ("node", &arguments.node), ("username", &arguments.username)];
    for (name, value) in texts {
        if let Some(value) = value {
            filters.push_str(&format!("&{name}={}", encode_segment(value)));
        }
    }
    if let Some(online) = arguments.online {
        filters.push_str(&format!("&online={online}"));
    }
    let mut left = arguments.limit.unwrap_or(u64::MAX);
    let (mut cursor, mut widths, mut with_header) = (String::new(), Vec::new(), true);
    while left > 0 {
        let page: Page = api.read(&format!("clients?limit={}{filters}{cursor}", PAGE_SIZE.min(left)))?;
        left -= u64::try_from(page.clients.len()).unwrap_or(u64::MAX).min(left);
        if arguments.api.json {
            for client in &page.clients {
                output::json(client)?;
            }
        } else {
            let rows: Vec<Vec<String>> = page.clients.iter().map(row).collect();
            output::print(output::table(&HEADER, &rows, &mut widths, with_header))?;
            with_header = false;
        }
        match page.cursor {
            Some(next) => cursor = format!("&cursor={}", encode_segment(&next)),
            None => break,
        }
    }
    Ok(())
}

fn row(client: &Value) -> Vec<String> {
    let text = |name: &str| match &client[name] {
        Value::String(text) => text.clone(),
        Value::Null => "-".to_owned(),
        other => other.to_string(),
    };
    let protocol = protocol(&client["protocol_version"]);
    let state = if client["online"] == true { "online" } else { "offline" };
    let since = client["since"].as_u64().map_or_else(|| "-".to_owned(), utc);
    vec![text("client_id"), state.to_owned(), text("node"), text("username"), protocol, since]
}

/// Returns the MQTT version for the protocol level of a CONNECT.
pub(super) fn protocol(level: &Value) -> String {
    match level.as_u64() {
        Some(3) => "3.1".to_owned(),
        Some(4) => "3.1.1".to_owned(),
        Some(level) => level.to_string(),
        None => "-".to_owned(),
    }
}

/// Disconnects a client and optionally deletes its session.
pub fn kick(arguments: &KickArguments) -> Result<(), Failure> {
    let and_session = if arguments.delete_session { "?delete_session=true" } else { "" };
    Api::new(&arguments.api)?.delete(&format!("clients/{}{and_session}", encode_segment(&arguments.id)))?;
    let what = if arguments.delete_session { "disconnected and session deleted" } else { "disconnected" };
    output::print_result(
        arguments.api.json,
        &json!({ "client_id": arguments.id, "kicked": true, "session_deleted": arguments.delete_session }),
        format_args!("{}: {what}", printable(&arguments.id)),
    )
}
