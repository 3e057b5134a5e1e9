//! Implements `rollcall retained`, which lists, shows and removes retained messages.

use super::{
    Api,
    arguments::ManagementArguments,
    history::cell,
    listing::{Listing, cells},
};
use crate::payload;
use clap::{Args, Subcommand};
use rollcall_client::http::encode_segment;
use rollcall_terminal::{
    failure::Failure,
    output::{self, printable},
};
use serde_json::{Value, json};

const RETAINED: Listing = Listing {
    path: "retained",
    items: "retained",
    cursor_field: "cursor",
    cursor_parameter: "cursor",
    header: &["topic", "qos", "payload"],
    row: |message| [cells(message, &["topic", "qos"]), vec![payload::preview(message)]].concat(),
};

#[derive(Subcommand, Debug)]
pub enum RetainedCommand {
    /// List retained messages with the start of their payloads.
    List(RetainedListArguments),
    /// Show the retained message of a topic.
    Show(TopicArguments),
    /// Remove the retained message of a topic.
    Remove(TopicArguments),
}

#[derive(Args, Debug)]
pub struct RetainedListArguments {
    /// Only topics that match this filter.
    #[arg(value_name = "FILTER")]
    filter: Option<String>,
    /// Only topics with this prefix.
    #[arg(long, value_name = "PREFIX")]
    prefix: Option<String>,
    /// Maximum number of messages to list.
    #[arg(long, value_name = "N")]
    limit: Option<usize>,
    #[command(flatten)]
    api: ManagementArguments,
}

#[derive(Args, Debug)]
pub struct TopicArguments {
    /// The topic.
    #[arg(value_name = "TOPIC", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    topic: String,
    #[command(flatten)]
    api: ManagementArguments,
}

pub fn run(command: &RetainedCommand) -> Result<(), Failure> {
    let path = |topic: &str| format!("retained/{}", encode_segment(topic));
    match command {
        RetainedCommand::List(RetainedListArguments { filter, prefix, limit, api }) => {
            RETAINED.print(api, &[("filter", filter), ("prefix", prefix)], *limit)
        }
        RetainedCommand::Show(TopicArguments { topic, api }) => {
            let message: Value = Api::new(api)?.read(&path(topic))?;
            if api.json { output::json(message) } else { output::print(describe(&message)) }
        }
        RetainedCommand::Remove(TopicArguments { topic, api }) => {
            Api::new(api)?.delete(&path(topic))?;
            let sentence = format!("the retained message of {} is removed", printable(topic));
            output::print_result(api.json, &json!({ "topic": topic, "removed": true }), sentence)
        }
    }
}

fn describe(message: &Value) -> String {
    let mut rows: Vec<_> = ["topic", "qos"].map(|field| vec![field.to_owned(), cell(&message[field])]).into();
    let properties = message["properties"].as_object().into_iter().flatten();
    rows.extend(properties.map(|(name, value)| vec![name.clone(), cell(value)]));
    rows.push(vec!["payload".to_owned(), payload::text(message)]);
    output::table(&["", ""], &rows, &mut Vec::new(), false)
}
