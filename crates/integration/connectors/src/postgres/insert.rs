//! Builds the `INSERT` statements for rows. Their values are always parameters.

use super::mapping::{Cells, Mapping};
use rollcall_postgres::{PARAMETERS_MAX, Parameter, Statement, quote_identifier};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write as _,
};

/// Consecutive statements of this size share one plan, which is faster than planning a larger one.
const STATEMENT_ROWS_MAX: usize = 50;

pub(super) struct Row {
    /// The record's position in its batch.
    pub(super) index: usize,
    pub(super) cells: Cells,
}

impl Row {
    fn key<'a>(&'a self, mapping: &Mapping) -> Vec<&'a Option<Parameter>> {
        mapping.key.iter().map(|column| &self.cells[*column]).collect()
    }

    /// Takes the number of a parameter in a statement that has only this row.
    pub(super) fn column_of_parameter(&self, number: usize) -> Option<usize> {
        let has_parameter = |column: &usize| !matches!(self.cells[*column], None | Some(Parameter::Null));
        (0..self.cells.len()).filter(has_parameter).nth(number.checked_sub(1)?)
    }

    fn has_same_columns(&self, other: &Row) -> bool {
        self.cells.iter().map(Option::is_some).eq(other.cells.iter().map(Option::is_some))
    }
}

/// Puts the first row of every key first, then the second ones, and so on. Statements can then be large although each
/// may have a key only once. Keys are sorted, so that streams with common keys cannot deadlock.
pub(super) fn order<'a>(mapping: &Mapping, rows: &'a [Row]) -> Vec<&'a Row> {
    let mut ordered = Vec::from_iter(rows);
    let mut counts = BTreeMap::new();

    // With a generated key column, rows that differ here may still have the same key.
    if !mapping.key.is_empty() && mapping.key.len() == mapping.key_names.len() {
        let rank = |row: &'a Row| {
            let round = counts.entry(row.key(mapping)).and_modify(|count| *count += 1).or_insert(0_usize);
            ((*round, row.key(mapping)), row)
        };
        ordered = rows.iter().map(rank).collect::<BTreeMap<_, _>>().into_values().collect();
    }

    ordered
}

/// Splits the rows into those of each statement.
pub(super) fn split<'a>(mapping: &Mapping, mut rows: &'a [&'a Row]) -> Vec<&'a [&'a Row]> {
    let row_parameters = mapping.columns.len() + mapping.key.len();
    let mut parts = Vec::new();
    let rows_max = STATEMENT_ROWS_MAX.min(PARAMETERS_MAX / row_parameters).max(1);
    while let Some(first) = rows.first() {
        let mut keys = BTreeSet::new();
        let fits = |row: &&'a Row| {
            mapping.key_names.is_empty()
                || ((!mapping.is_by_name || row.has_same_columns(first)) && keys.insert(row.key(mapping)))
        };

        let (part, rest) = rows.split_at(rows.iter().copied().take(rows_max).take_while(fits).count());
        parts.push(part);
        rows = rest;
    }

    parts
}

/// What an upsert does with an existing row.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Existing {
    Keep,
    UpdateUnlessNewer,
    Update,
}

pub(super) fn statement(mapping: &Mapping, rows: &[&Row]) -> Statement {
    upsert(mapping, rows, Existing::UpdateUnlessNewer)
}

pub(super) fn upsert(mapping: &Mapping, rows: &[&Row], existing: Existing) -> Statement {
    let is_used = |column: &usize| !mapping.is_by_name || rows.iter().any(|row| row.cells[*column].is_some());
    let columns: Vec<_> = (0..mapping.columns.len()).filter(is_used).collect();
    let names: Vec<_> = columns.iter().map(|column| mapping.columns[*column].sql_name.as_str()).collect();
    let mut values = String::new();
    let mut parameters = Vec::with_capacity(rows.len() * columns.len());

    let kept = kept_columns(mapping, &names);
    for row in rows {
        let mut separator = if values.is_empty() { "(" } else { ",(" };
        for column in &columns {
            values += std::mem::replace(&mut separator, ",");
            match &row.cells[*column] {
                Some(Parameter::Null) if mapping.columns[*column].writes_null => values += "NULL",
                None | Some(Parameter::Null) => values += "DEFAULT",
                Some(value) => {
                    parameters.push(value.clone());
                    let _ = write!(values, "${}", parameters.len());
                }
            }
        }

        if !kept.is_empty() {
            let condition = key_condition(mapping, row, &mut parameters);
            for name in &kept {
                let _ = write!(values, ",(SELECT {name} FROM {} WHERE {condition})", mapping.table.name);
            }
        }

        values.push(')');
    }

    let list = names.iter().copied().chain(kept.iter().map(String::as_str)).collect::<Vec<_>>().join(",");
    let table = &mapping.table.name;
    let conflict = on_conflict(mapping, &names, existing);
    let sql = format!("INSERT INTO {table} AS t ({list}) OVERRIDING SYSTEM VALUE VALUES {values}{conflict}");
    Statement::with_parameters(sql, parameters)
}

/// PostgreSQL checks `NOT NULL` before it looks for a conflict, so an upsert reads these columns from the existing row.
fn kept_columns(mapping: &Mapping, written: &[&str]) -> Vec<String> {
    if mapping.key.is_empty() || mapping.key.len() < mapping.key_names.len() {
        return Vec::new();
    }
    let mandatory = mapping.table.columns.iter().filter(|column| column.is_mandatory);
    mandatory.map(|column| quote_identifier(&column.name)).filter(|name| !written.contains(&name.as_str())).collect()
}

/// Adds the key as new parameters, because a comparison may infer other types than the insert.
fn key_condition(mapping: &Mapping, row: &Row, parameters: &mut Vec<Parameter>) -> String {
    let comparison = |column: &usize| match &row.cells[*column] {
        None | Some(Parameter::Null) => "false".to_owned(),
        Some(value) => {
            parameters.push(value.clone());

            let mapped = &mapping.columns[*column];
            mapped.column.equality.condition(&mapped.sql_name, parameters.len())
        }
    };

    mapping.key.iter().map(comparison).collect::<Vec<_>>().join(" AND ")
}

fn on_conflict(mapping: &Mapping, names: &[&str], existing: Existing) -> String {
    let key = mapping.key_names.join(",");
    if key.is_empty() {
        return String::new();
    }

    let updated = names.iter().filter(|name| !mapping.key_names.iter().any(|key| key == *name));
    let updates = updated.map(|name| format!("{name} = excluded.{name}")).collect::<Vec<_>>().join(",");
    if updates.is_empty() || existing == Existing::Keep {
        return format!(" ON CONFLICT ({key}) DO NOTHING");
    }

    let version = mapping.version_name.as_ref().filter(|_| existing == Existing::UpdateUnlessNewer);
    let condition = version.map(|name| format!(" WHERE t.{name} IS NULL OR t.{name} <= excluded.{name}"));
    format!(" ON CONFLICT ({key}) DO UPDATE SET {updates}{}", condition.unwrap_or_default())
}

/// Checks the privileges, the columns and the key without writing a row.
pub(super) fn explain(mapping: &Mapping) -> Statement {
    let row = Row { index: 0, cells: vec![Some(Parameter::Null); mapping.columns.len()] };
    format!("EXPLAIN {}", statement(mapping, &[&row]).sql()).as_str().into()
}
