//! Implements `rollcall limits`, which changes single keys of the resource that overrides `[limits]`.

use super::{
    Api, Method,
    arguments::{Change, ListArguments, ManagementArguments},
    received::Received,
    table::{cells, optional, table},
};
use clap::{Args, Subcommand};
use rollcall_api_model::{NodeSetting, NodeSettings, Resource, Resources};
use rollcall_client::http::encode_segment;
use rollcall_quota::{Limits, OVERRIDABLE_KEYS, Preset, check_overridable};
use rollcall_terminal::{duration, failure::Failure, output};
use serde_json::{Map, Value, json};

const KIND: &str = "limits";
const DEFAULT_NAME: &str = "default";
const SECTION_PREFIX: &str = "limits.";
/// How often a change is tried while other changes come first.
const ATTEMPTS_MAX: usize = 8;
const SIZE_UNITS: [(&str, u64); 8] = [
    ("KiB", 1 << 10),
    ("MiB", 1 << 20),
    ("GiB", 1 << 30),
    ("TiB", 1 << 40),
    ("KB", 1_000),
    ("MB", 1_000_000),
    ("GB", 1_000_000_000),
    ("TB", 1_000_000_000_000),
];

type Overrides = Map<String, Value>;

#[derive(Subcommand, Debug)]
pub enum LimitsCommand {
    /// List the limits that can be overridden, with their values in force on the addressed node.
    List(ListArguments),
    /// Override limits on all nodes. The other overrides stay.
    Set(Change<SetArguments>),
    /// Remove overrides, so that each node's configuration applies again.
    Remove(Change<RemoveArguments>),
}

#[derive(Args, Debug)]
pub struct SetArguments {
    /// A limit and its value, such as `inbox_bytes=8GiB`, `session_expiry_max_s=30d` or `queue_full=reject`.
    #[arg(value_name = "KEY=VALUE", required = true, value_parser = parse_assignment)]
    assignments: Vec<(String, Value)>,
    #[command(flatten)]
    api: ManagementArguments,
}

#[derive(Args, Debug)]
pub struct RemoveArguments {
    /// A limit, such as `inbox_bytes`.
    #[arg(value_name = "KEY", required = true, value_parser = parse_key)]
    keys: Vec<String>,
    #[command(flatten)]
    api: ManagementArguments,
}

pub fn run(command: &LimitsCommand) -> Result<(), Failure> {
    match command {
        LimitsCommand::List(arguments) => list(&arguments.api),
        LimitsCommand::Set(Change { of, dry_run }) => set(of, *dry_run),
        LimitsCommand::Remove(Change { of, dry_run }) => remove(of, *dry_run),
    }
}

fn list(arguments: &ManagementArguments) -> Result<(), Failure> {
    let NodeSettings { settings, .. } = Api::new(arguments)?.read("settings")?;
    let find = |key: &'static str| {
        let setting = settings.iter().find(|setting| setting.key.strip_prefix(SECTION_PREFIX) == Some(key))?;
        Some((key, setting))
    };
    let limits: Vec<(&str, &NodeSetting)> = OVERRIDABLE_KEYS.into_iter().filter_map(find).collect();

    if arguments.json {
        let objects: Vec<Value> = limits.iter().map(|(_, setting)| json!(setting)).collect();
        return output::json_list(KIND, &objects, arguments.json_lines);
    }

    let number = |key| find(key)?.1.value.as_ref()?.parse().ok();
    let queues = Limits {
        client_queue_bytes: number("client_queue_bytes"),
        client_queue_messages: number("client_queue_messages"),
        ..Limits::default()
    };

    output::print(table(&["key", "value", "from"], limits, |(key, setting)| {
        match queue_default(key, &queues).filter(|_| setting.value.is_none()) {
            Some(default) => cells(&[&key, &default, &setting.origin]),
            None => cells(&[&key, &optional(setting.value.as_ref()), &setting.origin]),
        }
    }))
}

