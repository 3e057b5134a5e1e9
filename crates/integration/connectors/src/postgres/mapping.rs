//! Decides which field each column gets, and turns records into rows.

use super::{
    catalog::{Column, Table},
    convert::Value,
    failure::Failure,
    fields::Fields,
    json,
};
use rollcall_postgres::{Parameter, quote_identifier};
use rollcall_resources::integration::{FieldPath, PostgresSinkSettings};
use rollcall_types::Record;

/// One value for each mapped column. `None` is the default, but an upsert by name leaves that column.
pub(super) type Cells = Vec<Option<Parameter>>;

pub(super) struct MappedColumn {
    pub(super) sql_name: String,
    pub(super) column: Column,
    pub(super) field: FieldPath,
    /// Without a version, an upsert would silently change nothing.
    is_required: bool,
    /// A null field overrides the default.
    pub(super) writes_null: bool,
    /// It is named `client_id`, and has no configured field.
    pub(super) is_client_id: bool,
}

pub(super) struct Mapping {
    pub(super) table: Table,
    /// Never empty.
    pub(super) columns: Vec<MappedColumn>,
    /// The quoted names of the upsert's key, and the indexes of those that are mapped. A key column may be generated.
    pub(super) key_names: Vec<String>,
    pub(super) key: Vec<usize>,
    pub(super) version_name: Option<String>,
    pub(super) is_by_name: bool,
    pub(super) has_json_template: bool,
}

impl Mapping {
    pub(super) fn new(table: Table, settings: &PostgresSinkSettings) -> Result<Self, Failure> {
        let sql_name = |name: &String| table.column(name).map(|column| quote_identifier(&column.name));
        let key_names = settings.upsert_key.iter().map(sql_name).collect::<Result<Vec<_>, _>>()?;
        let version_name = settings.upsert_version.as_ref().map(sql_name).transpose()?;
        settings.online_column.as_ref().map(sql_name).transpose()?;

        let mut configured = Vec::new();
        for (name, field) in &settings.columns {
            if table.column(name)?.is_generated {
                return Err(Failure(format!("the column {name:?} is generated; remove it from columns")));
            }
            configured.push((sql_name(name)?, FieldPath::parse(field)?));
        }

        let is_by_name = configured.is_empty();
        let map = |column: &Column| {
            let sql_name = quote_identifier(&column.name);
            let is_needed = !column.is_generated && key_names.iter().chain(&version_name).any(|name| *name == sql_name);
            let field = match configured.iter().find(|(name, _)| *name == sql_name) {
                Some((_, field)) => field.clone(),
                None if is_needed || (is_by_name && column.is_mapped_by_name) => {
                    FieldPath { keys: vec![column.name.clone()], is_variable: false }
                }
                None => return None,
            };

            let is_required = version_name.as_ref() == Some(&sql_name) && !column.has_default;
            let writes_null = column.has_default && column.is_nullable && !is_needed;
            let is_client_id = column.name.eq_ignore_ascii_case("client_id")
                && column.value_type.is_text()
                && configured.iter().all(|(name, _)| *name != sql_name);
            Some(MappedColumn { sql_name, column: column.clone(), field, is_required, writes_null, is_client_id })
        };

        let columns: Vec<_> = table.columns.iter().filter_map(map).collect();
        if columns.is_empty() {
            return Err(Failure(format!("the database fills every column of {}; set columns", table.name)));
        }

        let key = (0..columns.len()).filter(|index| key_names.contains(&columns[*index].sql_name)).collect();
        let has_json_template = settings.has_json_template;
        Ok(Mapping { table, columns, key_names, key, version_name, is_by_name, has_json_template })
    }

    pub(super) fn is_upsert(&self) -> bool {
        !self.key_names.is_empty()
    }

    /// Fails with the reason for a dead letter.
    pub(super) fn cells(&self, record: &Record) -> Result<Cells, String> {
        self.cells_of(&Fields::new(record, &json::of_payload(&record.message.payload), self.has_json_template))
    }

    pub(super) fn cells_of(&self, fields: &Fields<'_>) -> Result<Cells, String> {
        let mut cells = Vec::with_capacity(self.columns.len());
        for mapped in &self.columns {
            let value = if mapped.is_client_id {
                Some(fields.client_id(&mapped.field))
            } else if self.is_by_name {
                mapped.find_by_name(fields)
            } else {
                fields.get(&mapped.field)
            };

            let cell = value.map(|value| mapped.column.value_type.convert(&value)).transpose();
            let cell = cell.map_err(|problem| format!("column {}: {problem}", mapped.sql_name))?;
            if mapped.is_required && matches!(cell, None | Some(Parameter::Null)) {
                return Err(format!("column {}: the record has no value for upsert_version", mapped.sql_name));
            }

            cells.push(cell);
        }

        if cells.iter().all(Option::is_none) {
            return Err(format!(
                "the record has no field for any column of {}; check the rule and columns",
                self.table.name
            ));
        }

        Ok(cells)
    }
}

impl MappedColumn {
    fn find_by_name<'a>(&self, fields: &'a Fields<'_>) -> Option<Value<'a>> {
        let Column { name, value_type, has_default, .. } = &self.column;
        // Such a column is the table's own key, and not meant for the id of the message.
        if name.eq_ignore_ascii_case("id") && (*has_default || !value_type.is_text()) {
            return fields.own_id(&self.field);
        }
        fields.get(&self.field)
    }
}
