//! Stores the position of each stream in the user's database, and lets one transaction at a time change it.

use super::{
    failure::{Failure, LOCK_NOT_AVAILABLE},
    position::{Page, Position},
    transaction::{CREATION_LOCK, Transaction, statement},
};
use rollcall_postgres::{Error, Rows, Statement};
use rollcall_resources::integration::{PostgresSinkSettings, SinkRecord, TableName};
use serde::de::DeserializeOwned;
use serde_json::json;

const COLUMNS: &str = "(stream text PRIMARY KEY, position jsonb NOT NULL, updated_at timestamptz NOT NULL)";

/// Prefers the oldest position table, so that a sink keeps it when its own table moves to another schema. That of an
/// unrelated user does not count, because its triggers would run with the sink's privileges.
const FIND: &str = "\
SELECT name, to_regclass(name) AS found, quote_ident(current_user) AS role FROM (SELECT coalesce(nullif($2, ''), (\
 SELECT format('%s.%I', p.relnamespace::regnamespace, p.relname) FROM pg_class p \
 WHERE p.relname = 'rollcall_positions' AND p.relpersistence = 'p' AND has_table_privilege(p.oid, 'UPDATE') \
 AND has_schema_privilege(p.relnamespace, 'USAGE') AND (p.relowner = t.relowner OR p.relnamespace = t.relnamespace \
 OR p.relowner IN (SELECT oid FROM pg_roles WHERE rolname = current_user OR rolsuper) OR pg_table_is_visible(p.oid)) \
 ORDER BY p.oid LIMIT 1), concat_ws('.', coalesce(t.relnamespace::regnamespace::text, \
 CASE WHEN cardinality(parts) = 2 THEN quote_ident(parts[1]) END), 'rollcall_positions')) AS name \
FROM parse_ident($1) parts LEFT JOIN pg_class t ON t.oid = to_regclass($1)) chosen";

/// Unlike a row lock, it exists before the stream's first row, and `pg_locks` names its holder.
const LOCK: &str = "SELECT pg_advisory_xact_lock(hashtextextended($1, 0))";
const TERMINATE_HOLDER: &str = "\
SELECT pg_terminate_backend(pid) FROM pg_locks WHERE locktype = 'advisory' AND granted AND objsubid = 1 \
AND database = (SELECT oid FROM pg_database WHERE datname = current_database()) \
AND (classid::bigint << 32 | objid::bigint) = hashtextextended($1, 0)";

const IS_IN_PAGE_RANGE: &str = r#"stream COLLATE "C" >= $1 AND stream COLLATE "C" < $2"#;

fn page_key(stream: &str, number: u64) -> String {
    format!("{stream}/{number:020}")
}

fn parse<T: DeserializeOwned + Default>(stream: &str, row: &Rows) -> Result<T, Failure> {
    let parsed = row.get(0, "position").map_or_else(|| Ok(T::default()), serde_json::from_str);
    parsed.map_err(|error| Failure(format!("the position of {stream} is invalid: {error}")))
}

/// Names the cluster, the sink, the inbox group and the spool.
pub(super) fn stream_of(record: &SinkRecord) -> String {
    format!("{}/{}", record.via, record.stream)
}

fn find_statement(settings: &PostgresSinkSettings) -> Result<Statement, Failure> {
    let sql_name = |name: &str| TableName::parse(name).map(|name| name.to_string());
    let configured = settings.position_table.as_deref().map(sql_name).transpose()?.unwrap_or_default();
    Ok(statement(FIND, [&sql_name(&settings.table)?, &configured]))
}

pub(super) fn setup_statements(name: &str, role: &str) -> String {
    format!("CREATE TABLE IF NOT EXISTS {name} {COLUMNS}; GRANT SELECT, INSERT, UPDATE, DELETE ON {name} TO {role};")
}

pub(super) struct PositionTable {
    pub(super) name: String,
    select: String,
    upsert: String,
}