/// Describes a queue limit that is not set, whose value depends on the kind of queue.
fn queue_default(key: &str, limits: &Limits) -> Option<String> {
    let describe = |size| if size == 0 { "unlimited".to_owned() } else { format!("{size}") };
    let persistent = limits.persistent_queue();

    match key {
        "client_queue_bytes" => {
            let memory = limits.memory_queue();
            Some(format!("{} if persistent, otherwise {}", describe(persistent.bytes), describe(memory.bytes)))
        }
        // A queue in memory grows beyond its nominal length whenever persistent queues have no message limit.
        "client_queue_messages" => Some(describe(persistent.messages)),
        _ => None,
    }
}

fn set(SetArguments { assignments, api }: &SetArguments, is_dry_run: bool) -> Result<(), Failure> {
    let mut given = Overrides::new();
    for (key, value) in assignments {
        if given.insert(key.clone(), value.clone()).is_some() {
            return Err(Failure::new(format!("{key} is given twice")).with_exit_code(2));
        }
    }

    let lines: Vec<String> = assignments.iter().map(|(key, value)| describe_override(key, value)).collect();
    change(api, is_dry_run, &lines.join("\n"), |overrides| {
        overrides.extend(given.clone());
        Ok(())
    })
}

/// A preset replaces a 0 with a limit of its own. Only the node knows whether it has one.
fn describe_override(key: &str, value: &Value) -> String {
    let limits = Limits { preset: Preset::Tdmq, connections: 1, ..Limits::default() };
    let is_derived = json!(limits.effective())[key] != json!(limits)[key];

    if *value == 0 && is_derived {
        return format!("{key} is unlimited on all nodes, unless limits.preset derives it; see `rollcall limits`");
    }

    if *value == 0 && key != "burst_percent" {
        return format!("{key} is 0 on all nodes, which means no limit");
    }

    format!("{key} is {value} on all nodes")
}

fn remove(RemoveArguments { keys, api }: &RemoveArguments, is_dry_run: bool) -> Result<(), Failure> {
    let lines: Vec<String> = keys.iter().map(|key| format!("{key} is no longer overridden")).collect();
    change(api, is_dry_run, &lines.join("\n"), |overrides| {
        if let Some(key) = keys.iter().find(|key| !overrides.contains_key(*key)) {
            return Err(Failure::new(format!("{key} is not overridden; nothing was changed")));
        }

        overrides.retain(|key, _| !keys.contains(key));
        Ok(())
    })
}

/// Edits the stored overrides. The write is conditional, so that it cannot undo a concurrent change of another key.
fn change(
    arguments: &ManagementArguments,
    is_dry_run: bool,
    result: &str,
    edit: impl Fn(&mut Overrides) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let api = Api::new(arguments)?;
    let is_conflict = |failure: &Failure| failure.messages().iter().any(|message| message.starts_with("412"));

    for _ in 0..ATTEMPTS_MAX {
        let Stored { path, etag, mut overrides } = read_stored(&api)?;
        edit(&mut overrides)?;

        let body = Value::Object(overrides).to_string();
        let condition = [etag.as_deref().map_or(("If-None-Match", "*"), |etag| ("If-Match", etag))];
        let outcome = if is_dry_run {
            api.dry_run_put(arguments, &path, &condition, &body)
        } else {
            api.send(Method::Put, &path, &condition, &body)
                .and_then(|response| output::print_result(arguments.json, &parse_resource(&response)?.json, result))
        };

        if !outcome.as_ref().is_err_and(is_conflict) {
            return outcome;
        }
    }

    Err(Failure::new("other requests keep changing the limits; this change was not applied, so retry it"))
}

struct Stored {
    path: String,
    /// `None` if the resource does not exist yet.
    etag: Option<String>,
    overrides: Overrides,
}

/// The cluster has at most one such resource, under any name.
fn read_stored(api: &Api) -> Result<Stored, Failure> {
    let list: Resources = api.read(KIND)?;
    let Some(listed) = list.items.first() else {
        return Ok(Stored { path: format!("{KIND}/{DEFAULT_NAME}"), etag: None, overrides: Overrides::new() });
    };

    let path = format!("{KIND}/{}", encode_segment(&listed.name));
    let response = api.request(&path);
    let header = response.as_ref().ok().and_then(|response| response.headers().get("etag"));
    let etag = header.and_then(|etag| etag.to_str().ok()).map(str::to_owned);

    let overrides = parse_resource(&api.read_response(response)?)?.body.fields;
    Ok(Stored { path, etag, overrides })
}

