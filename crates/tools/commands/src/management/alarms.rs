//! Implements `rollcall alarms`, which lists the active or the past alarms of all nodes.

use super::{
    Api,
    arguments::ManagementArguments,
    received::Received,
    table::{cells, optional, table, time},
};
use crate::utc::utc;
use clap::Args;
use rollcall_api_model::{Alarm, AlarmHistory, AlarmRecord, Alarms};
use rollcall_terminal::{
    failure::Failure,
    output::{self, printable},
};

const HEADER: [&str; 6] = ["since", "severity", "node", "alarm", "subject", "message"];
const HISTORY_HEADER: [&str; 8] = ["since", "until", "state", "severity", "node", "alarm", "subject", "message"];

#[derive(Args, Debug)]
pub struct AlarmsArguments {
    /// List the alarms of the last 30 days, newest first.
    #[arg(long)]
    history: bool,
    /// Maximum number of past alarms to list, up to 10000; by default 100.
    #[arg(long, value_name = "N", requires = "history")]
    limit: Option<u32>,
    #[command(flatten)]
    api: ManagementArguments,
}

pub fn list(arguments: &AlarmsArguments) -> Result<(), Failure> {
    if arguments.history {
        return history(arguments);
    }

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

fn history(arguments: &AlarmsArguments) -> Result<(), Failure> {
    let query = arguments.limit.map(|limit| format!("?limit={limit}")).unwrap_or_default();
    let list: Received<AlarmHistory> = Api::new(&arguments.api)?.read(&format!("alarms/history{query}"))?;
    let AlarmHistory { alarms, total, next } = &list.body;
    if next.is_some() {
        output::print_stderr(format_args!("showing {} of {total} alarms; raise --limit for more", alarms.len()));
    }

    if arguments.api.json {
        return list.print_json(arguments.api.json_lines);
    }

    if alarms.is_empty() {
        return output::line("no alarms in the last 30 days");
    }

    output::print(table(&HISTORY_HEADER, alarms, history_row))
}

fn history_row(record: &AlarmRecord) -> Vec<String> {
    let mut cells = row(&record.alarm);
    cells.insert(1, time(record.until));
    cells.insert(2, record.state.clone());
    cells
}

fn row(alarm: &Alarm) -> Vec<String> {
    let node = optional(alarm.node.as_ref());
    cells(&[&utc(alarm.since), &alarm.severity, &node, &alarm.name, &alarm.subject, &alarm.message])
}
