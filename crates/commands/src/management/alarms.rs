//! Implements `rollcall alarms`, which lists the active alarms of all nodes.

use super::{
    Api,
    arguments::ListArguments,
    received::Received,
    table::{cells, optional, table},
};
use crate::utc::utc;
use rollcall_api_model::{Alarm, Alarms};
use rollcall_terminal::{
    failure::Failure,
    output::{self, printable},
};

const HEADER: [&str; 6] = ["since", "severity", "node", "alarm", "subject", "message"];

pub fn list(arguments: &ListArguments) -> Result<(), Failure> {
    let list: Received<Alarms> = Api::new(&arguments.api)?.read("alarms")?;
    let Alarms { alarms, unanswered } = &list.body;
    for node in unanswered {
        output::print_stderr(format_args!("{} did not respond: its alarms are not listed", printable(node)));
    }
    if arguments.api.json {
        return list.print_json(arguments.api.json_lines);
    }
    if alarms.is_empty() {
        return output::line("no alarms");
    }
    output::print(table(&HEADER, alarms, row))
}

fn row(alarm: &Alarm) -> Vec<String> {
    let node = optional(alarm.node.as_ref());
    cells(&[&utc(alarm.since), &alarm.severity, &node, &alarm.name, &alarm.subject, &alarm.message])
}
