//! Implements `rollcall alerts`, which lists open alerts and manages their rules and mutes.

use super::{
    definition::{MUTES, NameArguments, RULES, text},
    selector::SelectorArguments,
    webhook::{self, WebhookArguments},
};
use crate::{
    management::{
        Api, CONNECTION_TEST_TIMEOUT,
        arguments::{Change, ListArguments, ManagementArguments, Removal},
        duration::{format_seconds, parse_seconds},
        listing::Listing,
        table::{cells, optional, time},
    },
    utc::utc,
};
use clap::{ArgGroup, Args, Subcommand};
use rollcall_api_model::{Alert, AlertPage, AlertWebhooks, GivenAlertSetup, SinkStatus};
use rollcall_client::http::encode_segment;
use rollcall_terminal::{failure::Failure, output};
use serde_json::{Value, json};

#[derive(Args, Debug)]
#[command(args_conflicts_with_subcommands = true)]
pub struct AlertsArguments {
    #[command(subcommand)]
    command: Option<AlertsCommand>,
    #[command(flatten)]
    filter: FilterArguments,
}

#[derive(Subcommand, Debug)]
enum AlertsCommand {
    /// List the open alerts. This is the default.
    List(FilterArguments),
    /// List the alert rules, with the number of their open alerts.
    Rules(ListArguments),
    /// Show an alert rule and its webhook.
    Show(NameArguments),
    /// Create or change an alert rule, optionally with a webhook. Omitted options keep their values. Durations are written as `90s`, `10m`, `6h` or `2d`.
    Set(Change<RuleArguments>),
    /// Send a test notification to the webhook of an alert rule. Exits with 1 if it fails.
    Test(NameArguments),
    /// Remove an alert rule and its webhook, and clear its alerts.
    Remove(Removal<NameArguments>),
    /// Create or change a mute. Omitted options keep their values. Muted alerts are listed, but not raised as events.
    Mute(Change<MuteArguments>),
    /// List the mutes.
    Mutes(ListArguments),
    /// Remove a mute, and raise the alerts that it has held back.
    Unmute(Change<NameArguments>),
}

#[derive(Args, Debug)]
struct FilterArguments {
    /// Only alerts of this fleet.
    #[arg(long, value_name = "NAME")]
    fleet: Option<String>,
    /// Only alerts of this rule.
    #[arg(long, value_name = "NAME")]
    rule: Option<String>,
    /// Only muted alerts; with `=false`, only the others.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    muted: Option<bool>,
    /// Maximum number of alerts to list.
    #[arg(long, value_name = "N")]
    limit: Option<usize>,
    #[command(flatten)]
    api: ManagementArguments,
}

#[derive(Args, Debug)]
#[command(group(ArgGroup::new("kind").required(true)))]
struct RuleArguments {
    /// The fleet to watch. With `--client-id`, `--username` or `--property`, it is created if it does not exist.
    #[arg(long, value_name = "NAME")]
    fleet: String,
    #[command(flatten)]
    selector: SelectorArguments,
    /// Alert when a device has been offline for this long.
    #[arg(long, value_name = "DURATION", group = "kind", value_parser = parse_seconds)]
    offline_for: Option<u32>,
    /// Alert when a connected device has published nothing for this long.
    #[arg(long, value_name = "DURATION", group = "kind", value_parser = parse_seconds)]
    silent_for: Option<u32>,
    /// Alert when a device disconnects this often in the period of `--within`.
    #[arg(long, value_name = "N", group = "kind", requires = "within")]
    disconnects: Option<u32>,
    /// The period for `--disconnects`.
    #[arg(long, value_name = "DURATION", value_parser = parse_seconds)]
    #[arg(conflicts_with_all = ["offline_for", "silent_for", "online_below"])]
    within: Option<u32>,
    /// Alert when the fleet's online share is below this percentage.
    #[arg(long, value_name = "PERCENT", group = "kind")]
    online_below: Option<f64>,
    /// How long the share must stay below `--online-below`; one minute by default.
    #[arg(long = "for", value_name = "DURATION", value_parser = parse_seconds)]
    #[arg(conflicts_with_all = ["offline_for", "silent_for", "disconnects"])]
    below_for: Option<u32>,
    /// Emit one event when the first device alerts and one when the last recovers, instead of events for each device.
    #[arg(long, conflicts_with = "online_below")]
    group: bool,
    /// Alert for each value of this label, such as `site`, instead of for each device or for the whole fleet.
    #[arg(long, value_name = "LABEL", conflicts_with = "group")]
    group_by: Option<String>,
    /// Remove the rule's `--group` or `--group-by`.
    #[arg(long, conflicts_with_all = ["group", "group_by"])]
    no_group: bool,
    /// Count the devices that have never connected as offline; with `=false`, no longer.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(conflicts_with_all = ["silent_for", "disconnects"])]
    include_never_connected: Option<bool>,
    #[command(flatten)]
    destination: WebhookArguments,
    #[command(flatten)]
    rule: NameArguments,
}

