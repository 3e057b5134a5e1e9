//! Implements `rollcall refusals`, which lists recently rejected connections.

use super::{Api, arguments::RefusalsArguments, listing::parameters};
use crate::utc::utc;
use rollcall_client::http::encode_segment;
use rollcall_terminal::{
    failure::Failure,
    output::{self, printable},
};
use serde::Deserialize;
use serde_json::Value;

const HEADER: [&str; 7] = ["last", "times", "client", "account", "address", "node", "why"];

#[derive(Deserialize)]
struct Refusals {
    refusals: Vec<Value>,
    unanswered: Vec<String>,
}

/// Prints the rejected connections, newest first.
pub fn list(arguments: &RefusalsArguments) -> Result<(), Failure> {
    let text = encode_segment(arguments.text.as_deref().unwrap_or_default());
    let client = parameters(&[("client_id", &arguments.client_id)]);
    let api = Api::new(&arguments.api)?;
    let found: Refusals = api.read(&format!("refusals?limit={}&text={text}{client}", arguments.limit))?;
    for node in &found.unanswered {
        output::print_stderr(format_args!(
            "{} did not respond: connections that it rejected are not listed",
            printable(node)
        ));
    }
    if arguments.api.json {
        return found.refusals.iter().try_for_each(output::json);
    }
    let rows: Vec<Vec<String>> = found.refusals.iter().map(row).collect();
    output::print(output::table(&HEADER, &rows, &mut Vec::new(), true))
}

fn row(refusal: &Value) -> Vec<String> {
    let text = |name: &str| refusal[name].as_str().unwrap_or("-").to_owned();
    let at = refusal["at"].as_u64().map_or_else(|| "-".to_owned(), utc);
    let times = refusal["times"].to_string();
    vec![at, times, text("client_id"), text("username"), text("address"), text("node"), text("why")]
}
