//! Finds the values that reach no column: in the rules before any record exists, and in each record.

use super::{
    fields::{ENCODING_SUFFIX, Fields, is_replaceable},
    json,
    mapping::{Cells, MappedColumn, Mapping},
};
use rollcall_contracts::is_event_topic;
use rollcall_resources::integration::{NamedOutputs, is_built_in};
use rollcall_types::Record;
use std::collections::BTreeSet;

const LISTED_OUTPUTS_MAX: usize = 8;
const KNOWN_COLUMNS_MAX: usize = 4_096;
const INVALID_JSON: &str = "the payload is not valid JSON in UTF-8, so it fills no column";

/// Connects a sink with its rules and its status.
pub trait DiscardObserver: Send + Sync {
    fn named_outputs(&self) -> NamedOutputs;

    /// Called after records were rejected or written without a value, with the cause for one of them.
    fn discarded(&self, rows: u64, cause: String);
}

/// The columns that the table has had since the sink started. A payload's field with such a name is meant to be stored.
#[derive(Default)]
pub(super) struct KnownColumns {
    all: BTreeSet<String>,
    removed: Vec<String>,
}

impl KnownColumns {
    pub(super) fn observe(&mut self, mapping: &Mapping) {
        let current: BTreeSet<String> = mapping.columns.iter().map(|mapped| mapped.column.name.clone()).collect();
        self.removed = self.all.difference(&current).cloned().collect();
        if self.all.len() < KNOWN_COLUMNS_MAX {
            self.all.extend(current);
        }
    }

    fn is_removed(&self, name: &str) -> bool {
        self.removed.iter().any(|column| column.eq_ignore_ascii_case(name))
    }
}

/// Why a record's row would lack something.
pub(super) struct Discard {
    pub(super) cause: String,
    /// False if `columns` selects the values, the rule has found none, or the table is filled without the payload.
    pub(super) is_rejected: bool,
}

/// Returns a record's cells, and why they lack a value if they do. Fails with the reason for a dead letter.
pub(super) fn checked_cells(
    mapping: &Mapping,
    outputs: &NamedOutputs,
    known_columns: &KnownColumns,
    record: &Record,
) -> Result<(Cells, Option<Discard>), String> {
    let payload = &record.message.payload;
    let json = json::of_payload(payload);
    let fields = Fields::new(record, &json, mapping.has_json_template);
    let cells = mapping.cells_of(&fields)?;
    let read = fields.read.get();
    let lacks_field = cells.contains(&None);

    // A list of columns that are all filled omits the rest on purpose.
    let may_omit = !mapping.is_by_name && !lacks_field;
    if read.whole_output {
        return Ok((cells, None));
    }

    if fields.is_trusted {
        return Ok((cells, of_output(mapping, outputs, &fields, may_omit, lacks_field)));
    }

    let names = fields.output.iter().map(|(name, _)| &**name);
    let has_values = if fields.output.is_empty() { !payload.is_empty() } else { !names.clone().all(is_replaceable) };
    let is_unused = !read.any_field && has_values && !may_omit;
    if is_unused && lacks_field && json.is_empty() && payload.trim_ascii_start().starts_with(b"{") {
        return Err(INVALID_JSON.to_owned());
    }

    let wanted = names.filter(|name| if mapping.is_by_name { known_columns.is_removed(name) } else { lacks_field });
    let lost = without_column(mapping, wanted);
    let is_rejected = mapping.is_by_name && (lacks_field || lost.is_some());
    let cause = if is_unused { Some(unused_payload(mapping)) } else { lost };

    Ok((cells, cause.map(|cause| Discard { cause, is_rejected })))
}