#[derive(Args, Debug)]
struct MuteArguments {
    /// The fleet whose alerts to mute.
    #[arg(long, value_name = "NAME")]
    fleet: String,
    /// Only alerts of this rule.
    #[arg(long, value_name = "NAME")]
    rule: Option<String>,
    /// Only alerts of client ids that match this pattern, with `*` and `?`.
    #[arg(long, value_name = "PATTERN")]
    client_id: Option<String>,
    /// Only alerts of exactly this client id.
    #[arg(long, value_name = "ID", conflicts_with = "client_id")]
    device: Option<String>,
    /// Lifetime of the mute, such as `2h`; unlimited by default.
    #[arg(long = "for", value_name = "DURATION", value_parser = parse_seconds)]
    lifetime: Option<u32>,
    /// A note for other operators.
    #[arg(long, value_name = "TEXT")]
    remark: Option<String>,
    #[command(flatten)]
    mute: NameArguments,
}

pub fn run(arguments: &AlertsArguments) -> Result<(), Failure> {
    match &arguments.command {
        None => list(&arguments.filter),
        Some(AlertsCommand::List(filter)) => list(filter),
        Some(AlertsCommand::Rules(arguments)) => rules(&arguments.api),
        Some(AlertsCommand::Set(Change { of, dry_run })) => set(of, *dry_run),
        Some(AlertsCommand::Show(rule)) => show(rule),
        Some(AlertsCommand::Test(rule)) => webhook::send_test(rule),
        Some(AlertsCommand::Remove(removal)) => {
            RULES.remove_at(&removal.change, &removal.confirm(&RULES.path_of(&removal.change.of.name)))
        }
        Some(AlertsCommand::Mute(Change { of, dry_run })) => mute(of, *dry_run),
        Some(AlertsCommand::Mutes(arguments)) => {
            MUTES.list(&arguments.api, &["name", "fleet", "rule", "clients", "expires", "remark"], mute_row)
        }
        Some(AlertsCommand::Unmute(mute)) => MUTES.remove(mute),
    }
}

fn list(FilterArguments { fleet, rule, muted, limit, api }: &FilterArguments) -> Result<(), Failure> {
    let listing = Listing::<AlertPage> {
        path: "alerts",
        next: |page| page.cursor,
        cursor_parameter: "cursor",
        unanswered: |_| &[],
        header: &["raised", "fleet", "rule", "kind", "client", "state", "summary"],
        row: alert_row,
    };

    let muted = muted.map(|muted| muted.to_string());
    listing.print(api, &[("fleet", fleet), ("rule", rule), ("muted", &muted)], *limit)
}

fn alert_row(alert: &Alert) -> Vec<String> {
    let client = optional(alert.client_id.as_ref());
    let state = if alert.muted { "muted" } else { "open" };
    cells(&[&utc(alert.raised_at), &alert.fleet, &alert.rule, &alert.kind, &client, &state, &alert.explanation.summary])
}

