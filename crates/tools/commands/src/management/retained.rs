//! Implements `rollcall retained`, which lists, shows and removes retained messages.

use super::{
    Api,
    arguments::ManagementArguments,
    listing::{Listing, parameters},
    received::Received,
    table::{optional, time},
};
use crate::payload;
use clap::{Args, Subcommand};
use rollcall_api_model::{RetainedCleared, RetainedMessage, RetainedMessages};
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
    row: |RetainedMessage { message, .. }| {
        vec![message.topic.clone(), message.qos.to_string(), payload::preview(message)]
    },
};

const RETAINED_LONG: Listing<RetainedMessages> = Listing {
    header: &["topic", "qos", "stored at", "publisher", "payload"],
    row: |RetainedMessage { message, stored_at, client_id }| {
        let topic = message.topic.clone();
        let qos = message.qos.to_string();
        vec![topic, qos, time(*stored_at), optional(client_id.as_deref()), payload::preview(message)]
    },
    ..RETAINED
};

#[derive(Subcommand, Debug)]
pub enum RetainedCommand {
    /// List retained messages with the start of their payloads.
    List(RetainedListArguments),
    /// Show the retained message of a topic.
    Show(TopicArguments),
    /// Remove the retained message of a topic.
    Remove(TopicArguments),
    /// Count the retained messages that match a filter.
    Count(RetainedFilterArguments),
    /// Remove all retained messages that match a filter.
    Clear(RetainedFilterArguments),
}

#[derive(Args, Debug)]
pub struct RetainedFilterArguments {
    /// A topic filter; `#` matches all topics that do not start with `$`.
    #[arg(value_name = "FILTER", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    filter: String,
    /// Only topics with this prefix.
    #[arg(long, value_name = "PREFIX", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    prefix: Option<String>,
    #[command(flatten)]
    api: ManagementArguments,
}

impl RetainedFilterArguments {
    fn path(&self) -> String {
        format!("retained?filter={}{}", encode_segment(&self.filter), parameters(&[("prefix", &self.prefix)]))
    }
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
    /// Also show when and by which client each message was published.
    #[arg(long)]
    long: bool,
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
        RetainedCommand::List(RetainedListArguments { filter, prefix, limit, long, api }) => {
            let listing = if *long { RETAINED_LONG } else { RETAINED };
            listing.print(api, &[("filter", filter), ("prefix", prefix)], *limit)
        }
        RetainedCommand::Count(arguments) => count(arguments),
        RetainedCommand::Clear(arguments) => clear(arguments),
        RetainedCommand::Show(TopicArguments { topic, api }) => {
            let message: Received<RetainedMessage> = Api::new(api)?.read(&path(topic))?;
            if api.json { output::json(message.json) } else { output::print(describe(&message.body)) }
        }
        RetainedCommand::Remove(TopicArguments { topic, api }) => {
            Api::new(api)?.delete(&path(topic))?;
            let sentence = format!("the retained message of {} is removed", printable(topic));
            output::print_result(api.json, &json!({ "topic": topic, "removed": true }), sentence)
        }
    }
}

fn count(arguments: &RetainedFilterArguments) -> Result<(), Failure> {
    let page: RetainedMessages = Api::new(&arguments.api)?.read(&format!("{}&limit=1&count=true", arguments.path()))?;
    let total = page.total.ok_or_else(|| Failure::new("counting timed out; try a narrower filter"))?;
    output::print_result(arguments.api.json, &json!({ "total": total }), total)
}

fn clear(arguments: &RetainedFilterArguments) -> Result<(), Failure> {
    let api = Api::new(&arguments.api)?;
    let mut deleted = 0;
    let mut cursor = None;
    loop {
        let response = api.delete(&format!("{}{}", arguments.path(), parameters(&[("cursor", &cursor)])))?;
        let cleared: RetainedCleared =
            serde_json::from_slice(&response).map_err(|error| Failure::new(error.to_string()))?;
        deleted += cleared.deleted;
        cursor = cleared.cursor;

        if cursor.is_none() {
            let sentence = format!("removed retained messages: {deleted}");
            return output::print_result(arguments.api.json, &json!({ "deleted": deleted }), sentence);
        }
    }
}

fn describe(RetainedMessage { message, stored_at, client_id }: &RetainedMessage) -> String {
    let mut rows =
        vec![vec!["topic".to_owned(), message.topic.clone()], vec!["qos".to_owned(), message.qos.to_string()]];
    rows.push(vec!["stored at".to_owned(), time(*stored_at)]);
    rows.push(vec!["publisher".to_owned(), optional(client_id.as_deref())]);

    let properties = json!(message.properties);
    for (name, value) in properties.as_object().into_iter().flatten() {
        rows.push(vec![name.clone(), value.as_str().map_or_else(|| value.to_string(), str::to_owned)]);
    }

    rows.push(vec!["payload".to_owned(), payload::text(message)]);
    output::table(&["", ""], &rows, &mut Vec::new(), false)
}
