//! Applies environment variables, which override the file. Their form is `ROLLCALL_<SECTION>__<KEY>`, with two
//! underscores between levels and a number as the index in a list of tables
//! (`ROLLCALL_AUTH__BOOTSTRAP_USERS__0__PASSWORD`).
//!
//! Strings are used verbatim. A list is either TOML or comma-separated, and a list of tables must be TOML. The caller
//! passes the variables in; this module never reads the process environment.

use crate::{
    file::MergedConfig,
    keys::{self, KEYS, Key, ValueKind},
    origin::Origin,
    secret::Secret,
    sections::integration::IntegrationConfig,
};
use rollcall_quota::INBOX_BYTES_DEFAULT_MIN;
use rollcall_text_files::split_list;
use std::path::PathBuf;
use toml::{Table, Value};

const PREFIX: &str = "ROLLCALL_";
const ADMIN_PASSWORD: &str = "ROLLCALL_ADMIN_PASSWORD";
const ADMIN_PASSWORD_FILE: &str = "ROLLCALL_ADMIN_PASSWORD_FILE";
/// This setting has no configuration key, because the Helm chart also sets it for older images, which reject unknown
/// keys.
const ADMIN_FIREWALLED: &str = "ROLLCALL_ADMIN_FIREWALLED";
/// Set by the Helm chart. It has no configuration key, so older images ignore it.
const SHARED_SEEDS: &str = "ROLLCALL_SHARED_SEEDS";
/// The default of `node.stop_timeout_s`. The Helm chart and the systemd unit set it; older images ignore it, whereas
/// they would reject the key.
const STOP_TIMEOUT: &str = "ROLLCALL_STOP_TIMEOUT_S";
/// The default of `node.console_url`, where the node's own name is not known outside. Older images ignore it.
const DEFAULT_CONSOLE_URL: &str = "ROLLCALL_DEFAULT_CONSOLE_URL";
/// The environment variable for the size of the data volume, as a Kubernetes quantity. It has no configuration key. An
/// upgrade cannot resize the volume, so the defaults of `limits.inbox_bytes` and `integration.spool_bytes` are lowered
/// to fit it.
const VOLUME_SIZE: &str = "ROLLCALL_VOLUME_SIZE";
/// The disk space needed per byte of `limits.inbox_bytes`. The journal may grow to three times that limit, and
/// snapshots and the other Raft groups also need space.
const VOLUME_PER_INBOX_BYTE: u64 = 4;
/// The disk space reserved for everything except spools, even if `limits.inbox_bytes` is small.
const RESERVED_BYTES_MIN: u64 = 4 << 30;
/// Spools get the volume size divided by this even if the whole volume is reserved, as it is by default up to 16 GiB.
const SPOOL_SHARE_DIVISOR: u64 = 16;
/// Maximum entries that variables may create in one list of tables.
const LIST_ENTRIES_MAX: usize = 1_000;

/// Settings that exist only as environment variables.
#[derive(Default)]
pub(crate) struct EnvOnlySettings {
    pub(crate) admin_password: Option<Secret>,
    pub(crate) admin_password_file: Option<PathBuf>,
    pub(crate) admin_firewalled: bool,
    pub(crate) shared_seeds: bool,
    pub(crate) volume_bytes: Option<u64>,
}

/// Applies the variables on top of the values from the file, sorted by name.
pub(crate) fn apply(
    merged: &mut MergedConfig,
    environment: impl IntoIterator<Item = (String, String)>,
) -> EnvOnlySettings {
    let mut special = EnvOnlySettings::default();
    let mut variables: Vec<(String, String)> =
        environment.into_iter().filter(|(name, _)| name.starts_with(PREFIX)).collect();

    // A whole list sorts before its entries because its name is shorter. Indexes sort numerically, so 10 follows 2.
    variables.sort_by(|a, b| sort_key(&a.0).cmp(&sort_key(&b.0)));
    for (name, value) in variables {
        match name.as_str() {
            ADMIN_PASSWORD => special.admin_password = Some(Secret::new(value)),
            ADMIN_PASSWORD_FILE if value.is_empty() => {}
            ADMIN_PASSWORD_FILE => special.admin_password_file = Some(PathBuf::from(value)),
            VOLUME_SIZE => match parse_byte_size(&value) {
                Some(bytes) => {
                    special.volume_bytes = Some(bytes);
                    fit_limits_to_volume(merged, bytes);
                }
                None => merged.problems.push(format!("{VOLUME_SIZE} must be a size such as 8Gi, not {value:?}")),
            },
            SHARED_SEEDS => special.shared_seeds = value == "true",
            STOP_TIMEOUT => set_default(merged, "node.stop_timeout_s", &value, STOP_TIMEOUT),
            DEFAULT_CONSOLE_URL => set_default(merged, "node.console_url", &value, DEFAULT_CONSOLE_URL),
            ADMIN_FIREWALLED => match value.to_ascii_lowercase().parse() {
                Ok(firewalled) => special.admin_firewalled = firewalled,
                Err(_) => merged.problems.push(format!("{ADMIN_FIREWALLED} must be true or false, not {value:?}")),
            },
            _ => {
                if let Err(sentence) = apply_variable(merged, &name, &value) {
                    merged.problems.push(sentence);
                }
            }
        }
    }

    special
}