fn rules(arguments: &ManagementArguments) -> Result<(), Failure> {
    // The rules can be read without a quorum. Their totals then show as dashes.
    let page: AlertPage = Api::new(arguments)?.read("alerts?limit=1").unwrap_or_default();
    RULES.list(arguments, &["name", "fleet", "condition", "alerts", "muted"], |rule| {
        let name = text(&rule["name"]);
        let totals = page.rules.iter().find(|totals| totals.rule == name);
        let (open, muted) = totals.map(|totals| (totals.open, totals.muted)).unzip();
        vec![name, text(&rule["fleet"]), condition(rule), optional(open), optional(muted)]
    })
}

fn set(arguments: &RuleArguments, dry_run: bool) -> Result<(), Failure> {
    let NameArguments { name, api } = &arguments.rule;
    let destination = &arguments.destination;
    let setup = destination.setup(arguments.selector.body()?)?;
    let node = if setup.is_some() { Api::streaming(api, CONNECTION_TEST_TIMEOUT) } else { Api::new(api) }?;

    let stored = RULES.read(&node, name)?;
    destination.reject_leftover(&node, name, &stored)?;

    let mut rule = arguments.body(&stored.value);
    let result = match setup {
        Some(setup) => {
            let setup = GivenAlertSetup { rule: rule.clone(), ..setup };
            webhook::set_up(&node, &arguments.rule, (&stored, setup), &destination.consent(), dry_run)
        }
        None => RULES.put_with(&node, &arguments.rule, (&stored, rule.clone()), dry_run),
    };
    result.map_err(|failure| arguments.with_option(failure))?;

    rule["name"] = json!(name);

    let mutes = mutes_of(&rule, &node.read("alert-mutes").unwrap_or_default()).join(", ");
    if !mutes.is_empty() && !api.json {
        output::print_stderr(format_args!("note: these mutes hold back its alerts: {}", output::printable(&mutes)));
    }

    Ok(())
}

fn mute(arguments: &MuteArguments, dry_run: bool) -> Result<(), Failure> {
    let node = Api::new(&arguments.mute.api)?;
    let stored = MUTES.read(&node, &arguments.mute.name)?;

    MUTES.put_with(&node, &arguments.mute, (&stored, arguments.body(&stored.value)), dry_run)
}

fn show(NameArguments { name, api }: &NameArguments) -> Result<(), Failure> {
    let node = Api::new(api)?;
    let mut rule = Value::Object(node.read(&RULES.path_of(name))?);

    // A token that is limited to fleets cannot read this list.
    if let Ok(AlertWebhooks { webhooks }) = node.read("alert-webhooks") {
        let webhook = webhooks.iter().find(|one| one.rule == *name);
        rule["webhook"] = json!(webhook.map(|one| &one.url));
        rule["webhook_format"] = json!(webhook.and_then(|one| one.format));
        rule["webhook_problem"] = json!(webhook.and_then(|one| one.problem.as_ref()));
    }

    let mutes = mutes_of(&rule, &node.read("alert-mutes").unwrap_or_default());
    if !mutes.is_empty() {
        rule["mutes"] = json!(mutes);
    }

    let path = format!("sinks/{}/status", encode_segment(name));
    let status = rule["webhook"].is_string().then(|| node.read::<SinkStatus>(&path));
    if let Some(status) = &status {
        rule["webhook_status"] = json!(status.as_ref().ok());
    }

    if api.json {
        return output::json(rule);
    }

    let mut rows = vec![cells(&[&"name", name]), cells(&[&"fleet", &text(&rule["fleet"])])];
    rows.push(cells(&[&"condition", &condition(&rule)]));
    rows.extend((!mutes.is_empty()).then(|| cells(&[&"mutes", &mutes.join(", ")])));
    rows.extend(rule.get("webhook").map(|url| cells(&[&"webhook", &optional(url.as_str())])));
    rows.extend(rule["webhook_format"].as_str().filter(|it| *it != "json").map(|it| cells(&[&"format", &it])));

    let problem =
        rule["webhook_problem"].as_str().map(|why| format!("the webhook receives none of these alerts, because {why}"));
    rows.extend(problem.map(|problem| cells(&[&"problem", &problem])));
    rows.extend(status.map(|status| cells(&[&"delivery", &delivery(status)])));
    output::print(output::table(&["", ""], &rows, &mut Vec::new(), false))
}

