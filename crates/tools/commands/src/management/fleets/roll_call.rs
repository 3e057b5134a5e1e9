//! Implements `rollcall roll-call`, which reports the devices of a fleet or a sheet that are not online.

use super::definition::FLEETS;
use crate::management::{
    Api, Method,
    arguments::ManagementArguments,
    devices::transfer::read_file,
    listing::parameters,
    no_match::suggestion,
    received::Received,
    table::{cells, optional, table, time},
};
use clap::{ArgGroup, Args, builder::NonEmptyStringValueParser};
use rollcall_api_model::{
    FleetLabels, GivenRollCall, LabelCount, LabelCounts, LastRejection, MissingDevice, MissingUser, RollCall,
};
use rollcall_client::http::encode_segment;
use rollcall_import::sheet::{Sheet, SheetOptions, UnknownColumns, describe_error};
use rollcall_terminal::{
    failure::Failure,
    output::{self, printable},
};
use serde_json::json;
use std::{
    io::{self, IsTerminal as _, Write as _},
    path::{Path, PathBuf},
    time::Duration,
};

/// A large fleet takes several scans, which wait for those of other callers.
const TIMEOUT: Duration = Duration::from_secs(60);
const MISTAKES_SHOWN: usize = 20;
const MISSING_HEADER: [&str; 6] = ["client", "state", "last seen", "disconnect reason", "rejected", "labels"];

#[derive(Args, Debug)]
#[command(group(ArgGroup::new("devices").args(["fleet", "sheet"]).required(true)))]
pub struct RollCallArguments {
    /// The name of the fleet.
    #[arg(value_name = "FLEET", value_parser = NonEmptyStringValueParser::new())]
    fleet: Option<String>,
    /// Call the client ids of this CSV, .xlsx or .ods file instead of a fleet. Only the ids are sent.
    #[arg(long, value_name = "FILE")]
    sheet: Option<PathBuf>,
    /// The name of the sheet's column with the client ids.
    #[arg(long, value_name = "NAME", requires = "sheet")]
    id_column: Option<String>,
    /// Count the devices for each value of this label, worst first, instead of listing them.
    #[arg(long, value_name = "LABEL", value_parser = NonEmptyStringValueParser::new())]
    by: Option<String>,
    /// Only devices with this label; `site=` selects those that have no site.
    #[arg(long, value_name = "LABEL=VALUE", value_parser = parse_label, conflicts_with = "by")]
    only: Option<(String, String)>,
    /// Maximum number of rows.
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u16).range(1..=10_000))]
    limit: u16,
    /// Print all rows as CSV.
    #[arg(long, conflicts_with_all = ["json", "json_lines", "limit"])]
    csv: bool,
    #[command(flatten)]
    api: ManagementArguments,
}

fn parse_label(pair: &str) -> Result<(String, String), &'static str> {
    let (label, value) = pair.split_once('=').filter(|(label, _)| !label.is_empty()).ok_or("expected LABEL=VALUE")?;
    Ok((label.to_owned(), value.to_owned()))
}

pub fn run(arguments: &RollCallArguments) -> Result<(), Failure> {
    let response = request(arguments)?;
    if arguments.csv {
        return print_csv(&response);
    }

    let received: Received<RollCall> =
        serde_json::from_slice(&response).map_err(|_| Failure::new("the response is not a roll call"))?;
    let report = &received.body;
    for node in &report.unanswered {
        output::print_stderr(format_args!("{} did not respond: its rejections are missing", printable(node)));
    }

    if arguments.api.json {
        return output::json(&received.json);
    }

    output::line(printable(&report.summary))?;
    if report.categories.iter().any(|category| category.best_effort) {
        output::line("rejections are best effort: nodes keep only recent ones, until they restart")?;
    }

    if let Some((label, value)) = &arguments.only
        && report.devices == 0
    {
        output::print_stderr(no_match_hint(label, value));
    }

    if let Some(hint) = misspelling(arguments, report) {
        output::print_stderr(hint);
    }

    match &arguments.by {
        Some(label) => print_values(label, &report.values, arguments.limit.into()),
        None => print_missing(report),
    }
}

/// Names the label or the value that the user may have meant, if the fleet has none like the given one.
fn misspelling(arguments: &RollCallArguments, report: &RollCall) -> Option<String> {
    let (only_label, value) = arguments.only.clone().unzip();
    let label = arguments.by.clone().or(only_label)?;
    let has_found_label = match &value {
        Some(value) => !value.is_empty() && report.devices > 0,
        None => report.values.iter().any(|row| row.value.is_some()),
    };

    let fleet = FLEETS.path_of(arguments.fleet.as_ref().filter(|_| !has_found_label)?);
    let api = Api::new(&arguments.api).ok()?;

    let FleetLabels { labels } = api.read(&format!("{fleet}/labels")).ok()?;
    if !labels.contains(&label) {
        let hint = suggestion(&label, &labels);
        return (value.is_some() || !hint.is_empty()).then(|| format!("the fleet has no label {label:?}{hint}"));
    }

    let value = value.filter(|value| !value.is_empty())?;
    let counts: LabelCounts = api.read(&format!("{fleet}/label-counts?label={}", encode_segment(&label))).ok()?;
    let hint = suggestion(&value, &Vec::from_iter(counts.values.into_iter().filter_map(|row| row.value)));

    hint.strip_prefix("; ").map(str::to_owned)
}

