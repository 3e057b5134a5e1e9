//! Compares the rows of a status table with the records that should have written them, and repairs them.
//!
//! A repair locks its rows first, and then has the caller confirm that their records are still current. A newer event
//! is therefore either seen by the caller, or written after the repair.

mod statements;

use super::{
    Tables,
    database::Database,
    failure::{Failure, is_due_to_lock, is_due_to_row, may_be_due_to_row},
    insert::{self, Existing, Row},
    timeout_of,
    transaction::{Transaction, statement},
};
use crate::context::Context;
use rollcall_postgres::{Error, Rows, ServerError, Statement};
use rollcall_resources::integration::{ConnectorError, PostgresSinkSettings};
use rollcall_types::Record;
use statements::Layout;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

const SCANNED_ROWS_MAX: usize = 1_000;
/// A failed comparison is split into this many.
const SPLIT_PARTS: usize = 16;
/// A repair gives way to every other session. The next pass tries again.
const REPAIR_LOCK_TIMEOUT: Duration = Duration::from_millis(5);
/// A cluster without a heartbeat for this long has stopped, like the one that a restored cluster replaces.
const WRITER_TIMEOUT_S: u64 = 15;
/// A lost heartbeat or repair is repeated, so it waits for neither the disk nor a standby.
const NO_FLUSH: &str = "SET LOCAL synchronous_commit = off";
const NOT_KEPT: &str = "the table does not keep the written values; check its triggers";

/// What the sink would get for the last events of some clients.
#[derive(Default)]
pub struct ExpectedRows {
    pub records: Vec<Record>,
    /// Each pair is one status, exported at different times. Only the columns in which every pair agrees are compared.
    /// Without a pair, only the online column is.
    pub variants: Vec<[Record; 2]>,
}

/// A key has the database's spelling.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum RowState {
    Equal {
        key: String,
    },
    Different {
        key: String,
    },
    Missing,
    /// The table cannot hold the record, for this reason.
    Invalid(String),
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct OnlineRow {
    pub key: String,
    fingerprint: String,
}

pub struct OnlinePage {
    pub rows: Vec<OnlineRow>,
    /// Includes the offline rows.
    pub scanned: usize,
    /// The last key, unless the table ends here.
    pub next: Option<String>,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Repairs {
    pub rows: u64,
    /// Why a row is still wrong.
    pub failure: Option<String>,
}

impl Repairs {
    /// Returns whether the statement has written its row, or `None` if it has failed.
    fn note(&mut self, result: Result<Rows, ServerError>) -> Option<bool> {
        if let Some(error) = result.as_ref().err().filter(|error| !is_due_to_lock(error)) {
            self.failure = Some(error.to_string());
        }
        result.ok().map(|rows| rows.affected > 0)
    }
}

struct OpenTable {
    layout: Layout,
    positions: String,
}

/// It holds no connection between calls. After an error, a call can be repeated.
pub struct StatusTable<'a> {
    database: Arc<Database>,
    settings: &'a PostgresSinkSettings,
    context: Context,
    open: Option<OpenTable>,
}

impl<'a> StatusTable<'a> {
    #[must_use]
    pub fn new(settings: &'a PostgresSinkSettings, context: Context) -> Self {
        StatusTable { database: Database::shared(settings, context.clone()), settings, context, open: None }
    }

    /// Begins a transaction, and reads the columns again if they have changed.
    async fn begin(&mut self, transaction: &mut Transaction<'_>) -> Result<&OpenTable, Failure> {
        if let Some(open) = self.open.take() {
            let table = &open.layout.mapping.table;
            if table.has_version(&transaction.begin([table.version_query()]).await?[0]) {
                return Ok(self.open.insert(open));
            }
            transaction.roll_back().await?;
        }

        let Tables { mapping, positions } = Tables::open(transaction, self.settings).await?;
        transaction.begin([]).await?;

        let layout = Layout::read(transaction, mapping, self.settings).await?;
        Ok(self.open.insert(OpenTable { layout, positions: positions.name }))
    }

    async fn end<T>(
        &mut self,
        mut transaction: Transaction<'_>,
        result: Result<T, Failure>,
    ) -> Result<T, ConnectorError> {
        let result = match result {
            Ok(value) => transaction.commit([NO_FLUSH.into()]).await.map(|()| value).map_err(Failure::from),
            failed => failed,
        };
        self.open.take_if(|_| result.is_err());
        transaction.finish(result).await
    }