fn parse_resource(response: &[u8]) -> Result<Received<Resource>, Failure> {
    serde_json::from_slice(response).map_err(|_| Failure::new("the response is not a resource"))
}

/// Accepts a key with or without its section, because the manual and `rollcall settings` print both.
fn parse_key(text: &str) -> Result<String, String> {
    let key = text.strip_prefix(SECTION_PREFIX).unwrap_or(text);
    check_overridable(key).map_err(|error| error.to_string())?;
    Ok(key.to_owned())
}

fn parse_assignment(text: &str) -> Result<(String, Value), String> {
    let (key, value) = text.split_once('=').ok_or("expected KEY=VALUE, such as inbox_bytes=8GiB")?;
    let key = parse_key(key.trim())?;
    let value = value.trim();

    if key == "queue_full" {
        return Ok((key, json!(value.trim_matches('"'))));
    }

    let number = parse_number(&key, &value.replace('_', ""))?;
    Ok((key, json!(number)))
}

fn parse_number(key: &str, text: &str) -> Result<u64, &'static str> {
    if let Ok(number) = text.parse() {
        return Ok(number);
    }

    if key.ends_with("_s") {
        return duration::parse_seconds(text);
    }

    if key.ends_with("_bytes") {
        let in_unit =
            |(unit, size): (&str, u64)| text.strip_suffix(unit)?.trim().parse::<u64>().ok()?.checked_mul(size);
        let bytes = SIZE_UNITS.into_iter().find_map(in_unit);
        return bytes.ok_or("expected a whole number of bytes, or one with a unit such as MiB, GiB or GB");
    }

    Err("expected a whole number; 0 turns a limit off")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_zero_that_a_preset_may_replace_is_not_reported_as_the_limit() {
        assert!(describe_override("connects_per_second", &json!(0)).contains("unless limits.preset"));
        assert_eq!(describe_override("connects_per_second", &json!(9)), "connects_per_second is 9 on all nodes");
        assert_eq!(describe_override("connections", &json!(0)), "connections is 0 on all nodes, which means no limit");
    }

    #[test]
    fn a_queue_limit_that_is_not_set_shows_both_defaults() {
        let shown = queue_default("client_queue_bytes", &Limits::default());
        assert_eq!(shown.as_deref(), Some("unlimited if persistent, otherwise 67108864"));
    }

    #[test]
    fn a_value_may_have_the_unit_of_its_key() {
        for (text, key, value) in [
            ("inbox_bytes=8GiB", "inbox_bytes", json!(8_u64 << 30)),
            ("limits.client_queue_bytes = 400 MB", "client_queue_bytes", json!(400_000_000)),
            ("session_expiry_max_s=30d", "session_expiry_max_s", json!(2_592_000)),
            ("keep_alive_max_s=60", "keep_alive_max_s", json!(60)),
            ("connections=100_000", "connections", json!(100_000)),
            ("queue_full=\"reject\"", "queue_full", json!("reject")),
        ] {
            assert_eq!(parse_assignment(text), Ok((key.to_owned(), value)));
        }
    }

    #[test]
    fn a_mistake_is_explained() {
        for (text, expected) in [
            ("inbox_bytes", "expected KEY=VALUE"),
            ("inbox_bytes=", "expected a whole number of bytes"),
            ("inbox_bytes=1.5GiB", "expected a whole number of bytes"),
            ("inbox_bytes=99999999999TiB", "expected a whole number of bytes"),
            ("connections=-1", "expected a whole number"),
            ("connections=1MiB", "expected a whole number"),
            ("packet_bytes_max=500", "cannot be overridden"),
            ("revision=5", "unknown limit"),
        ] {
            assert!(parse_assignment(text).unwrap_err().starts_with(expected), "{text}");
        }
    }
}
