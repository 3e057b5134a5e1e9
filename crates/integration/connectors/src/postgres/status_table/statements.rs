//! Builds the statements that compare and repair a status table.
//!
//! The database compares the values, because only it knows when two spellings of a `uuid` or a time are equal.

use super::{ExpectedRows, OnlineRow};
use crate::postgres::{
    convert::Value,
    failure::Failure,
    insert::Row,
    mapping::{Cells, MappedColumn, Mapping},
    transaction::{Transaction, statement},
};
use rollcall_postgres::{Parameter, Statement};
use rollcall_resources::integration::PostgresSinkSettings;
use serde_json::{Map, json};
use std::fmt::Write as _;

/// A plain `=` can differ from the unique index, as for `citext` outside the search path. It then misses rows and the index.
const KEY_INDEX: &str = "\
SELECT ' COLLATE ' || nullif(indcollation[0], 0)::regcollation AS collation, oprnamespace::regnamespace || '.' AS schema \
FROM pg_index JOIN pg_attribute ON (attrelid, attnum) = (indrelid, indkey[0]) JOIN pg_opclass c ON c.oid = indclass[0] \
JOIN pg_amop ON (amopfamily, amoplefttype, amoprighttype, amopstrategy) = (opcfamily, opcintype, opcintype, 3) \
JOIN pg_operator o ON o.oid = amopopr WHERE indrelid = to_regclass($1) AND attname = $2 \
AND indisunique AND indisvalid AND indnkeyatts = 1 AND indpred IS NULL ORDER BY opcdefault DESC LIMIT 1";

pub(super) struct Layout {
    pub(super) mapping: Mapping,
    /// Indexes of mapped columns.
    key: usize,
    online: usize,
    /// The key with the collation of its index, and the prefix of that index's operators.
    indexed_key: String,
    operator_schema: String,
}

impl Layout {
    pub(super) async fn read(
        transaction: &mut Transaction<'_>,
        mapping: Mapping,
        settings: &PostgresSinkSettings,
    ) -> Result<Self, Failure> {
        let name = &mapping.table.column(settings.online_column.as_deref().unwrap_or_default())?.name;
        let online = mapping.columns.iter().position(|mapped| mapped.column.name == *name);
        let (&[key], Some(online)) = (mapping.key.as_slice(), online) else {
            return Err("the sink must write the columns of upsert_key and online_column".into());
        };

        let MappedColumn { sql_name, column, .. } = &mapping.columns[key];
        let index = transaction.query(&[statement(KEY_INDEX, [&mapping.table.name, &column.name])]).await?.remove(0);
        let indexed_key = format!("t.{sql_name}{}", index.get(0, "collation").unwrap_or_default());
        let operator_schema = index.get(0, "schema").unwrap_or_default().to_owned();
        Ok(Layout { mapping, key, online, indexed_key, operator_schema })
    }

    fn key_test(&self, operator: &str, value: &str) -> String {
        format!("{} OPERATOR({}{operator}) {value}", self.indexed_key, self.operator_schema)
    }

    /// Converts an expression to a column's type. The table's row type supplies one that the user may not name.
    fn cast(&self, MappedColumn { sql_name, column, .. }: &MappedColumn, value: &str) -> String {
        match &column.sql_type {
            Some(sql_type) => format!("{value}::{sql_type}"),
            None => format!(
                "(SELECT (json_populate_record(NULL::{}, row_to_json(one.*))).{sql_name} \
                 FROM (SELECT {value} AS {sql_name}) one)",
                self.mapping.table.name
            ),
        }
    }

    /// Returns the columns whose values follow from the client's record alone.
    pub(super) fn compared_columns(&self, expected: &ExpectedRows) -> Vec<usize> {
        let cells = |record| self.mapping.cells(record).ok();
        let pairs: Vec<_> = expected.variants.iter().filter_map(|[one, other]| cells(one).zip(cells(other))).collect();
        let is_stable =
            |column: usize| !pairs.is_empty() && pairs.iter().all(|(one, other)| one[column] == other[column]);
        (0..self.mapping.columns.len())
            .filter(|one| *one == self.online || (*one != self.key && is_stable(*one)))
            .collect()
    }

    /// Returns `None` if the sink would leave the value to the database.
    fn stored_text(&self, column: usize, cells: &Cells) -> Option<Option<String>> {
        let mapped = &self.mapping.columns[column];
        match &cells[column] {
            None if self.mapping.is_by_name => None,
            Some(Parameter::Null) if mapped.writes_null => Some(None),
            None | Some(Parameter::Null) => (!mapped.column.has_default && mapped.column.is_nullable).then_some(None),
            Some(Parameter::Text(text)) => Some(Some(text.clone())),
            Some(Parameter::Binary(bytes)) => Some(Some(format!(r"\x{}", hex::encode(bytes)))),
        }
    }