/// Returns the names of the mutes that cover some or all alerts of a rule.
fn mutes_of(rule: &Value, mutes: &Value) -> Vec<String> {
    let covers = |mute: &&Value| {
        let names_devices = mute["client_id"].is_string() || mute["client_id_pattern"].is_string();
        mute["fleet"] == rule["fleet"]
            && mute.get("rule").is_none_or(|name| *name == rule["name"])
            && !(names_devices && rule["kind"] == "online_share")
    };
    mutes["items"].as_array().into_iter().flatten().filter(covers).map(|mute| text(&mute["name"])).collect()
}

fn delivery(status: Result<SinkStatus, Failure>) -> String {
    match status {
        Ok(SinkStatus { state, pending, dead, dropped, error, .. }) => {
            let error = error.map(|error| format!(": {error}")).unwrap_or_default();
            let letters = if dead == 1 { "letter" } else { "letters" };
            format!("{state}, {pending} pending, {dead} dead {letters}, {} dropped{error}", dropped.spool_full)
        }
        Err(failure) => format!("unknown: {}", failure.messages().join("; ")),
    }
}

fn condition(rule: &Value) -> String {
    let duration = |field: &str| optional(rule[field].as_u64().map(format_seconds));
    let condition = match text(&rule["kind"]).as_str() {
        "flapping" => format!("{} disconnects within {}", rule["disconnects"], duration("window_s")),
        "online_share" => {
            format!("below {}% online for {}", optional(rule["below_percent"].as_f64()), duration("for_s"))
        }
        kind => format!("{kind} for {}", duration("for_s")),
    };

    let mut parts = vec![condition];
    parts.extend((rule["group"] == true).then(|| "grouped".to_owned()));
    parts.extend(rule["group_by"].as_str().map(|label| format!("grouped by {label}")));
    parts.extend((rule["include_never_connected"] == true).then(|| "including never connected".to_owned()));
    parts.join(", ")
}

fn mute_row(mute: &Value) -> Vec<String> {
    let [name, fleet, rule, remark] = ["name", "fleet", "rule", "remark"].map(|field| text(&mute[field]));
    let clients = text(mute.get("client_id").unwrap_or(&mute["client_id_pattern"]));
    cells(&[&name, &fleet, &rule, &clients, &time(mute["expires_at"].as_u64()), &remark])
}

impl RuleArguments {
    /// Adds the option to an error of the node, which names only the field.
    fn with_option(&self, failure: Failure) -> Failure {
        let options = [
            ("for_s", "--offline-for", self.offline_for),
            ("for_s", "--silent-for", self.silent_for),
            ("for_s", "--for", self.below_for),
            ("window_s", "--within", self.within),
        ];

        let advice = options.into_iter().find_map(|(field, option, seconds)| {
            let seconds = seconds?;
            let prefix = format!("422: {field}:");
            let is_named = failure.messages().iter().any(|message| message.starts_with(&prefix));
            is_named.then(|| format!("change {option}, which sets {field} to {seconds} seconds"))
        });
        let Some(advice) = advice else { return failure };
        Failure::from_messages([failure.messages().to_vec(), vec![advice]].concat())
    }

    /// Keeps the stored value of each omitted option that applies to this kind.
    fn body(&self, stored: &Value) -> Value {
        let (kind, for_s) = match (self.offline_for, self.silent_for, self.disconnects) {
            (Some(_), ..) => ("offline", self.offline_for),
            (_, Some(_), _) => ("silent", self.silent_for),
            (.., Some(_)) => ("flapping", None),
            _ => ("online_share", self.below_for),
        };

        let mut body = json!({
            "fleet": self.fleet, "kind": kind, "for_s": for_s, "disconnects": self.disconnects,
            "window_s": self.within, "below_percent": self.online_below, "group": self.group.then_some(true),
            "group_by": self.group_by, "include_never_connected": self.include_never_connected,
        });

        let keeps_grouping = !self.group && self.group_by.is_none() && !self.no_group;
        let kept = [
            ("for_s", stored["kind"] == kind),
            ("group", keeps_grouping && kind != "online_share"),
            ("group_by", keeps_grouping),
            ("include_never_connected", matches!(kind, "offline" | "online_share")),
        ];

        keep_omitted(&mut body, stored, kept);
        body
    }
}