    /// Returns the time of another cluster's recent heartbeat for this table. With `announces`, it also stores one.
    pub async fn other_writer(&mut self, announces: bool) -> Result<Option<String>, ConnectorError> {
        let database = self.database.clone();
        let cluster_id = self.context.cluster_id.clone();
        let key = format!("{cluster_id}/{}/table {}", self.context.name, self.settings.table);
        let _turn = database.check_turn().await;
        let mut transaction = database.transaction(timeout_of(self.settings)).await?;
        let work = async {
            let OpenTable { layout, positions } = self.begin(&mut transaction).await?;
            let read = format!(
                "SELECT max(updated_at) AS time FROM {positions} WHERE position->>'oid' = to_regclass($2)::oid::text \
                 AND split_part(stream, '/', 1) <> $1 AND abs(extract(epoch FROM now() - updated_at)) < {WRITER_TIMEOUT_S}"
            );

            // Nodes of release 0.4 keep further fields in this row.
            let write = format!(
                "INSERT INTO {positions} AS p (stream, position, updated_at) \
                 VALUES ($1, jsonb_build_object('oid', to_regclass($2)::oid::text), now()) \
                 ON CONFLICT (stream) DO UPDATE SET position = p.position || excluded.position, updated_at = now()"
            );

            let table = &layout.mapping.table.name;
            let mut statements = vec![statement(&read, [&cluster_id, table])];
            statements.extend(announces.then(|| statement(&write, [&key, table])));
            Ok(transaction.query(&statements).await?[0].get(0, "time").map(str::to_owned))
        };

        let result = work.await;
        self.end(transaction, result).await
    }

    /// Returns the state of each record's row.
    pub async fn compare(&mut self, expected: &ExpectedRows) -> Result<Vec<RowState>, ConnectorError> {
        if expected.records.is_empty() {
            return Ok(Vec::new());
        }

        let database = self.database.clone();
        let _turn = database.check_turn().await;
        let mut transaction = database.transaction(timeout_of(self.settings)).await?;
        let work = async {
            let layout = &self.begin(&mut transaction).await?.layout;
            let mut rows = Vec::new();
            let mut states = vec![RowState::Missing; expected.records.len()];
            for (index, record) in expected.records.iter().enumerate() {
                match layout.mapping.cells(record) {
                    Ok(cells) => rows.push(Row { index, cells }),
                    Err(reason) => states[index] = RowState::Invalid(reason),
                }
            }

            for (index, state) in read_states(&mut transaction, layout, expected, &rows, false).await? {
                states[index] = state;
            }

            Ok(states)
        };

        let result = work.await;
        self.end(transaction, result).await
    }

    /// Writes the `suspects` that still differ, whatever their version. These are indexes of records and `states`.
    /// `current` is first polled while the rows are locked, and returns the indexes whose records have not changed.
    pub async fn repair(
        &mut self,
        expected: &ExpectedRows,
        states: &[RowState],
        suspects: &[usize],
        current: impl Future<Output = BTreeSet<usize>>,
    ) -> Result<Repairs, ConnectorError> {
        let database = self.database.clone();
        let _turn = database.check_turn().await;
        let mut transaction = database.transaction(timeout_of(self.settings)).await?;
        let work = async {
            let layout = &self.begin(&mut transaction).await?.layout;
            let row = |index: &usize| {
                Some(Row { index: *index, cells: layout.mapping.cells(&expected.records[*index]).ok()? })
            };
            let mut rows: Vec<_> = suspects.iter().filter_map(row).collect();
            let locked = read_states(&mut transaction, layout, expected, &rows, true).await?;

            let current = current.await;
            rows.retain(|Row { index, .. }| {
                let is_wrong = match locked.get(index) {
                    Some(state) => matches!(state, RowState::Different { .. }),
                    None => states[*index] == RowState::Missing,
                };
                is_wrong && current.contains(index)
            });

            // A missing row has no lock, so an event that has inserted it meanwhile must win.
            let existing = |row: &Row| if locked.contains_key(&row.index) { Existing::Update } else { Existing::Keep };
            let writes: Vec<_> =
                rows.iter().map(|row| insert::upsert(&layout.mapping, &[row], existing(row))).collect();
            let results = write_each(&mut transaction, writes).await?;

            let mut repairs = Repairs::default();
            let after = read_states(&mut transaction, layout, expected, &rows, false).await?;
            for (row, result) in rows.iter().zip(results) {
                match (repairs.note(result), after.get(&row.index)) {
                    (None, _) => {}
                    (Some(true), Some(RowState::Equal { .. })) => repairs.rows += 1,
                    (Some(false), Some(_)) if !locked.contains_key(&row.index) => {}
                    (Some(_), _) => repairs.failure = Some(NOT_KEPT.to_owned()),
                }
            }

            Ok(repairs)
        };

        let result = work.await;
        self.end(transaction, result).await
    }