fn no_match_hint(label: &str, value: &str) -> String {
    if value.is_empty() {
        return format!("no device lacks the label {label:?}");
    }

    format!(
        "no device has the label {label:?} with the value {value:?}; both are case-sensitive, and --by lists the values"
    )
}

/// A file or a pipe gets the exact bytes. Only a terminal needs control characters escaped.
fn print_csv(file: &[u8]) -> Result<(), Failure> {
    let mut out = io::stdout();
    if out.is_terminal() {
        return output::print(String::from_utf8_lossy(file).replace("\r\n", "\n"));
    }

    match out.write_all(file).and_then(|()| out.flush()) {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Err(Failure::from_messages(Vec::new())),
        result => result.map_err(|error| Failure::io("cannot write to standard output", &error)),
    }
}

fn request(arguments: &RollCallArguments) -> Result<Vec<u8>, Failure> {
    let (only_label, value) = arguments.only.clone().unzip();
    let label = arguments.by.clone().or(only_label);
    let size = if arguments.csv { "format=csv".to_owned() } else { format!("limit={}", arguments.limit) };
    let query = format!("{size}{}", parameters(&[("label", &label), ("value", &value)]));

    let Some(sheet) = &arguments.sheet else {
        let fleet = FLEETS.path_of(arguments.fleet.as_deref().unwrap_or_default());
        return Api::with_timeout(&arguments.api, TIMEOUT)?.get(&format!("{fleet}/roll-call?{query}"));
    };

    let body = json!(GivenRollCall { client_ids: client_ids(sheet, arguments.id_column.clone())? }).to_string();
    Api::with_timeout(&arguments.api, TIMEOUT)?.send(Method::Post, &format!("roll-call?{query}"), &[], &body)
}

/// A mistake in another cell, such as a password, must not prevent the roll call.
fn client_ids(path: &Path, id_column: Option<String>) -> Result<Vec<String>, Failure> {
    let options = SheetOptions { id_column, unknown: Some(UnknownColumns::Skip), ..SheetOptions::default() };
    let sheet = Sheet::read(&read_file(path, &options)?, &options);

    let name = path.display();
    let mut mistakes: Vec<String> =
        sheet.errors.to_errors().iter().map(|error| format!("{name}: {}", describe_error(error))).collect();
    mistakes.truncate(MISTAKES_SHOWN);

    if sheet.client_ids.is_empty() {
        mistakes.push(format!("{name} has no client ids"));
        return Err(Failure::from_messages(mistakes));
    }

    if !mistakes.is_empty() {
        output::print_stderr("warning: the sheet has mistakes, so the roll call may omit rows");
        for mistake in &mistakes {
            output::print_stderr(printable(mistake));
        }
    }

    Ok(sheet.client_ids)
}

fn print_values(label: &str, values: &[LabelCount], limit: usize) -> Result<(), Failure> {
    let (labelled, lacking): (Vec<_>, Vec<_>) = values.iter().partition(|row| row.value.is_some());
    if labelled.is_empty() {
        output::print_stderr(format_args!("no device has the label {label:?}; names are case-sensitive"));
    }

    let row = |row: &LabelCount| {
        let value = row.value.as_deref().unwrap_or("(no label)");
        let share = format!("{}%", row.online_percent_of_all);
        cells(&[&value, &row.devices, &row.online, &row.offline, &row.never_connected, &share])
    };
    let label = printable(label);
    let header = [&*label, "devices", "online", "offline", "never connected", "share of all"];

    output::line("")?;
    output::print(table(&header, labelled.iter().take(limit).chain(&lacking).copied(), row))?;
    print_omitted(labelled.len().saturating_sub(limit) as u64, "values");
    Ok(())
}

fn print_missing(report: &RollCall) -> Result<(), Failure> {
    if !report.missing.is_empty() {
        output::line("")?;
        output::print(table(&MISSING_HEADER, &report.missing, device_row))?;
        print_omitted((report.offline + report.never_connected).saturating_sub(report.missing.len() as u64), "devices");
    }

    if !report.missing_users.is_empty() {
        let row = |user: &MissingUser| vec![user.username.clone(), rejection(user.rejection.as_ref())];
        output::line("")?;
        output::print(table(&["user without a device", "rejected"], &report.missing_users, row))?;
        print_omitted(report.never_connected_users.saturating_sub(report.missing_users.len() as u64), "users");
    }

    Ok(())
}

fn device_row(device: &MissingDevice) -> Vec<String> {
    let labels: Vec<String> = device.labels.iter().map(|(name, value)| format!("{name}={value}")).collect();

    cells(&[
        &device.client_id,
        &device.state,
        &time(device.last_seen),
        &optional(device.reason.as_ref()),
        &rejection(device.rejection.as_ref()),
        &labels.join(", "),
    ])
}

fn rejection(rejection: Option<&LastRejection>) -> String {
    optional(rejection.map(|rejection| &rejection.reason))
}

fn print_omitted(count: u64, noun: &str) {
    if count > 0 {
        output::print_stderr(format_args!("{noun} not shown: {count}; use --limit, or --csv for all"));
    }
}
