//! Reads the columns of the sink's table, and creates the table if the settings describe it.

use super::{
    convert::ColumnType,
    failure::{Failure, INSUFFICIENT_PRIVILEGE},
    position_table,
    transaction::{CREATION_LOCK, Transaction, statement},
};
use rollcall_postgres::{Error, Rows, ServerError, Statement, quote_identifier};
use rollcall_resources::integration::{PostgresSinkSettings, TableName};

/// The schema is NULL unless the table's name has one.
const ROLE_AND_SCHEMA: &str = "\
SELECT quote_ident(current_user) AS role, quote_ident(parts[cardinality(parts) - 1]) AS schema \
FROM parse_ident($1) parts";

/// Changes with every column. It is much cheaper than [`COLUMNS`].
const VERSION: &str =
    "SELECT sum(xmin::text::bigint) AS version FROM pg_attribute WHERE attrelid = to_regclass($1) AND attnum > 0";

/// Follows domains and arrays to their base types, and the columns of views to those of their tables. Only a view's
/// parse tree has that link. Its own target list follows those of its subqueries.
const COLUMNS: &str = "\
SELECT attname AS name, base.*, origin.*, equality.*, (SELECT format_type(atttypid, atttypmod) FROM pg_type \
 WHERE oid = atttypid AND has_schema_privilege(typnamespace, 'USAGE')) AS sql_type, \
 has_column_privilege(attrelid, attnum, 'INSERT') AS is_granted, \
 attnotnull AND (SELECT typdefault IS NULL FROM pg_type WHERE oid = atttypid) AS needs_value, \
 has_column_privilege(attrelid, attnum, 'SELECT') AS is_readable, \
 pg_column_is_updatable(attrelid, attnum, true) AS is_updatable \
FROM pg_attribute, LATERAL (\
 WITH RECURSIVE source(relation, number, label) AS (SELECT attrelid, attnum, attname UNION \
 SELECT below.* FROM source JOIN pg_rewrite ON ev_class = relation AND ev_type = '1', LATERAL (\
 SELECT entry[2]::oid, entry[3]::int2, label FROM regexp_matches(ev_action::text, ':resno ' || number || \
 ' :resname ([^:]*) :ressortgroupref [0-9]+ :resorigtbl ([0-9]+) :resorigcol ([0-9]+)', 'g') \
 WITH ORDINALITY found(entry, place) ORDER BY entry[1] = label DESC, place DESC LIMIT 1) below \
 WHERE pg_column_is_updatable(relation, number, false)) \
 SELECT bool_or(a.attgenerated <> '') AS is_generated, \
 bool_or(a.attidentity <> '' OR pg_get_expr(adbin, adrelid) LIKE 'nextval(%') AS is_serial, \
 bool_or(a.atthasdef OR a.attidentity <> '') AS has_default, NOT bool_or(a.attnotnull) AS is_nullable \
 FROM source JOIN pg_attribute a ON (a.attrelid, a.attnum) = (relation, number) \
 LEFT JOIN pg_attrdef ON (adrelid, adnum) = (relation, number)) origin, LATERAL (\
 WITH RECURSIVE chain(id, depth, is_array) AS (SELECT atttypid, 0, false UNION ALL \
 SELECT CASE typtype WHEN 'd' THEN typbasetype ELSE typelem END, depth + 1, is_array OR typtype <> 'd' \
 FROM chain JOIN pg_type ON oid = id WHERE typtype = 'd' OR typcategory = 'A') \
 SELECT (SELECT typname FROM pg_type WHERE oid = id) AS type, is_array FROM chain ORDER BY depth DESC LIMIT 1) base, \
 LATERAL (WITH RECURSIVE chain(id, depth) AS (SELECT atttypid, 0 UNION ALL \
 SELECT typbasetype, depth + 1 FROM chain JOIN pg_type ON oid = id WHERE typtype = 'd') \
 SELECT typtype = 'e' AND depth > 0 AS is_enum_domain, CASE WHEN typnamespace <> 'pg_catalog'::regnamespace \
 AND has_schema_privilege(typnamespace, 'USAGE') THEN format_type(id, -1) END AS custom_type, \
 (SELECT oprnamespace::regnamespace FROM pg_operator \
 WHERE (oprname, oprleft, oprright, oprnamespace) = ('=', id, id, typnamespace)) AS operator_schema \
 FROM chain JOIN pg_type ON oid = id ORDER BY depth DESC LIMIT 1) equality \
WHERE attrelid = to_regclass($1) AND attnum > 0 AND NOT attisdropped ORDER BY attnum";

