//! Detects that a table has lost rows: it was replaced or emptied, or its database has lost commits.

use super::{
    Tables,
    database::Database,
    failure::Failure,
    position_table::SERVER_START,
    timeout_of,
    transaction::{Transaction, statement},
};
use crate::context::{Context, RESYNC_PROPERTY};
use rollcall_postgres::Statement;
use rollcall_resources::integration::{ConnectorError, PostgresSinkSettings, SinkRecord};
use serde::Deserialize;
use serde_json::json;
use std::{sync::Arc, time::Duration};

const COUNTED_ROWS_MAX: u64 = 10_000;
/// A table counts as emptied if it shrinks by this factor, because new events refill it at once.
const EMPTIED_FACTOR: u64 = 10;
/// A check may be lost, so it waits for neither the disk nor a standby.
const NO_FLUSH: &str = "SET LOCAL synchronous_commit = off";
/// A partitioned table or a view has no file of its own. Its old rows do not prove that every part has kept its rows.
const UNDERLYING_FILES: &str = "\
SELECT md5(string_agg(pg_relation_filenode(part)::text, ' ' ORDER BY part)) FROM ( \
SELECT relid::oid AS part FROM pg_partition_tree(to_regclass($1)) \
UNION SELECT refobjid FROM pg_depend JOIN pg_rewrite r ON r.oid = objid WHERE ev_class = to_regclass($1) \
AND classid = 'pg_rewrite'::regclass AND refclassid = 'pg_class'::regclass) parts WHERE part <> to_regclass($1)";
const RECOUNT_LOCK_TIMEOUT: Duration = Duration::from_millis(100);

/// The row of a status table in the position table.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Identity {
    /// A stream that finds lost commits clears it.
    table: Option<String>,
    /// The start time of the server at the last load.
    started: String,
    rows: u64,
    /// `TRUNCATE` changes it, but so does a rewrite that keeps the rows.
    file: String,
    /// Every lower transaction id had ended at the last check.
    horizon: String,
}

impl Identity {
    fn query(table: &str) -> Statement {
        // A crash empties an unlogged table, and leaves the positions.
        let sql = format!(
            "SELECT jsonb_build_object('started', started, 'oid', oid::text, 'file', relfilenode::text, \
             'horizon', pg_snapshot_xmin(pg_current_snapshot())::xid::text, \
             'table', concat_ws(' ', oid, CASE relpersistence WHEN 'u' THEN started END, ({UNDERLYING_FILES})), \
             'rows', (SELECT count(*) FROM (SELECT FROM {table} LIMIT {COUNTED_ROWS_MAX}) counted)) AS identity \
             FROM pg_class, ({SERVER_START}) server WHERE oid = to_regclass($1)"
        );
        statement(&sql, [table])
    }

    /// Returns true if the table's new file has a row that cannot have been inserted after a `TRUNCATE`.
    ///
    /// `VACUUM FULL` and `CLUSTER` keep the transaction ids of rows. `ALTER TABLE` gives them that of its column. pg_repack
    /// copies them before it replaces the files, but a restore and a `CLUSTER` look the same.
    async fn is_rewrite_of(
        &self,
        last: &Identity,
        table: &str,
        transaction: &mut Transaction<'_>,
    ) -> Result<bool, Failure> {
        let privilege = statement("SELECT WHERE has_table_privilege($1, 'SELECT')", [table]);
        if transaction.query(&[privilege]).await?[0].rows.is_empty() {
            return Ok(false);
        }
        let is_complete = self.rows * 2 > last.rows;
        let sql = format!(
            "SELECT FROM (SELECT age(xmin) AS age FROM {table} LIMIT {COUNTED_ROWS_MAX}) sample \
             WHERE age > age($2::xid) AND age($2::xid) >= 0 \
             OR {is_complete} AND age IN (SELECT age(xmin) FROM pg_attribute WHERE attrelid = to_regclass($1)) \
             OR {is_complete} AND EXISTS (SELECT FROM pg_extension WHERE extname ~ '^pg_(repack|squeeze)$') \
             AND age > (SELECT max(age(xmin)) FROM pg_class WHERE oid = to_regclass($1) \
             OR oid IN (SELECT indexrelid FROM pg_index WHERE indrelid = to_regclass($1) AND indisunique)) LIMIT 1"
        );
        Ok(!transaction.query(&[statement(&sql, [table, &last.horizon])]).await?[0].rows.is_empty())
    }