/// Lowers the defaults of `limits.inbox_bytes` and `integration.spool_bytes` to fit the data volume. Spools never
/// reduce the inbox limit below its lowest default. The chart checks an explicit spool size against the same
/// reservation.
fn fit_limits_to_volume(merged: &mut MergedConfig, volume_bytes: u64) {
    let inbox_default = INBOX_BYTES_DEFAULT_MIN;
    let inbox_share = volume_bytes / VOLUME_PER_INBOX_BYTE;
    lower_default(merged, "limits.inbox_bytes", inbox_default, inbox_share);

    // Unlimited inboxes (0) reserve as much as the lowest default.
    let inbox_bytes = merged.table.get("limits").and_then(|limits| limits.get("inbox_bytes")?.as_integer());
    let inbox_bytes = inbox_bytes.and_then(|bytes| u64::try_from(bytes).ok()).filter(|bytes| *bytes > 0);
    let reserved = inbox_bytes.unwrap_or(inbox_default).saturating_mul(VOLUME_PER_INBOX_BYTE).max(RESERVED_BYTES_MIN);
    // Only half of the rest, because the spool limit is soft and spool files are deleted with a delay.
    let spool_share = (volume_bytes.saturating_sub(reserved) / 2).max(volume_bytes / SPOOL_SHARE_DIVISOR);
    lower_default(merged, "integration.spool_bytes", IntegrationConfig::default().spool_bytes, spool_share);
}

/// Lowers the default of `key` to `max`.
fn lower_default(merged: &mut MergedConfig, key: &str, default: u64, max: u64) {
    if max < default {
        set_default(merged, key, &max.max(1).to_string(), VOLUME_SIZE);
    }
}

/// Sets `key` on behalf of the variable `origin`. An explicit value is kept: variables are applied in name order, so the
/// one that sets this key has already been applied.
fn set_default(merged: &mut MergedConfig, key: &str, value: &str, origin: &str) {
    if !merged.origins.contains_key(key) {
        match apply_variable(merged, &variable_name(key), value) {
            Ok(()) => _ = merged.origins.insert(key.to_owned(), Origin::Environment(origin.to_owned())),
            Err(sentence) => merged.problems.push(sentence.replace(&variable_name(key), origin)),
        }
    }
}

/// Parses a Kubernetes quantity such as `8Gi` or `1.5T` into bytes.
#[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss)] // positive, and the cast saturates
fn parse_byte_size(size: &str) -> Option<u64> {
    let (size, base) = size.strip_suffix('i').map_or((size, 1000_f64), |size| (size, 1024_f64));
    let (number, power) =
        "KMGTPE".chars().zip(1..).find_map(|(unit, power)| Some((size.strip_suffix(unit)?, power)))?;
    let number = number.parse::<f64>().ok().filter(|number| *number > 0.0)?;
    Some((number * base.powi(power)) as u64)
}

fn sort_key(name: &str) -> Vec<(usize, &str)> {
    name.split("__").map(|part| (part.parse::<usize>().unwrap_or(0), part)).collect()
}

/// One segment of a key path.
#[derive(Clone, Debug)]
enum PathSegment {
    Name(String),
    Index(usize),
}

fn apply_variable(merged: &mut MergedConfig, variable: &str, text: &str) -> Result<(), String> {
    let Some(rest) = variable.strip_prefix(PREFIX) else { return Ok(()) };
    if !rest.contains("__") {
        // A variable without `__` is an error only if it is a known key written with single underscores. Others are
        // ignored, because container platforms inject variables such as ROLLCALL_SERVICE_HOST.
        return match KEYS.iter().map(|key| variable_name(key.path)).find(|known| known.replace("__", "_") == variable) {
            Some(known) => Err(format!("unknown environment variable {variable}; did you mean {known}?")),
            None => Ok(()),
        };
    }

    let steps: Vec<PathSegment> = rest
        .split("__")
        .map(|part| match part.parse() {
            Ok(place) => PathSegment::Index(place),
            Err(_) => PathSegment::Name(part.to_lowercase()),
        })
        .collect();

    let mut pattern = String::new();
    let mut place = String::new();
    for step in &steps {
        match step {
            PathSegment::Name(name) => {
                let dot = if pattern.is_empty() { "" } else { "." };
                pattern += &format!("{dot}{name}");
                place += &format!("{dot}{name}");
            }
            PathSegment::Index(index) => {
                pattern += "[]";
                place += &format!("[{index}]");
            }
        }
    }

    let Some(key) = keys::find(&pattern) else {
        let hint = keys::nearest_path(&pattern)
            .map(|known| format!("; did you mean {}?", variable_name(known)))
            .unwrap_or_default();
        return Err(format!("unknown key in environment variable {variable}{hint}"));
    };

    let value = parse_value(key, variable, text)?;
    if let Value::Array(entries) = &value
        && key.kind == ValueKind::Tables
    {
        check_entries(key, variable, entries)?;
        merged.origins.retain(|set, _| !set.starts_with(&format!("{place}[")));
    } else {
        keys::check(key, variable, &value)?;
    }

    insert(&mut merged.table, variable, &steps, value)?;
    merged.origins.insert(place, Origin::Environment(variable.to_owned()));
    Ok(())
}