#[derive(Clone)]
pub(super) struct Column {
    pub(super) name: String,
    /// `None` if the user may not name the type's schema.
    pub(super) sql_type: Option<String>,
    pub(super) value_type: ColumnType,
    pub(super) equality: Equality,
    pub(super) has_default: bool,
    pub(super) is_nullable: bool,
    pub(super) is_generated: bool,
    /// It is `NOT NULL` without a default, and the user may read and insert it.
    pub(super) is_mandatory: bool,
    /// False if the database numbers or computes the column, or if the user may only write others.
    pub(super) is_mapped_by_name: bool,
}

/// How a column is compared with a parameter.
#[derive(Clone)]
pub(super) enum Equality {
    Plain,
    /// A plain `=` fails for a composite type, a domain over an enum, or an operator outside the search path.
    Typed {
        base_type: String,
        operator_schema: String,
    },
    /// A domain over an enum that the user may not name. This comparison cannot use an index.
    HiddenEnum,
}

impl Equality {
    fn of_column(rows: &Rows, row: usize) -> Self {
        if let Some(base_type) = rows.get(row, "custom_type") {
            let operator_schema = rows.get(row, "operator_schema").unwrap_or("pg_catalog");
            Equality::Typed { base_type: base_type.to_owned(), operator_schema: operator_schema.to_owned() }
        } else if rows.get(row, "is_enum_domain") == Some("t") {
            Equality::HiddenEnum
        } else {
            Equality::Plain
        }
    }

    pub(super) fn condition(&self, column: &str, parameter: usize) -> String {
        match self {
            Equality::Plain => format!("{column} = ${parameter}"),
            Equality::Typed { base_type, operator_schema } => {
                format!("{column}::{base_type} OPERATOR({operator_schema}.=) ${parameter}::{base_type}")
            }
            // COALESCE returns the base type.
            Equality::HiddenEnum => format!("COALESCE({column}, NULL) = ${parameter}"),
        }
    }
}

pub(super) struct Table {
    /// Quoted for SQL.
    pub(super) name: String,
    pub(super) columns: Vec<Column>,
    version: Rows,
}

impl Table {
    pub(super) fn version_query(&self) -> Statement {
        statement(VERSION, [&self.name])
    }

    pub(super) fn has_version(&self, result: &Rows) -> bool {
        self.version == *result
    }

    /// Prefers the exact name to one that differs in case or has quotes.
    pub(super) fn column(&self, name: &str) -> Result<&Column, Failure> {
        let is_similar = |one: &&Column| one.name.eq_ignore_ascii_case(name) || quote_identifier(&one.name) == name;
        let found = self.columns.iter().find(|one| one.name == name).or_else(|| self.columns.iter().find(is_similar));
        found.ok_or_else(|| {
            let names: Vec<_> = self.columns.iter().map(|column| column.name.as_str()).collect();
            Failure(format!("the table {} has no column {name:?}; it has {}", self.name, names.join(", ")))
        })
    }
}

