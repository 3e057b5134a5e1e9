//! Implements `rollcall retained`, which lists, shows and removes retained messages.

use super::{Api, arguments::ManagementArguments, listing::Listing, received::Received};
use crate::payload;
use clap::{Args, Subcommand};
use rollcall_api_model::{Message, RetainedMessages};
use rollcall_client::http::encode_segment;
use rollcall_terminal::{
    failure::Failure,
    output::{self, printable},
};
use serde_json::json;

const RETAINED: Listing<RetainedMessages> = Listing {
    path: "retained",
    next: |page| page.cursor,
    unanswered: |_| &[],
    cursor_parameter: "cursor",
    header: &["topic", "qos", "payload"],
    row: |message| vec![message.topic.clone(), message.qos.to_string(), payload::preview(message)],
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
            let message: Received<Message> = Api::new(api)?.read(&path(topic))?;
            if api.json { output::json(message.json) } else { output::print(describe(&message.body)) }
        }
        RetainedCommand::Remove(TopicArguments { topic, api }) => {
            Api::new(api)?.delete(&path(topic))?;
            let sentence = format!("the retained message of {} is removed", printable(topic));
            output::print_result(api.json, &json!({ "topic": topic, "removed": true }), sentence)
        }
    }
}

fn describe(message: &Message) -> String {
    let mut rows =
        vec![vec!["topic".to_owned(), message.topic.clone()], vec!["qos".to_owned(), message.qos.to_string()]];
    let properties = json!(message.properties);
    for (name, value) in properties.as_object().into_iter().flatten() {
        rows.push(vec![name.clone(), value.as_str().map_or_else(|| value.to_string(), str::to_owned)]);
    }
    rows.push(vec!["payload".to_owned(), payload::text(message)]);
    output::table(&["", ""], &rows, &mut Vec::new(), false)
}
