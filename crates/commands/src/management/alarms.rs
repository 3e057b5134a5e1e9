//! Implements `rollcall alarms`, which lists the active alarms of all nodes.

use super::{Api, arguments::ListArguments};
use crate::utc::utc;
use rollcall_terminal::{
    failure::Failure,
    output::{self, printable},
};
use serde::Deserialize;
use serde_json::Value;

const HEADER: [&str; 6] = ["since", "severity", "node", "alarm", "subject", "message"];

#[derive(Deserialize)]
struct Alarms {
    alarms: Vec<Value>,
    unanswered: Vec<String>,
}

pub fn list(arguments: &ListArguments) -> Result<(), Failure> {
    let Alarms { alarms, unanswered } = Api::new(&arguments.api)?.read("alarms")?;
    for node in &unanswered {
        output::print_stderr(format_args!("{} did not respond: its alarms are not listed", printable(node)));
    }
    if arguments.api.json {
        return output::json_list("alarms", &alarms, arguments.api.json_lines);
    }
    if alarms.is_empty() {
        return output::line("no alarms");
    }
    output::print(output::table(&HEADER, &alarms.iter().map(row).collect::<Vec<_>>(), &mut Vec::new(), true))
}

fn row(alarm: &Value) -> Vec<String> {
    let text = |name: &str| alarm[name].as_str().filter(|text| !text.is_empty()).unwrap_or("-").to_owned();
    let since = utc(alarm["since"].as_u64().unwrap_or_default());
    vec![since, text("severity"), text("node"), text("name"), text("subject"), text("message")]
}