/// Begins a transaction.
pub(super) async fn find_or_create(
    transaction: &mut Transaction<'_>,
    settings: &PostgresSinkSettings,
) -> Result<Table, Failure> {
    let name = TableName::parse(&settings.table)?.to_string();
    let describe = [statement(VERSION, [&name]), statement(COLUMNS, [&name])];
    let may_create = !settings.create_table.is_empty();
    let mut results = match transaction.begin(describe.clone()).await {
        Err(Error::Server(error)) if may_create && error.code == INSUFFICIENT_PRIVILEGE => {
            return Err(explain_setup(transaction, &name, settings, &error).await?);
        }
        result => result?,
    };

    if results[1].rows.is_empty() && may_create {
        match transaction.query(&[CREATION_LOCK.into(), create_statement(&name, settings).as_str().into()]).await {
            Err(Error::Server(error)) => return Err(explain_setup(transaction, &name, settings, &error).await?),
            result => result?,
        };
        results = transaction.query(&describe).await?;
    }

    if results[1].rows.is_empty() {
        let advice = "create it, or check its schema; a name with capitals needs double quotes";
        return Err(Failure(format!("the table {name} does not exist; {advice}")));
    }

    Ok(Table { name, columns: columns_of(&results[1]), version: results.remove(0) })
}

/// Ends a failed transaction. Returns its error with all the SQL that an administrator must run.
async fn explain_setup(
    transaction: &mut Transaction<'_>,
    name: &str,
    settings: &PostgresSinkSettings,
    error: &ServerError,
) -> Result<Failure, Failure> {
    let found = transaction.query(&["ROLLBACK".into(), statement(ROLE_AND_SCHEMA, [name])]).await?.remove(1);
    let role = found.get(0, "role").unwrap_or_default();
    let schema = found.get(0, "schema");
    let positions = match &settings.position_table {
        Some(table) => TableName::parse(table)?.to_string(),
        None => format!("{}rollcall_positions", schema.map(|schema| format!("{schema}.")).unwrap_or_default()),
    };

    let mut sql = Vec::new();
    sql.extend(
        schema.map(|name| format!("CREATE SCHEMA IF NOT EXISTS {name}; GRANT USAGE ON SCHEMA {name} TO {role}")),
    );
    sql.push(create_statement(name, settings));
    sql.push(format!("GRANT SELECT, INSERT, UPDATE ON {name} TO {role}"));
    sql.push(position_table::setup_statements(&positions, role));

    Ok(Failure(format!("cannot create the table: {error}. An administrator can run: {}", sql.join("; "))))
}

fn columns_of(rows: &Rows) -> Vec<Column> {
    let is = |row, flag| rows.get(row, flag) == Some("t");

    // A flag that no column has shows nothing: a view may have an insert trigger, and a missing grant has its own error.
    let required =
        ["is_granted", "is_updatable"].map(|flag| (0..rows.rows.len()).any(|row| is(row, flag)).then_some(flag));
    let column = |row| Column {
        name: rows.get(row, "name").unwrap_or_default().to_owned(),
        sql_type: rows.get(row, "sql_type").map(str::to_owned),
        value_type: ColumnType::new(rows.get(row, "type").unwrap_or_default(), is(row, "is_array")),
        equality: Equality::of_column(rows, row),
        has_default: is(row, "has_default"),
        is_nullable: is(row, "is_nullable"),
        is_generated: is(row, "is_generated"),
        is_mandatory: !is(row, "has_default")
            && is(row, "needs_value")
            && is(row, "is_readable")
            && is(row, "is_granted"),
        is_mapped_by_name: !is(row, "is_generated")
            && !is(row, "is_serial")
            && required.into_iter().flatten().all(|flag| is(row, flag)),
    };

    (0..rows.rows.len()).map(column).collect()
}

fn create_statement(name: &str, settings: &PostgresSinkSettings) -> String {
    let columns = settings.create_table.iter().map(|one| format!("{} {}", quote_identifier(&one.name), one.sql_type));
    let key: Vec<_> = settings.upsert_key.iter().map(|column| quote_identifier(column)).collect();
    let parts: Vec<_> = columns.chain((!key.is_empty()).then(|| format!("PRIMARY KEY ({})", key.join(", ")))).collect();
    format!("CREATE TABLE IF NOT EXISTS {name} ({})", parts.join(", "))
}
