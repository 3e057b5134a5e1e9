//! Implements `rollcall sinks`, `sources` and `rules`.

use super::{
    Api, CONNECTION_TEST_TIMEOUT, Method,
    arguments::ManagementArguments,
    dead_letters::DeadLetters,
    json_file,
    received::Received,
    resources::{KindCommand, print_warnings},
    status_table::{self, StatusTableArguments},
    table::{cells, optional, table, time},
};
use clap::{Args, Subcommand};
use rollcall_api_model::{
    BlockingRecord, BlockingRecords, ConnectionTest, GivenMessage, NodeConnectionTest, Resources, Resync,
    RuleCounterList, RuleTest, RuleTestResult, SinkStatus, SourceStatus,
};
use rollcall_client::http::encode_segment;
use rollcall_terminal::{
    failure::Failure,
    output::{self, printable},
};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::path::PathBuf;

#[derive(Subcommand, Debug)]
pub enum SinksCommand {
    /// List the sinks with their state, lag and counters.
    List(StatusArguments),
    #[command(flatten)]
    Resource(KindCommand),
    /// Test a sink's connection from every node, without saving it or sending a record. Exits with 1 if any node fails.
    Test(ConnectionTestArguments),
    /// List the records that block a sink, with the target's answer.
    Blocking(SinkArguments),
    /// Move a blocking record to the dead letters.
    Skip(SkipArguments),
    /// List the records that a sink's target rejected permanently.
    DeadLetters(DeadLettersArguments),
    /// Send all dead letters of a sink again.
    RetryDeadLetters(SinkArguments),
    /// Remove all dead letters of a sink.
    RemoveDeadLetters(SinkArguments),
    /// Export the current status of clients and the open alerts to a sink again.
    Resync(ResyncArguments),
    /// Keep the status of every device in a PostgreSQL table.
    ///
    /// Creates the table, a sink and a rule, and loads the existing devices. It is safe to repeat. If the database user
    /// may not create the table, it prints the SQL for an administrator and exits with 1.
    StatusTable(Box<StatusTableArguments>),
}

#[derive(Subcommand, Debug)]
pub enum SourcesCommand {
    /// List the sources with their state and counters.
    List(StatusArguments),
    #[command(flatten)]
    Resource(KindCommand),
    /// Test a source's connection from every node, without saving it or consuming a record. Exits with 1 if any node fails.
    Test(ConnectionTestArguments),
    /// List the records that a source could not publish.
    DeadLetters(SourceDeadLettersArguments),
    /// Publish all dead letters of a source, with its current settings.
    RetryDeadLetters(SourceArguments),
    /// Remove all dead letters of a source.
    RemoveDeadLetters(SourceArguments),
}

#[derive(Subcommand, Debug)]
pub enum RulesCommand {
    /// List the rules, with how many messages each has matched, filtered out and failed on.
    List(StatusArguments),
    #[command(flatten)]
    Resource(KindCommand),
    /// Run a statement on a sample message, and print what a sink would get.
    Test(RuleTestArguments),
}

#[derive(Args, Debug)]
pub struct StatusArguments {
    /// Only the one with this name.
    #[arg(value_name = "NAME", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    name: Option<String>,
    #[command(flatten)]
    api: ManagementArguments,
}

#[derive(Args, Debug)]
pub struct SinkArguments {
    /// The sink's name.
    #[arg(value_name = "NAME", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    name: String,
    #[command(flatten)]
    api: ManagementArguments,
}

impl SinkArguments {
    fn dead_letters(&self) -> DeadLetters<'_> {
        DeadLetters { kind: "sinks", name: &self.name, api: &self.api }
    }
}

#[derive(Args, Debug)]
pub struct SourceArguments {
    /// The source's name.
    #[arg(value_name = "NAME", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    name: String,
    #[command(flatten)]
    api: ManagementArguments,
}

impl SourceArguments {
    fn dead_letters(&self) -> DeadLetters<'_> {
        DeadLetters { kind: "sources", name: &self.name, api: &self.api }
    }
}

#[derive(Args, Debug)]
pub struct ConnectionTestArguments {
    /// The name under which the settings are or would be saved.
    #[arg(value_name = "NAME", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    name: String,
    /// A file as for `set`; `-` is standard input. Without it, the saved settings are tested.
    #[arg(value_name = "FILE")]
    file: Option<PathBuf>,
    #[command(flatten)]
    api: ManagementArguments,
}

