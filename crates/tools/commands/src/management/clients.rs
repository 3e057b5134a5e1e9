//! `rollcall clients` and `rollcall kick`.

use super::{
    Api,
    arguments::{ClientsArguments, ClientsCommand, KickArguments},
    client_details,
    listing::Listing,
    search_options::ClientSearchOptions,
    table::{optional, protocol, time},
};
use rollcall_api_model::{Client, ClientPage, FoundClients};
use rollcall_client::http::encode_segment;
use rollcall_terminal::{
    failure::Failure,
    output::{self, printable},
};
use serde_json::json;

const HEADER: [&str; 6] = ["client", "state", "node", "account", "protocol", "since"];
const CLIENTS: Listing<ClientPage> = Listing {
    path: "clients",
    next: |page| page.cursor,
    cursor_parameter: "cursor",
    unanswered: |_| &[],
    header: &HEADER,
    row: |listed| row(&listed.client),
};

const FOUND: Listing<FoundClients> = Listing {
    path: "search/clients",
    next: |page| page.next,
    cursor_parameter: "after",
    unanswered: |_| &[],
    header: &["client", "state", "node", "account", "protocol", "since", "address"],
    row: |found| row(&found.client).into_iter().chain([optional(found.address.as_ref())]).collect(),
};

pub fn run(command: &ClientsCommand) -> Result<(), Failure> {
    match command {
        ClientsCommand::List(arguments) if *arguments.options == ClientSearchOptions::default() => list(arguments),
        ClientsCommand::List(arguments) => search(arguments),
        ClientsCommand::Show(client) => client_details::show(client),
    }
}

fn search(arguments: &ClientsArguments) -> Result<(), Failure> {
    let mut criteria = arguments.options.criteria();
    criteria.extend([
        ("prefix", arguments.prefix.clone()),
        ("node", arguments.node.clone()),
        ("username", arguments.username.clone()),
        ("online", arguments.online.map(|online| online.to_string())),
    ]);

    let limit = arguments.limit.and_then(|limit| usize::try_from(limit).ok());
    FOUND.print_search(&arguments.api, criteria, &arguments.options.result, limit)
}

fn list(ClientsArguments { prefix, node, username, online, limit, api, .. }: &ClientsArguments) -> Result<(), Failure> {
    let online = online.map(|online| online.to_string());
    let filters = [("prefix", prefix), ("node", node), ("username", username), ("online", &online)];

    CLIENTS.print(api, &filters, limit.and_then(|limit| usize::try_from(limit).ok()))
}

fn row(client: &Client) -> Vec<String> {
    let state = if client.online { "online" } else { "offline" };
    vec![
        client.client_id.clone(),
        state.to_owned(),
        optional(client.node.as_ref()),
        optional(client.username.as_ref()),
        optional(client.protocol_version.map(protocol)),
        time(client.since),
    ]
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
