//! Implements `rollcall rejections`, which lists recently rejected connections.

use super::{Api, arguments::RefusalsArguments, listing::parameters, received::Received, table::optional};
use crate::utc::utc;
use rollcall_api_model::{Refusal, Refusals};
use rollcall_client::http::encode_segment;
use rollcall_terminal::{
    failure::Failure,
    output::{self, printable},
};

const HEADER: [&str; 7] = ["last", "times", "client", "account", "address", "node", "why"];

/// Prints the rejected connections, newest first.
pub fn list(arguments: &RefusalsArguments) -> Result<(), Failure> {
    let text = encode_segment(arguments.text.as_deref().unwrap_or_default());
    let client = parameters(&[("client_id", &arguments.client_id)]);
    let api = Api::new(&arguments.api)?;
    let found: Received<Refusals> = api.read(&format!("refusals?limit={}&text={text}{client}", arguments.limit))?;
    for node in &found.body.unanswered {
        output::print_stderr(format_args!(
            "{} did not respond: connections that it rejected are not listed",
            printable(node)
        ));
    }

    if found.body.cursor.is_some() {
        output::print_stderr(format_args!("older rejections are not listed: raise --limit, or search for a text"));
    }

    if arguments.api.json {
        return found.print_json_lines();
    }

    let rows: Vec<Vec<String>> = found.body.refusals.iter().map(row).collect();
    output::print(output::table(&HEADER, &rows, &mut Vec::new(), true))
}

fn row(Refusal { at, times, client_id, username, address, node, why, .. }: &Refusal) -> Vec<String> {
    let client = optional(client_id.as_ref());
    let user = optional(username.as_ref());
    vec![utc(*at), times.to_string(), client, user, address.clone(), node.clone(), why.clone()]
}