#[derive(Args, Debug)]
pub struct SkipArguments {
    #[command(flatten)]
    sink: SinkArguments,
    /// The record's position, as listed by `rollcall sinks blocking`.
    #[arg(value_name = "POSITION", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    position: String,
}

#[derive(Args, Debug)]
pub struct ResyncArguments {
    #[command(flatten)]
    sink: SinkArguments,
    /// Up to 1000 clients. Without any, all clients are exported.
    #[arg(value_name = "CLIENT_ID")]
    client_ids: Vec<String>,
}

#[derive(Args, Debug)]
pub struct DeadLettersArguments {
    #[command(flatten)]
    sink: SinkArguments,
    /// Maximum number of dead letters to list.
    #[arg(long, value_name = "N", default_value_t = 100)]
    limit: usize,
}

#[derive(Args, Debug)]
pub struct SourceDeadLettersArguments {
    #[command(flatten)]
    source: SourceArguments,
    /// Maximum number of dead letters to list.
    #[arg(long, value_name = "N", default_value_t = 100)]
    limit: usize,
}

#[derive(Args, Debug)]
pub struct RuleTestArguments {
    /// The statement.
    #[arg(value_name = "SQL")]
    sql: String,
    /// The product for which the statement was written.
    #[arg(long, value_name = "NAME", value_parser = ["rollcall", "emqx", "aws"], ignore_case = true)]
    dialect: Option<String>,
    /// The sample's topic; by default one that FROM selects.
    #[arg(long)]
    topic: Option<String>,
    /// The sample's payload; without it, the topic of an event gets a sample event.
    #[arg(long, default_value = "")]
    payload: String,
    /// The sample's payload, if it is binary.
    #[arg(long, value_name = "BASE64", conflicts_with = "payload")]
    payload_base64: Option<String>,
    /// The sample's QoS.
    #[arg(long, default_value_t = 1)]
    qos: u8,
    /// The user of the sample's publisher.
    #[arg(long = "username", value_name = "NAME")]
    client_username: Option<String>,
    /// The sample's publisher.
    #[arg(long, value_name = "ID")]
    client_id: Option<String>,
    #[command(flatten)]
    api: ManagementArguments,
}

pub fn sinks(command: &SinksCommand) -> Result<(), Failure> {
    match command {
        SinksCommand::List(arguments) => {
            let header = ["name", "state", "lag", "pending", "delivered", "dead", "dropped", "spool", "error"];
            status("sinks", arguments, &header, sink_row)
        }
        SinksCommand::Resource(command) => command.run("sinks"),
        SinksCommand::Test(arguments) => test_connection("sinks", arguments),
        SinksCommand::Blocking(sink) => blocking(sink),
        SinksCommand::Skip(arguments) => skip(arguments),
        SinksCommand::Resync(arguments) => resync(arguments),
        SinksCommand::StatusTable(arguments) => status_table::run(arguments),
        SinksCommand::DeadLetters(DeadLettersArguments { sink, limit }) => sink.dead_letters().list_of_sink(*limit),
        SinksCommand::RetryDeadLetters(sink) => sink.dead_letters().retry(),
        SinksCommand::RemoveDeadLetters(sink) => sink.dead_letters().delete(),
    }
}

pub fn sources(command: &SourcesCommand) -> Result<(), Failure> {
    match command {
        SourcesCommand::List(arguments) => {
            let header = ["name", "state", "published", "dropped", "error"];
            status("sources", arguments, &header, source_row)
        }
        SourcesCommand::Resource(command) => command.run("sources"),
        SourcesCommand::Test(arguments) => test_connection("sources", arguments),
        SourcesCommand::DeadLetters(SourceDeadLettersArguments { source, limit }) => {
            source.dead_letters().list_of_source(*limit)
        }
        SourcesCommand::RetryDeadLetters(source) => source.dead_letters().retry(),
        SourcesCommand::RemoveDeadLetters(source) => source.dead_letters().delete(),
    }
}

