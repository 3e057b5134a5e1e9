//! Implements `rollcall topic-metrics`, which manages the topic metrics and shows their counters.

use super::{
    Api,
    arguments::ListArguments,
    received::Received,
    resources::KindCommand,
    table::{cells, table},
};
use clap::Subcommand;
use rollcall_api_model::TopicCounterList;
use rollcall_terminal::{
    failure::Failure,
    output::{self, printable},
};

#[derive(Subcommand, Debug)]
pub enum TopicMetricsCommand {
    /// List the topic metrics with their counters.
    List(ListArguments),
    #[command(flatten)]
    Resource(KindCommand),
}

pub fn run(command: &TopicMetricsCommand) -> Result<(), Failure> {
    match command {
        TopicMetricsCommand::List(arguments) => list(arguments),
        TopicMetricsCommand::Resource(command) => command.run("topic-metrics"),
    }
}

fn list(ListArguments { api }: &ListArguments) -> Result<(), Failure> {
    let list: Received<TopicCounterList> = Api::new(api)?.read("topic-counters")?;
    for node in &list.body.unanswered {
        output::print_stderr(format_args!("{} did not respond: its counts are missing", printable(node)));
    }

    if api.json {
        return list.print_json(api.json_lines);
    }

    let header = ["name", "filter", "received", "received bytes", "sent", "sent bytes", "undelivered"];
    output::print(table(&header, list.body.topics, |one| {
        cells(&[
            &one.name,
            &one.filter,
            &one.received,
            &one.received_bytes,
            &one.sent,
            &one.sent_bytes,
            &one.undelivered,
        ])
    }))
}