    /// Reads a page of the table, in the order of its key.
    pub async fn online_rows(&mut self, after: Option<&str>) -> Result<OnlinePage, ConnectorError> {
        let database = self.database.clone();
        let _turn = database.check_turn().await;
        let mut transaction = database.transaction(timeout_of(self.settings)).await?;
        let work = async {
            let scan = self.begin(&mut transaction).await?.layout.scan(after, SCANNED_ROWS_MAX);
            let page = transaction.query(&[scan]).await?.remove(0);
            let text = |row, column| page.get(row, column).map(str::to_owned);
            let online = |row| Some(OnlineRow { fingerprint: text(row, "fingerprint")?, key: text(row, "key")? });
            Ok(OnlinePage {
                rows: (0..page.rows.len()).filter_map(online).collect(),
                scanned: page.rows.len(),
                next: text(SCANNED_ROWS_MAX - 1, "key"),
            })
        };

        let result = work.await;
        self.end(transaction, result).await
    }

    /// Sets the rows offline that have not changed since they were read. A row's record supplies further columns.
    /// `current` is first polled while the rows are locked, and returns the indexes of those that have no client.
    pub async fn set_offline(
        &mut self,
        rows: &[(OnlineRow, Option<Record>)],
        current: impl Future<Output = BTreeSet<usize>>,
    ) -> Result<Repairs, ConnectorError> {
        let database = self.database.clone();
        let _turn = database.check_turn().await;
        let mut transaction = database.transaction(timeout_of(self.settings)).await?;
        let work = async {
            let layout = &self.begin(&mut transaction).await?.layout;
            let locks: Vec<_> = rows.iter().map(|(row, _)| layout.lock_unchanged(row)).collect();
            let locked = transaction.query(&locks).await?;
            let mut writes = Vec::new();
            for index in current.await {
                let (row, record) = &rows[index];
                if !locked[index].rows.is_empty() {
                    writes.push(
                        layout.set_offline(&row.key, record.as_ref().and_then(|one| layout.mapping.cells(one).ok())),
                    );
                }
            }

            let mut repairs = Repairs::default();
            for result in write_each(&mut transaction, writes).await? {
                match repairs.note(result) {
                    None => {}
                    Some(true) => repairs.rows += 1,
                    Some(false) => repairs.failure = Some(NOT_KEPT.to_owned()),
                }
            }

            Ok(repairs)
        };

        let result = work.await;
        self.end(transaction, result).await
    }
}

/// Omits the rows that it does not find.
async fn read_states(
    transaction: &mut Transaction<'_>,
    layout: &Layout,
    expected: &ExpectedRows,
    rows: &[Row],
    locks: bool,
) -> Result<BTreeMap<usize, RowState>, Error> {
    let columns = layout.compared_columns(expected);
    let mut states = BTreeMap::new();
    let mut parts = Vec::from_iter((!rows.is_empty()).then_some(rows));
    while !parts.is_empty() {
        let reads = parts.iter().map(|part| layout.compare(part, &columns, locks)).collect();
        let results = transaction.try_each(reads, is_due_to_row).await?;
        for (part, result) in std::mem::take(&mut parts).into_iter().zip(results) {
            match (result, part) {
                (Ok(found), _) => states.extend((0..found.rows.len()).filter_map(|row| state_of(&found, row))),
                (Err(error), [row]) => states.extend([(row.index, RowState::Invalid(error.to_string()))]),
                // One value that its column cannot hold fails the whole statement.
                (Err(_), _) => parts.extend(part.chunks(part.len().div_ceil(SPLIT_PARTS))),
            }
        }
    }

    Ok(states)
}

fn state_of(found: &Rows, row: usize) -> Option<(usize, RowState)> {
    let index = found.get(row, "n")?.parse().ok()?;
    let key = found.get(row, "key")?.to_owned();
    Some((index, if found.get(row, "differs")? == "t" { RowState::Different { key } } else { RowState::Equal { key } }))
}

/// Uses a savepoint for each statement only if one fails, because many subtransactions slow down other sessions.
async fn write_each(
    transaction: &mut Transaction<'_>,
    writes: Vec<Statement>,
) -> Result<Vec<Result<Rows, ServerError>>, Error> {
    let wait = transaction.lock_timeout(REPAIR_LOCK_TIMEOUT);
    transaction.query(&[wait, "SET CONSTRAINTS ALL IMMEDIATE".into(), "SAVEPOINT repair".into()]).await?;

    match transaction.query(&writes).await {
        Err(Error::Server(error)) if may_be_due_to_row(&error) => {
            transaction.query(&["ROLLBACK TO repair".into()]).await?;
            transaction.try_each(writes, may_be_due_to_row).await
        }
        result => Ok(result?.into_iter().map(Ok).collect()),
    }
}