impl PositionTable {
    pub(super) async fn find_or_create(
        transaction: &mut Transaction<'_>,
        settings: &PostgresSinkSettings,
    ) -> Result<Self, Failure> {
        let find = [CREATION_LOCK.into(), find_statement(settings)?];
        let mut chosen = transaction.query(&find[1..]).await?.remove(0);
        if chosen.get(0, "found").is_none() {
            chosen = transaction.query(&find).await?.remove(1);
        }

        let [name, role] = ["name", "role"].map(|column| chosen.get(0, column).unwrap_or_default());
        let upsert = format!(
            "INSERT INTO {name} (stream, position, updated_at) VALUES ($1, $2, now()) \
             ON CONFLICT (stream) DO UPDATE SET position = excluded.position, updated_at = excluded.updated_at"
        );

        let create = format!("CREATE TABLE IF NOT EXISTS {name} {COLUMNS}");
        let mut statements = Vec::from_iter(chosen.get(0, "found").is_none().then(|| create.as_str().into()));
        statements.push(statement(&format!("EXPLAIN {upsert}"), ["", "{}"]));
        statements.push(statement(&format!("EXPLAIN DELETE FROM {name}"), []));

        match transaction.query(&statements).await {
            Ok(_) => Ok(PositionTable {
                name: name.to_owned(),
                select: format!("SELECT position FROM {name} WHERE stream = $1"),
                upsert,
            }),
            Err(Error::Server(error)) if error.code != LOCK_NOT_AVAILABLE => Err(Failure(format!(
                "cannot use the position table: {error}. An administrator can run: {}",
                setup_statements(name, role)
            ))),
            Err(error) => Err(error.into()),
        }
    }

    /// Begins a transaction that owns the stream, and reads its position for some records. Also runs `more`.
    pub(super) async fn lock<const N: usize>(
        &self,
        transaction: &mut Transaction<'_>,
        stream: &str,
        sequences: &[u64],
        more: [Statement; N],
    ) -> Result<(Position, [Rows; N]), Failure> {
        let mut statements = vec![statement(LOCK, [stream]), self.get(stream)];
        statements.extend(more);

        let results = match transaction.begin(statements.clone()).await {
            // A stream has one writer, so the holder is a paused leader or a lost connection.
            Err(Error::Server(error)) if error.code == LOCK_NOT_AVAILABLE => {
                transaction.query(&["ROLLBACK".into(), statement(TERMINATE_HOLDER, [stream])]).await?;
                transaction.begin(statements).await?
            }
            result => result?,
        };

        let mut position: Position = parse(stream, &results[1])?;
        let numbers = position.pages_for(sequences);
        if !numbers.is_empty() {
            let reads: Vec<_> = numbers.iter().map(|number| self.get(&page_key(stream, *number))).collect();
            let rows = transaction.query(&reads).await?;
            for (number, row) in numbers.into_iter().zip(rows) {
                position.load(number, parse(stream, &row)?);
            }
        }

        Ok((position, std::array::from_fn(|index| results[2 + index].clone())))
    }

    pub(super) fn store(&self, stream: &str, mut position: Position) -> Vec<Statement> {
        let name = &self.name;
        let mut statements = Vec::new();
        for pages in &position.obsolete {
            let [start, end] = [pages.start, pages.end].map(|number| page_key(stream, number));
            statements.push(statement(&format!("DELETE FROM {name} WHERE {IS_IN_PAGE_RANGE}"), [&start, &end]));
        }

        for (number, page) in position.unload() {
            let key = page_key(stream, number);
            statements.push(if page == Page::default() {
                statement(&format!("DELETE FROM {name} WHERE stream = $1"), [&key])
            } else {
                self.set(&key, &json!(page).to_string())
            });
        }

        statements.push(self.set(stream, &json!(position).to_string()));
        statements
    }

    fn get(&self, key: &str) -> Statement {
        statement(&self.select, [key])
    }

    fn set(&self, key: &str, json: &str) -> Statement {
        statement(&self.upsert, [key, json])
    }
}