fn test_connection(kind: &str, arguments: &ConnectionTestArguments) -> Result<(), Failure> {
    let api = Api::with_timeout(&arguments.api, CONNECTION_TEST_TIMEOUT)?;
    let path = format!("{kind}/{}", encode_segment(&arguments.name));
    let body = match &arguments.file {
        Some(file) => json_file::read_resource(kind, file)?,
        None => api.read::<Value>(&path)?.to_string(),
    };

    let response = api.send(Method::Post, &format!("{path}/test"), &[], &body)?;
    let result: Received<ConnectionTest> =
        serde_json::from_slice(&response).map_err(|error| Failure::new(error.to_string()))?;
    for warning in &result.body.warnings {
        output::print_stderr(printable(&format!("warning: {warning}")));
    }

    let ConnectionTest { endpoint, error, nodes, .. } = &result.body;
    if error.is_none() {
        output::print_result(arguments.api.json, &result.json, format!("connected to {}", printable(endpoint)))?;
    } else if arguments.api.json {
        output::json(&result.json)?;
    }

    if !arguments.api.json && nodes.len() > 1 {
        output::print(table(&["node", "result", "error"], nodes, node_test_row))?;
    }

    match error {
        Some(error) => Err(Failure::new(format!("the connection test failed: {}", printable(error)))),
        None => Ok(()),
    }
}

fn node_test_row(test: &NodeConnectionTest) -> Vec<String> {
    let result = match test.connected {
        Some(true) => "connected",
        Some(false) => "failed",
        None => "not tested",
    };

    vec![test.node.clone(), result.to_owned(), optional(test.error.as_ref())]
}

fn status<T: DeserializeOwned>(
    kind: &str,
    arguments: &StatusArguments,
    header: &[&str],
    row: impl Fn(&T) -> Vec<String>,
) -> Result<(), Failure> {
    let api = Api::new(&arguments.api)?;
    let names = match &arguments.name {
        Some(name) => vec![name.clone()],
        None => api.read::<Resources>(kind)?.items.into_iter().map(|item| item.name).collect(),
    };

    let read = |name: &String| api.read(&format!("{kind}/{}/status", encode_segment(name)));
    let all: Vec<Received<T>> = names.iter().map(read).collect::<Result<_, _>>()?;
    if arguments.api.json {
        return all.iter().try_for_each(|status| output::json(&status.json));
    }

    output::print(table(header, &all, |status| row(&status.body)))
}

fn sink_row(sink: &SinkStatus) -> Vec<String> {
    let no_lag = if sink.pending > 0 { "unknown" } else { "-" };
    let lag = sink.oldest_pending_age_ms.map_or_else(|| no_lag.to_owned(), |ms| format!("{} s", ms / 1_000));
    let dropped = sink.dropped.spool_full + sink.dropped.deleted + sink.dropped.expired;
    let spool = match sink.spool_full {
        true => "full".to_owned(),
        false => format!("{} %", 100 * sink.spool_bytes / sink.spool_bytes_max.max(1)),
    };

    let state = if sink.loading && sink.state == "connected" { "loading" } else { &sink.state };
    let mut row = cells(&[&sink.name, &state, &lag, &sink.pending, &sink.delivered, &sink.dead, &dropped, &spool]);
    let problems = (!sink.problems.is_empty()).then(|| sink.problems.join(". "));
    row.push(optional(sink.error.as_ref().or(problems.as_ref())));
    row
}

fn source_row(SourceStatus { name, state, published, dropped, error, .. }: &SourceStatus) -> Vec<String> {
    vec![name.clone(), state.clone(), published.to_string(), dropped.to_string(), optional(error.as_ref())]
}

fn blocking_path(sink: &SinkArguments) -> String {
    format!("sinks/{}/blocking-records", encode_segment(&sink.name))
}

fn blocking(sink: &SinkArguments) -> Result<(), Failure> {
    let list: Received<BlockingRecords> = Api::new(&sink.api)?.read(&blocking_path(sink))?;
    if sink.api.json {
        return list.print_json(sink.api.json_lines);
    }

    if list.body.blocking_records.is_empty() {
        return output::line("no blocking records");
    }

    let row = |blocking: &BlockingRecord| {
        let record = blocking.record.as_ref();
        vec![
            time(record.map(|record| record.at)),
            blocking.position.clone(),
            optional(record.map(|record| &record.client_id)),
            optional(record.map(|record| &record.message.topic)),
            blocking.pending.to_string(),
            optional(blocking.error.as_ref()),
        ]
    };

    let header = ["received", "position", "client", "topic", "pending", "error"];
    output::print(table(&header, &list.body.blocking_records, row))
}

