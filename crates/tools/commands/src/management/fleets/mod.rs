//! Implements `rollcall fleets`, which defines fleets, and counts, lists and retires their devices.

pub mod alerts;
pub(super) mod definition;
pub mod roll_call;
mod selector;
mod webhook;

use super::{
    Api, Method,
    arguments::{Change, ListArguments, ManagementArguments},
    duration::parse_seconds,
    listing::Listing,
    received::Received,
    resources::print_warnings,
    table::{cells, optional, table, time},
};
use clap::{ArgGroup, Args, Subcommand};
use definition::{FLEETS, NameArguments, text};
use rollcall_api_model::{
    FleetCountList, FleetCounts, FleetDevice, FleetDevicePage, GivenRetirement, Resource, RetiredDevices,
};
use rollcall_terminal::{failure::Failure, output};
use selector::SelectorArguments;
use serde::de::DeserializeOwned;
use serde_json::json;
use std::time::Duration;

/// Scripts read the columns by position, so new ones go at the end.
const COUNTS_HEADER: [&str; 10] = [
    "fleet",
    "devices",
    "online",
    "offline",
    "never connected",
    "online share",
    "alerts",
    "muted",
    "share of all",
    "never-connected users",
];
/// Retiring a large part of a fleet takes many log entries.
const RETIRE_TIMEOUT: Duration = Duration::from_secs(300);

#[derive(Args, Debug)]
#[command(args_conflicts_with_subcommands = true)]
pub struct FleetsArguments {
    #[command(subcommand)]
    command: Option<FleetsCommand>,
    #[command(flatten)]
    api: ManagementArguments,
}

#[derive(Subcommand, Debug)]
enum FleetsCommand {
    /// List the fleets with their counts. This is the default.
    List(ListArguments),
    /// Show the definition and the counts of a fleet.
    Show(NameArguments),
    /// Create or replace a fleet.
    ///
    /// A device must match one of the client id patterns, one of the user patterns and all properties, as far as they
    /// are given.
    Set(Change<SetArguments>),
    /// Remove a fleet that has no alert rules or mutes.
    Remove(Change<NameArguments>),
    /// List the devices of a fleet. A list of offline devices starts with those that are offline longest.
    Devices(DevicesArguments),
    /// List the devices that disconnected most often in the last hour.
    Flapping(FlappingArguments),
    /// Remove offline devices from all their fleets and clear their alerts, until they connect again.
    Retire(RetireArguments),
}

#[derive(Args, Debug)]
#[command(group(ArgGroup::new("selector").args(["client_id", "username", "property"]).required(true).multiple(true)))]
struct SetArguments {
    #[command(flatten)]
    selector: SelectorArguments,
    /// A note for other operators.
    #[arg(long, value_name = "TEXT")]
    remark: Option<String>,
    #[command(flatten)]
    fleet: NameArguments,
}

#[derive(Args, Debug)]
struct DevicesArguments {
    /// Only devices in this state.
    #[arg(long, value_name = "STATE", value_parser = ["online", "offline", "never_connected"])]
    state: Option<String>,
    /// Only devices that have been offline for at least this long, such as `10m` or `2d`.
    #[arg(long, value_name = "DURATION", value_parser = parse_seconds)]
    offline_for: Option<u32>,
    /// Only client ids that contain this text.
    #[arg(long, value_name = "TEXT")]
    search: Option<String>,
    /// Maximum number of devices to list.
    #[arg(long, value_name = "N")]
    limit: Option<usize>,
    #[command(flatten)]
    fleet: NameArguments,
}

#[derive(Args, Debug)]
struct FlappingArguments {
    /// Maximum number of devices to list.
    #[arg(long, value_name = "N", default_value_t = 20)]
    limit: usize,
    #[command(flatten)]
    fleet: NameArguments,
}

#[derive(Args, Debug)]
struct RetireArguments {
    #[command(flatten)]
    fleet: NameArguments,
    /// The client ids, at most 1000.
    #[arg(value_name = "ID", required_unless_present = "offline_for")]
    ids: Vec<String>,
    /// Retire all devices that have been offline for at least this long, such as `30d`.
    #[arg(long, value_name = "DURATION", value_parser = parse_seconds, conflicts_with = "ids")]
    offline_for: Option<u32>,
}

pub fn run(arguments: &FleetsArguments) -> Result<(), Failure> {
    match &arguments.command {
        None => list(&arguments.api),
        Some(FleetsCommand::List(arguments)) => list(&arguments.api),
        Some(FleetsCommand::Show(fleet)) => show(fleet),
        Some(FleetsCommand::Set(arguments)) => set(arguments),
        Some(FleetsCommand::Remove(fleet)) => FLEETS.remove(fleet),
        Some(FleetsCommand::Devices(arguments)) => devices(arguments),
        Some(FleetsCommand::Flapping(arguments)) => flapping(arguments),
        Some(FleetsCommand::Retire(arguments)) => retire(arguments),
    }
}

fn list(arguments: &ManagementArguments) -> Result<(), Failure> {
    let list: Received<FleetCountList> = read_counts(&Api::new(arguments)?, "fleet-counts")?;
    for fleet in &list.body.not_ready {
        output::print_stderr(format_args!("fleet {fleet} is not listed, because its devices are still being counted"));
    }

    if arguments.json {
        return list.print_json(arguments.json_lines);
    }

    if list.body.fleets.is_empty() && list.body.not_ready.is_empty() {
        return output::line("no fleets; create one with `rollcall fleets set`");
    }

    print_share_note(&list.body.fleets);
    output::print(table(&COUNTS_HEADER, &list.body.fleets, counts_row))
}

