//! Implements `rollcall block-rules`, which lists, adds and removes block rules.

use super::{
    Api, Method,
    arguments::{Change, ListArguments, ManagementArguments},
    duration::parse_duration_ms,
    findings::{dry_run_delete, dry_run_put},
    received::Received,
    table::{cells, table, time},
};
use clap::{ArgGroup, Args, Subcommand};
use rollcall_api_model::{BlockKind, BlockRule, BlockRules, GivenBlockRule};
use rollcall_client::http::encode_segment;
use rollcall_terminal::{
    failure::Failure,
    output::{self, printable},
};
use serde_json::json;

const HEADER: [&str; 6] = ["name", "kind", "include", "excludes", "remark", "expires"];

#[derive(Subcommand, Debug)]
pub enum BlockRulesCommand {
    /// List the block rules that have not expired.
    List(ListArguments),
    /// Show one block rule.
    Show(RuleArguments),
    /// Create or replace a rule that blocks client ids, users or addresses; matching clients are disconnected.
    Set(Change<SetArguments>),
    /// Remove a block rule.
    Remove(Change<RuleArguments>),
}

#[derive(Args, Debug)]
pub struct RuleArguments {
    /// The rule's name.
    #[arg(value_name = "NAME", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    name: String,
    #[command(flatten)]
    api: ManagementArguments,
}

#[derive(Args, Debug)]
#[command(group(ArgGroup::new("kind").required(true)))]
pub struct SetArguments {
    /// Block client ids that match this pattern, with `*` and `?`.
    #[arg(long, value_name = "PATTERN", group = "kind")]
    client_id: Option<String>,
    /// Block users that match this pattern, with `*` and `?`.
    #[arg(long, value_name = "PATTERN", group = "kind")]
    username: Option<String>,
    /// Block this IP address or CIDR block.
    #[arg(long, value_name = "ADDRESS", group = "kind")]
    address: Option<String>,
    /// An exception of the same kind; can be repeated.
    #[arg(long, value_name = "PATTERN")]
    exclude: Vec<String>,
    /// Lifetime of the rule, such as `90s`, `15m`, `6h` or `2d`; unlimited by default.
    #[arg(long, value_name = "DURATION", value_parser = parse_duration_ms)]
    expires_in: Option<u64>,
    /// A note for other operators.
    #[arg(long, value_name = "TEXT")]
    remark: Option<String>,
    #[command(flatten)]
    rule: RuleArguments,
}

pub fn run(command: &BlockRulesCommand) -> Result<(), Failure> {
    match command {
        BlockRulesCommand::List(ListArguments { api }) => {
            let list: Received<BlockRules> = Api::new(api)?.read("block-rules")?;
            if api.json {
                return list.print_json(api.json_lines);
            }
            output::print(table(&HEADER, &list.body.block_rules, row))
        }
        BlockRulesCommand::Show(RuleArguments { name, api }) => {
            let rule: Received<BlockRule> = Api::new(api)?.read(&path(name))?;
            if api.json { output::json(rule.json) } else { output::print(table(&HEADER, [&rule.body], row)) }
        }
        BlockRulesCommand::Set(arguments) => set(arguments),
        BlockRulesCommand::Remove(Change { of, dry_run: true }) => dry_run_delete(&of.api, &path(&of.name)),
        BlockRulesCommand::Remove(Change { of: RuleArguments { name, api }, .. }) => {
            Api::new(api)?.delete(&path(name))?;
            let sentence = format!("block rule {} is removed", printable(name));
            output::print_result(api.json, &json!({ "name": name, "removed": true }), sentence)
        }
    }
}

fn row(rule: &BlockRule) -> Vec<String> {
    cells(&[&rule.name, &rule.kind, &rule.include, &rule.excludes.join(","), &rule.remark, &time(rule.expires_at)])
}

fn path(name: &str) -> String {
    format!("block-rules/{}", encode_segment(name))
}

fn set(Change { of: arguments, dry_run }: &Change<SetArguments>) -> Result<(), Failure> {
    let RuleArguments { name, api } = &arguments.rule;
    let (kind, include) = match (&arguments.client_id, &arguments.username) {
        (Some(_), _) => (BlockKind::ClientId, &arguments.client_id),
        (_, Some(_)) => (BlockKind::Username, &arguments.username),
        _ => (BlockKind::Address, &arguments.address),
    };

    let body = json!(GivenBlockRule {
        name: None,
        kind,
        include: include.clone().unwrap_or_default(),
        excludes: arguments.exclude.clone(),
        expires_at: None,
        expires_in_s: arguments.expires_in.map(|ms| ms / 1000),
        remark: arguments.remark.clone().unwrap_or_default()
    });

    if *dry_run {
        return dry_run_put(api, &path(name), &[], &body.to_string());
    }

    let rule = Api::new(api)?.send(Method::Put, &path(name), &[], &body.to_string())?;
    match api.json {
        true => output::json(String::from_utf8_lossy(&rule)),
        false => output::line(format_args!("block rule {} is stored", printable(name))),
    }
}