    /// Selects `n`, `key` and `differs` of the rows that exist. With `locks`, it omits those that others have locked.
    pub(super) fn compare(&self, rows: &[Row], columns: &[usize], locks: bool) -> Statement {
        let object = |Row { index, cells }: &Row| {
            let key = self.stored_text(self.key, cells);
            let mut object = Map::from_iter([("n".to_owned(), json!(index)), ("k".to_owned(), json!(key))]);
            object.extend(columns.iter().map(|column| match self.stored_text(*column, cells) {
                Some(text) => (format!("v{column}"), json!(text)),
                None => (format!("any{column}"), json!(true)),
            }));

            object
        };

        let mut definitions = String::new();
        let mut differs = "false".to_owned();
        for index in columns {
            let mapped = &self.mapping.columns[*index];
            let _ = write!(definitions, ", v{index} text, any{index} boolean");

            // Not every type has an equality operator.
            let test = format!(
                "t.{}::text IS DISTINCT FROM {}::text",
                mapped.sql_name,
                self.cast(mapped, &format!("e.v{index}"))
            );
            let _ = write!(differs, " OR CASE WHEN e.any{index} THEN false ELSE {test} END");
        }

        let table = &self.mapping.table.name;
        let MappedColumn { sql_name: key, column, .. } = self.key_column();
        let is_row = self.key_test("=", &self.cast(self.key_column(), "e.k"));

        // A cast alone would truncate a long key.
        let key_type = column.sql_type.as_deref().unwrap_or("text");
        let lock = if locks { "FOR NO KEY UPDATE SKIP LOCKED" } else { "" };
        // The limit keeps the planner from scanning the whole table.
        let sql = format!(
            "SELECT e.n, found.* FROM json_to_recordset($1) e(n int, k {key_type}{definitions}), LATERAL (\
             SELECT t.{key}::text AS key, {differs} AS differs FROM {table} t WHERE {is_row} LIMIT 1 {lock}) found"
        );

        Statement::new(sql, vec![Some(serde_json::Value::from_iter(rows.iter().map(object)).to_string())])
    }

    fn key_column(&self) -> &MappedColumn {
        &self.mapping.columns[self.key]
    }

    fn fingerprint(&self) -> String {
        let names: Vec<_> = self.mapping.columns.iter().map(|mapped| format!("t.{}", mapped.sql_name)).collect();
        format!("hashtextextended(ROW({})::text, 0)", names.join(","))
    }

    /// Selects the next keys, and a `fingerprint` for those that are online. Offline rows count toward the limit, so
    /// that the work does not depend on the size of the table.
    pub(super) fn scan(&self, after: Option<&str>, limit: usize) -> Statement {
        let key = &self.key_column().sql_name;
        let online = &self.mapping.columns[self.online].sql_name;

        let table = &self.mapping.table.name;
        let order = &self.indexed_key;
        let condition = if after.is_some() { self.key_test(">", "$1") } else { format!("t.{key} IS NOT NULL") };
        let sql = format!(
            "SELECT t.{key}::text AS key, CASE WHEN lower(t.{online}::text) IN ('true', 't', '1', 'yes', 'y', 'on') \
             THEN {} END AS fingerprint FROM {table} t WHERE {condition} ORDER BY {order} LIMIT {limit}",
            self.fingerprint()
        );

        Statement::new(sql, Vec::from_iter(after.map(|key| Some(key.to_owned()))))
    }

    /// Locks a row, unless it has changed since the scan.
    pub(super) fn lock_unchanged(&self, row: &OnlineRow) -> Statement {
        let table = &self.mapping.table.name;
        let is_row = self.key_test("=", "$1");
        let fingerprint = self.fingerprint();
        let sql =
            format!("SELECT 1 FROM {table} t WHERE {is_row} AND {fingerprint} = $2 FOR NO KEY UPDATE SKIP LOCKED");
        Statement::new(sql, vec![Some(row.key.clone()), Some(row.fingerprint.clone())])
    }

    /// Also writes the values of `cells`. The other columns keep what was last known of the client.
    pub(super) fn set_offline(&self, key: &str, cells: Option<Cells>) -> Statement {
        let columns = &self.mapping.columns;
        let mut cells = cells.unwrap_or_else(|| vec![None; columns.len()]);
        cells[self.key] = None;

        if matches!(cells[self.online], None | Some(Parameter::Null)) {
            cells[self.online] = columns[self.online].column.value_type.convert(&Value::Json("false".into())).ok();
        }

        let mut updates = Vec::new();
        let mut parameters = vec![Parameter::Text(key.to_owned())];
        for (mapped, cell) in columns.iter().zip(cells) {
            if let Some(value) = cell.filter(|value| *value != Parameter::Null) {
                parameters.push(value);
                updates.push(format!("{} = ${}", mapped.sql_name, parameters.len()));
            }
        }

        let table = &self.mapping.table.name;
        let is_row = self.key_test("=", "$1");
        Statement::with_parameters(format!("UPDATE {table} t SET {} WHERE {is_row}", updates.join(",")), parameters)
    }
}