impl MuteArguments {
    /// Keeps the stored value of each omitted option, so that extending a mute does not widen it.
    fn body(&self, stored: &Value) -> Value {
        let mut body = json!({
            "fleet": self.fleet, "rule": self.rule, "client_id_pattern": self.client_id, "client_id": self.device,
            "expires_in_s": self.lifetime, "remark": self.remark,
        });

        let keeps_devices = self.client_id.is_none() && self.device.is_none();
        let kept = [
            ("rule", stored["fleet"] == self.fleet),
            ("client_id", keeps_devices),
            ("client_id_pattern", keeps_devices),
            ("expires_at", self.lifetime.is_none()),
            ("remark", true),
        ];

        keep_omitted(&mut body, stored, kept);
        body
    }
}

/// Takes each field with whether it still applies.
fn keep_omitted(body: &mut Value, stored: &Value, fields: impl IntoIterator<Item = (&'static str, bool)>) {
    for (field, applies) in fields {
        if applies && body[field].is_null() {
            body[field] = stored[field].clone();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::{Command, FromArgMatches as _};

    fn edit(stored: &Value, options: &str) -> Option<Value> {
        let words = ["set", "r", "--fleet", "f"].into_iter().chain(options.split_whitespace());
        let matches = RuleArguments::augment_args(Command::new("set")).try_get_matches_from(words).ok()?;
        Some(RuleArguments::from_arg_matches(&matches).unwrap().body(stored))
    }

    fn parse(options: &str) -> Option<String> {
        edit(&Value::Null, options).as_ref().map(condition)
    }

    #[test]
    fn an_omitted_option_keeps_its_value_where_it_applies() {
        let stored =
            edit(&Value::Null, "--online-below 90 --for 5m --group-by site --include-never-connected").unwrap();
        for (options, expected) in [
            ("--online-below 80", "below 80% online for 5m, grouped by site, including never connected"),
            ("--offline-for 1h --group", "offline for 1h, grouped, including never connected"),
            ("--offline-for 1h --no-group --include-never-connected=false", "offline for 1h"),
            ("--disconnects 5 --within 1m", "5 disconnects within 1m, grouped by site"),
        ] {
            assert_eq!(condition(&edit(&stored, options).unwrap()), expected, "{options}");
        }
    }

    #[test]
    fn a_mute_of_a_device_does_not_cover_the_online_share() {
        let mutes = json!({"items": [
            {"name": "all", "fleet": "f"}, {"name": "device", "fleet": "f", "rule": "r", "client_id": "a"},
            {"name": "other-fleet", "fleet": "g"}, {"name": "other-rule", "fleet": "f", "rule": "s"},
        ]});
        let of = |kind: &str| mutes_of(&json!({"name": "r", "fleet": "f", "kind": kind}), &mutes).join(" ");
        assert_eq!([of("offline"), of("online_share")], ["all device", "all"]);
    }

    #[test]
    fn a_rule_takes_the_options_of_exactly_one_kind() {
        for (options, expected) in [
            ("--offline-for 600s --group", Some("offline for 10m, grouped")),
            ("--silent-for 1h", Some("silent for 1h")),
            ("--disconnects 5 --within 90s", Some("5 disconnects within 90s")),
            ("--online-below 99.5 --for 2m", Some("below 99.5% online for 2m")),
            ("--offline-for 5m --group-by site", Some("offline for 5m, grouped by site")),
            ("--offline-for 5m --include-never-connected", Some("offline for 5m, including never connected")),
            ("--offline-for 5m --group --group-by site", None),
            ("--silent-for 5m --include-never-connected", None),
            ("", None),
            ("--disconnects 5", None),
            ("--offline-for 1m --silent-for 1m", None),
            ("--offline-for 1m --for 1m", None),
            ("--offline-for 1m --within 1m", None),
        ] {
            assert_eq!(parse(options).as_deref(), expected, "{options}");
        }
    }
}