fn of_output(
    mapping: &Mapping,
    outputs: &NamedOutputs,
    fields: &Fields<'_>,
    may_omit: bool,
    lacks_field: bool,
) -> Option<Discard> {
    let is_event = is_event_topic(&fields.record.message.topic);

    // A pending record may have the names of an earlier statement. An event may have passed unchanged.
    let are_all_named = mapping.has_json_template || (outputs.is_complete && !is_event);
    let values = || fields.output.iter().filter(|(_, value)| *value != "null");

    let is_marker = |name: &str, value: &str| name.ends_with(ENCODING_SUFFIX) && value == "\"base64\"";
    let names = values().filter(|(name, value)| !is_marker(name, value)).map(|(name, _)| &**name);
    let named = names.filter(|name| *name != "payload" && (are_all_named || outputs.names.contains(*name)));
    if !may_omit && let Some(cause) = without_column(mapping, named) {
        return Some(Discard { cause, is_rejected: mapping.is_by_name });
    }

    let has_reading = values().any(|(name, _)| name != "payload" && outputs.from_payload.contains(&**name));
    let payload = json::member(&fields.output, "payload");
    let is_unused = match payload {
        _ if is_event => false,
        Some(payload) => {
            let is_wanted = !has_reading || outputs.names.contains("payload");
            is_wanted && !may_omit && payload != "\"\"" && !fields.read.get().inner_payload
        }
        None => {
            let has_null = || fields.output.iter().any(|(name, _)| outputs.from_payload.contains(&**name));
            outputs.is_complete && !has_reading && (outputs.always_reads_payload || has_null())
        }
    };

    let is_rejected = mapping.is_by_name && lacks_field && payload.is_some();
    is_unused.then(|| Discard { cause: unused_payload(mapping), is_rejected })
}

/// Returns the named outputs that no record can bring to a column.
pub(super) fn of_rules(mapping: &Mapping, outputs: &NamedOutputs) -> Option<String> {
    let has_output = |column: &MappedColumn| outputs.names.iter().any(|name| takes(column, name));
    let is_filled = |column: &MappedColumn| {
        let is_of_message = matches!(column.field.keys.as_slice(), [name] if is_built_in(&name.to_ascii_lowercase()));
        is_of_message || column.field.is_variable || column.is_client_id || has_output(column)
    };

    let is_full = mapping.columns.iter().all(is_filled);
    let has_payload = outputs.names.contains("payload");
    let takes_all =
        mapping.columns.iter().any(|one| one.field.keys == ["payload"] && (one.field.is_variable || !has_payload));
    if takes_all || (!mapping.is_by_name && (is_full || has_payload || !outputs.is_complete)) {
        return None;
    }

    // The fields of `payload` may fill the remaining columns.
    without_column(mapping, outputs.names.iter().map(String::as_str).filter(|name| *name != "payload" || is_full))
}

fn takes(column: &MappedColumn, output: &str) -> bool {
    let is_output = |key: &String| key.eq_ignore_ascii_case(output);
    match column.field.keys.as_slice() {
        [first, second, ..] if first == "payload" && is_output(second) => true,
        keys => keys.first().is_some_and(is_output) || (column.is_client_id && output == "clientid"),
    }
}

fn without_column<'a>(mapping: &Mapping, outputs: impl Iterator<Item = &'a str> + Clone) -> Option<String> {
    // Of two outputs that differ only in case, a column takes the one with its exact name.
    let prefers_other = |column: &MappedColumn, name: &str| {
        let other = column.field.keys.first().filter(|key| key.as_str() != name && key.eq_ignore_ascii_case(name));
        other.is_some_and(|key| outputs.clone().any(|output| output == key.as_str()))
    };

    let has_column =
        |name: &str| mapping.columns.iter().any(|column| takes(column, name) && !prefers_other(column, name));
    let unused = outputs.clone().filter(|name| !has_column(name));
    let names: Vec<_> = unused.take(LISTED_OUTPUTS_MAX).map(|name| format!("{name:?}")).collect();
    (!names.is_empty()).then(|| format!("no column takes the output {}; {}", names.join(" or "), advice(mapping)))
}

fn unused_payload(mapping: &Mapping) -> String {
    format!("a payload has filled no column; {}", advice(mapping))
}

fn advice(mapping: &Mapping) -> String {
    let names: Vec<_> = mapping.columns.iter().map(|mapped| mapped.column.name.as_str()).collect();
    format!("compare the rule with the columns that the sink writes in {}: {}", mapping.table.name, names.join(", "))
}