/// Falls back to the plain counts, because the scan of the users can fail.
fn read_counts<T: DeserializeOwned>(api: &Api, path: &str) -> Result<T, Failure> {
    api.read(&format!("{path}?users=true")).or_else(|_| api.read(path))
}

fn counts_row(counts: &FleetCounts) -> Vec<String> {
    let FleetCounts { fleet, devices, online, offline, never_connected, alerts, muted_alerts, .. } = counts;
    let share = |percent: Option<f64>| optional(percent.map(|percent| format!("{percent}%")));
    let of_connected = share(counts.online_percent);
    let of_all = share(counts.online_percent_of_all);
    let users = optional(counts.never_connected_users);

    cells(&[fleet, devices, online, offline, never_connected, &of_connected, alerts, muted_alerts, &of_all, &users])
}

/// Explains the online share if it omits devices.
fn print_share_note(fleets: &[FleetCounts]) {
    if fleets.iter().any(|counts| counts.online > 0 && counts.never_connected > 0) {
        output::print_stderr(format_args!("the online share covers only the devices that have connected"));
    }
}

fn show(fleet: &NameArguments) -> Result<(), Failure> {
    let api = Api::new(&fleet.api)?;
    let path = FLEETS.path_of(&fleet.name);
    let mut stored: Received<Resource> = api.read(&path)?;
    let counts: Received<FleetCounts> = read_counts(&api, &format!("{path}/counts"))?;
    print_warnings(None, &stored.body.warnings);

    if fleet.api.json {
        stored.json["counts"] = counts.json;
        return output::json(stored.json);
    }

    let fields =
        [("client ids", "client_ids"), ("users", "usernames"), ("properties", "properties"), ("remark", "remark")];
    let selector = fields.map(|(label, field)| (label, text(&stored.json[field])));
    let rows: Vec<Vec<String>> = COUNTS_HEADER
        .into_iter()
        .zip(counts_row(&counts.body))
        .chain(selector)
        .filter(|(_, value)| !value.is_empty())
        .map(|(label, value)| vec![label.to_owned(), value])
        .collect();

    print_share_note(std::slice::from_ref(&counts.body));
    output::print(output::table(&["", ""], &rows, &mut Vec::new(), false))
}

fn set(change: &Change<SetArguments>) -> Result<(), Failure> {
    let SetArguments { selector, remark, fleet } = &change.of;
    let mut body = selector.body()?.unwrap_or_default();
    body["remark"] = json!(remark);
    FLEETS.put(fleet, body, change.dry_run)
}

fn device_listing(path: &str) -> Listing<'_, FleetDevicePage> {
    Listing {
        path,
        next: |page| page.cursor,
        cursor_parameter: "cursor",
        unanswered: |_| &[],
        header: &["client", "state", "since", "reason", "disconnects in 1h", "alerts"],
        row: device_row,
    }
}

fn device_row(FleetDevice { client_id, state, since, reason, disconnects, alerts }: &FleetDevice) -> Vec<String> {
    cells(&[client_id, state, &time(*since), &optional(reason.as_ref()), disconnects, alerts])
}

fn devices(DevicesArguments { state, offline_for, search, limit, fleet }: &DevicesArguments) -> Result<(), Failure> {
    let path = format!("{}/devices", FLEETS.path_of(&fleet.name));
    let offline_for = offline_for.map(|seconds| seconds.to_string());
    let filters = [("state", state), ("offline_for_s", &offline_for), ("search", search)];
    device_listing(&path).print(&fleet.api, &filters, *limit)
}

fn flapping(FlappingArguments { limit, fleet }: &FlappingArguments) -> Result<(), Failure> {
    device_listing(&format!("{}/flapping", FLEETS.path_of(&fleet.name))).print(&fleet.api, &[], Some(*limit))
}

fn retire(RetireArguments { fleet, ids, offline_for }: &RetireArguments) -> Result<(), Failure> {
    let path = format!("{}/retire", FLEETS.path_of(&fleet.name));
    let body = json!(GivenRetirement { client_ids: ids.clone(), offline_for_s: *offline_for });
    let response = Api::streaming(&fleet.api, RETIRE_TIMEOUT)?.send(Method::Post, &path, &[], &body.to_string())?;
    let response: Received<RetiredDevices> =
        serde_json::from_slice(&response).map_err(|_| Failure::new("the response has no number of devices"))?;
    let retired = response.body.retired;
    let sentence = format!("{retired} {} retired", if retired == 1 { "device is" } else { "devices are" });
    output::print_result(fleet.api.json, &response.json, sentence)?;

    let mut skipped = Vec::new();
    for (ids, reason) in [(&response.body.online, "online"), (&response.body.not_members, "not in this fleet")] {
        skipped.extend(ids.iter().map(|id| format!("skipped {}: it is {reason}", output::printable(id))));
    }

    if skipped.is_empty() { Ok(()) } else { Err(Failure::from_messages(skipped)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_columns_follow_the_original_ones() {
        let counts = FleetCounts {
            fleet: "pumps".to_owned(),
            devices: 10,
            online: 1,
            offline: 0,
            never_connected: 9,
            online_percent: Some(100.0),
            online_percent_of_all: Some(10.0),
            never_connected_users: Some(2),
            alerts: 4,
            muted_alerts: 3,
        };

        assert_eq!(counts_row(&counts).join(" "), "pumps 10 1 0 9 100% 4 3 10% 2");
    }
}