    fn parse(json: &str) -> Self {
        serde_json::from_str(json).unwrap_or_default()
    }
}

/// Stores the current row count if it is higher. Otherwise the loss of rows written since the last check goes unnoticed.
fn recount_statement(tables: &Tables, key: &str) -> Statement {
    let (table, positions) = (&tables.mapping.table.name, &tables.positions.name);
    let sql = format!(
        "UPDATE {positions} SET position = position || jsonb_build_object('horizon', identity->'horizon', \
         'rows', greatest(position->'rows', identity->'rows')) FROM ({} OFFSET 0) seen \
         WHERE stream = $2 AND position->'file' = identity->'file'",
        Identity::query(table).sql()
    );
    statement(&sql, [table, key])
}

/// Call this after a commit. It runs only while a table can grow quickly: in a load, and ever more rarely in a new stream.
pub(super) async fn recount(transaction: &mut Transaction<'_>, tables: &Tables, key: &str, batch: &[SinkRecord]) {
    let is_load = |one: &SinkRecord| one.record.message.properties.user.iter().any(|(name, _)| name == RESYNC_PROPERTY);
    if batch.iter().any(|one| (one.sequence + 1).is_power_of_two() || is_load(one)) {
        let wait = transaction.lock_timeout(RECOUNT_LOCK_TIMEOUT);
        // The next check counts too.
        drop(transaction.begin([NO_FLUSH.into(), wait, recount_statement(tables, key), "COMMIT".into()]).await);
    }
}

pub(super) fn key(settings: &PostgresSinkSettings, context: &Context) -> String {
    format!("{}/{}/table {}", context.cluster_id, context.name, settings.table)
}

/// An identity that differs from the one in the position table.
pub struct TableIdentity {
    /// No identity was stored.
    pub is_first: bool,
    database: Arc<Database>,
    timeout: Duration,
    started: String,
    store: [Statement; 2],
}

impl TableIdentity {
    pub async fn if_changed(settings: &PostgresSinkSettings, context: Context) -> Result<Option<Self>, ConnectorError> {
        let key = key(settings, &context);
        let (database, timeout) = (Database::shared(settings, context), timeout_of(settings));
        let _turn = database.check_turn().await;
        let mut transaction = database.transaction(timeout).await?;
        let read = async {
            let tables = Tables::prepare(&mut transaction, settings).await?;
            let Tables { mapping, positions } = &tables;
            // It keeps a recount from being overwritten, and shows other clusters that this one is running.
            let touch = positions.merge(&key, &json!({}));
            let results =
                transaction.query(&[touch, Identity::query(&mapping.table.name), positions.get(&key)]).await?;
            let (json, stored) = (results[1].get(0, "identity").unwrap_or_default(), results[2].get(0, "position"));
            let [current, last] = [json, stored.unwrap_or_default()].map(Identity::parse);
            let is_changed = current.table != last.table
                || current.rows * EMPTIED_FACTOR < last.rows
                || (current.file != last.file
                    && !current.is_rewrite_of(&last, &mapping.table.name, &mut transaction).await?);
            let seen = json!({"rows": current.rows, "file": current.file, "horizon": current.horizon});
            let update = (!is_changed).then(|| positions.merge(&key, &seen));
            transaction.commit(Vec::from_iter(update.into_iter().chain([NO_FLUSH.into()]))).await?;
            let (database, store, started) =
                (database.clone(), [positions.set(&key, json), recount_statement(&tables, &key)], current.started);
            let identity = TableIdentity { is_first: stored.is_none(), database, timeout, started, store };
            Ok::<_, Failure>(is_changed.then_some(identity))
        };
        let result = read.await;
        transaction.finish(result).await
    }

    /// Call this once the change is handled. Until then, every node detects it again.
    pub async fn store(self) -> Result<(), ConnectorError> {
        let mut transaction = self.database.transaction(self.timeout).await?;
        let write = async {
            // The identity could overwrite the report of a later loss.
            if transaction.begin([SERVER_START.into()]).await?[0].get(0, "started") != Some(&self.started) {
                return Err(Failure::from("the database has restarted"));
            }
            Ok(transaction.commit(self.store).await?)
        };
        let result = write.await;
        transaction.finish(result).await
    }
}