/// Returns the name of the variable that sets a key. `N` stands for a list index.
pub(crate) fn variable_name(path: &str) -> String {
    format!("{PREFIX}{}", path.replace("[]", ".N").replace('.', "__").to_uppercase())
}

fn parse_value(key: &Key, variable: &str, text: &str) -> Result<Value, String> {
    let is_toml = text.trim_start().starts_with('[');
    let as_toml = || {
        format!("value = {text}")
            .parse::<Table>()
            .ok()
            .and_then(|mut table| table.remove("value"))
            .ok_or_else(|| format!("{variable} must be a TOML array"))
    };

    match key.kind {
        ValueKind::Text
        | ValueKind::Secret
        | ValueKind::Path
        | ValueKind::Choice(_)
        | ValueKind::Address
        | ValueKind::Listener => Ok(Value::String(text.to_owned())),
        ValueKind::Integer(_) => text
            .trim()
            .replace('_', "")
            .parse()
            .map(Value::Integer)
            .map_err(|_| format!("{variable} must be a whole number, not {text:?}")),
        ValueKind::Boolean => match text.trim() {
            "true" => Ok(Value::Boolean(true)),
            "false" => Ok(Value::Boolean(false)),
            _ => Err(format!("{variable} must be true or false, not {text:?}")),
        },
        // A secret may have several lines, as long Base64 output does.
        ValueKind::TextList if key.path == "cluster.accepted_secrets" && !is_toml => {
            Ok(Value::Array(text.split(',').map(str::trim).filter(|item| !item.is_empty()).map(Value::from).collect()))
        }
        ValueKind::ChoiceList(_) | ValueKind::TextList if !is_toml => {
            Ok(Value::Array(split_list(text).map(Value::from).collect()))
        }
        ValueKind::IntegerList(_) if !is_toml => split_list(text)
            .map(|item| item.parse().map(Value::Integer))
            .collect::<Result<Vec<Value>, _>>()
            .map(Value::Array)
            .map_err(|_| format!("{variable} must be whole numbers separated by commas, not {text:?}")),
        ValueKind::ChoiceList(_) | ValueKind::TextList | ValueKind::IntegerList(_) | ValueKind::Tables => as_toml(),
    }
}

/// Validates the keys in each table when one environment variable sets a whole list of TOML tables.
fn check_entries(key: &Key, variable: &str, entries: &[Value]) -> Result<(), String> {
    for (index, entry) in entries.iter().enumerate() {
        let place = format!("{variable}[{index}]");
        let Value::Table(table) = entry else { return Err(format!("{place} must be a table")) };
        for (name, value) in table {
            let pattern = format!("{}[].{name}", key.path);
            match keys::find(&pattern) {
                Some(known) => keys::check(known, &format!("{place}.{name}"), value)?,
                None => {
                    let hint = keys::nearest_path(&pattern)
                        .map(|known| format!("; did you mean {known}?"))
                        .unwrap_or_default();
                    return Err(format!("unknown key {place}.{name}{hint}"));
                }
            }
        }
    }

    Ok(())
}

fn insert(table: &mut Table, variable: &str, steps: &[PathSegment], value: Value) -> Result<(), String> {
    let mismatch = || format!("{variable} conflicts with the type of the value that the file sets at that path");
    match steps {
        [PathSegment::Name(name)] => {
            table.insert(name.clone(), value);
            Ok(())
        }
        [PathSegment::Name(name), PathSegment::Index(index), rest @ ..] => {
            let list = table.entry(name.clone()).or_insert_with(|| Value::Array(Vec::new()));
            let list = list.as_array_mut().ok_or_else(mismatch)?;
            if *index > list.len() || *index >= LIST_ENTRIES_MAX {
                return Err(format!("{variable} skips a list index: the next index is {}", list.len()));
            }

            if *index == list.len() {
                list.push(Value::Table(Table::new()));
            }

            insert(list[*index].as_table_mut().ok_or_else(mismatch)?, variable, rest, value)
        }
        [PathSegment::Name(name), rest @ ..] => {
            let inner = table.entry(name.clone()).or_insert_with(|| Value::Table(Table::new()));
            insert(inner.as_table_mut().ok_or_else(mismatch)?, variable, rest, value)
        }
        _ => Err(mismatch()),
    }
}