fn skip(SkipArguments { sink, position }: &SkipArguments) -> Result<(), Failure> {
    let path = format!("{}/{}/skip", blocking_path(sink), encode_segment(position));
    Api::new(&sink.api)?.send(Method::Post, &path, &[], "")?;
    let sentence = format!("record {} of {} is now a dead letter", printable(position), printable(&sink.name));
    output::print_result(sink.api.json, &json!({"name": sink.name, "position": position}), sentence)
}

fn resync(ResyncArguments { sink, client_ids }: &ResyncArguments) -> Result<(), Failure> {
    let path = format!("sinks/{}/resync", encode_segment(&sink.name));
    let body = json!(Resync { client_ids: client_ids.clone() });
    Api::new(&sink.api)?.send(Method::Post, &path, &[], &body.to_string())?;
    let sentence = format!("the resync of {} has started", printable(&sink.name));
    output::print_result(sink.api.json, &json!({"name": sink.name, "started": true}), sentence)
}

pub fn rules(command: &RulesCommand) -> Result<(), Failure> {
    match command {
        RulesCommand::List(arguments) => rule_counters(arguments),
        RulesCommand::Resource(command) => command.run("rules"),
        RulesCommand::Test(arguments) => test_rule(arguments),
    }
}

fn rule_counters(StatusArguments { name, api }: &StatusArguments) -> Result<(), Failure> {
    let list: Received<RuleCounterList> = Api::new(api)?.read("rule-counters")?;
    let mut rules: Vec<_> = list.body.rules.iter().zip(list.json_items()).collect();
    if let Some(name) = name {
        rules.retain(|(rule, _)| rule.name == *name);
        if rules.is_empty() {
            return Err(Failure::new(format!("there is no rule named {name:?}")));
        }
    }

    for node in &list.body.unanswered {
        output::print_stderr(format_args!("{} did not respond: its counts are missing", printable(node)));
    }

    if api.json {
        return rules.iter().try_for_each(|(_, json)| output::json(json));
    }

    for (rule, _) in &rules {
        if let Some(error) = &rule.last_error {
            output::print_stderr(format_args!("the last error of {}: {}", printable(&rule.name), printable(error)));
        }
    }

    let header = ["name", "matched", "filtered", "failed"];
    output::print(table(&header, rules, |(rule, _)| cells(&[&rule.name, &rule.matched, &rule.filtered, &rule.failed])))
}

fn test_rule(arguments: &RuleTestArguments) -> Result<(), Failure> {
    let RuleTestArguments { sql, dialect, topic, payload, payload_base64, qos, client_username, client_id, api } =
        arguments;
    let message = GivenMessage {
        topic: topic.clone().unwrap_or_default(),
        payload: payload_base64.is_none().then(|| payload.clone()),
        payload_base64: payload_base64.clone(),
        qos: *qos,
        client_id: client_id.clone(),
        ..GivenMessage::default()
    };

    let dialect = dialect.as_deref().map(str::to_lowercase);
    let username = client_username.clone().unwrap_or_default();
    let body = json!(RuleTest { sql: sql.clone(), dialect, message, username });
    let response = Api::new(api)?.send(Method::Post, "rules/test", &[], &body.to_string())?;
    let result: Received<RuleTestResult> =
        serde_json::from_slice(&response).map_err(|error| Failure::new(error.to_string()))?;
    print_warnings(None, &result.body.warnings);

    if !api.json && !result.body.outputs.is_empty() {
        return result.body.outputs.iter().try_for_each(|record| output::line(printable(&record.to_string())));
    }

    let text = match (result.body.rejected_by.as_deref(), &result.body.output) {
        (Some("foreach"), _) => "no match: FOREACH finds no array, or an empty one".to_owned(),
        (Some("select"), _) => "no match: SELECT VALUE is undefined".to_owned(),
        (Some(clause), _) => format!("no match: the message does not pass {}", clause.to_uppercase()),
        (None, None) => result.body.sample_payload.as_ref().or(payload_base64.as_ref()).unwrap_or(payload).clone(),
        (None, Some(output)) => output.to_string(),
    };

    output::print_result(api.json, &result.json, printable(&text))
}
