//! The PostgreSQL sink. A batch and its stream's position commit in one transaction, so no record is written twice.
//!
//! `fields` and `convert` turn a record into values, `mapping` into rows, and `insert` into statements. `write` isolates
//! the rows that the database rejects. `position` decides which records are new. `discards` finds the values that
//! reach no column, and `status_table` compares and repairs rows apart from the delivery.

mod catalog;
mod convert;
mod database;
mod discards;
mod failure;
mod fields;
mod insert;
mod json;
mod mapping;
mod position;
mod position_table;
mod slots;
mod status_table;
mod transaction;
mod write;

pub use discards::DiscardObserver;
pub use status_table::{ExpectedRows, OnlinePage, OnlineRow, Repairs, RowState, StatusTable};

use crate::context::Context;
use async_trait::async_trait;
use database::Database;
use discards::KnownColumns;
use failure::{Failure, is_due_to_lock, is_due_to_row, may_be_due_to_row};
use mapping::Mapping;
use position_table::{PositionTable, stream_of};
use rollcall_postgres::{Error, ServerError};
use rollcall_resources::integration::{
    BatchOutcome, ConnectorError, NamedOutputs, PostgresSinkSettings, RecordOutcome, Sink, SinkRecord, transfer_timeout,
};
use std::{
    collections::{BTreeSet, HashSet},
    slice,
    sync::Arc,
    time::Duration,
};
use transaction::Transaction;
use write::{Batch, Writer};

/// How often one send starts again because the table's columns have changed.
const TABLE_CHANGES_MAX: usize = 3;
/// How often one call starts again because it has lost its connection to another sink.
const PREEMPTIONS_MAX: usize = 2;
const FAILED_KEYS_MAX: usize = 10_000;
const DISCARDED_MAX: usize = 100_000;

#[must_use]
pub fn sink(settings: &PostgresSinkSettings, context: Context) -> Box<dyn Sink> {
    observed_sink(settings, context, None)
}

#[must_use]
pub fn observed_sink(
    settings: &PostgresSinkSettings,
    context: Context,
    observer: Option<Arc<dyn DiscardObserver>>,
) -> Box<dyn Sink> {
    Box::new(PostgresSink {
        via: format!("{}/{}", context.cluster_id, context.name),
        observer,
        database: Database::shared(settings, context),
        settings: settings.clone(),
        tables: None,
        known_columns: KnownColumns::default(),
        writer: Writer::default(),
        stream: String::new(),
        removed_before: 0,
        discarded: BTreeSet::new(),
        committed_before: 0,
        failed_keys: HashSet::new(),
    })
}

/// Tests the settings on a connection of its own, and leaves no table behind.
pub async fn test(settings: &PostgresSinkSettings, context: Context) -> Result<(), ConnectorError> {
    let database = Database::private(settings, context);
    let mut transaction = database.transaction(timeout_of(settings)).await?;
    let result = Tables::prepare(&mut transaction, settings).await.map(drop);
    transaction.finish(result).await
}

/// Describes the outputs that have no column. It leaves no table behind.
pub async fn unused_outputs(
    settings: &PostgresSinkSettings,
    context: Context,
    outputs: &NamedOutputs,
) -> Result<Option<String>, ConnectorError> {
    if outputs.names.is_empty() {
        return Ok(None);
    }

    let database = Database::shared(settings, context);
    let _turn = database.check_turn().await;
    let mut transaction = database.transaction(timeout_of(settings)).await?;
    let mapping = catalog::find_or_create(&mut transaction, settings).await.and_then(|one| Mapping::new(one, settings));
    transaction.finish(mapping.map(|mapping| discards::of_rules(&mapping, outputs))).await
}

/// Makes sure that a record is never written with its current sequence number. Returns false if it is written already.
pub async fn skip(
    settings: &PostgresSinkSettings,
    context: Context,
    record: &SinkRecord,
    reason: &str,
) -> Result<bool, ConnectorError> {
    let database = Database::private(settings, context);
    let mut transaction = database.transaction(timeout_of(settings)).await?;
    let result = async {
        transaction.begin([]).await?;
        let positions = PositionTable::find_or_create(&mut transaction, settings).await?;
        transaction.commit([]).await?;

        let stream = stream_of(record);
        let batch = slice::from_ref(record);
        let (mut position, _) = positions.lock(&mut transaction, &stream, &[record.sequence], []).await?;
        let earlier = position.outcomes(batch).remove(0);
        if earlier == RecordOutcome::Unsettled {
            position.settle(record, Some(reason));
            transaction.commit(positions.store(&stream, position)).await?;
        }

        Ok(earlier != RecordOutcome::Delivered)
    };

    let result = result.await;
    transaction.finish(result).await
}

fn timeout_of(settings: &PostgresSinkSettings) -> Duration {
    Duration::from_millis(settings.timeout_ms)
}

struct Tables {
    mapping: Mapping,
    positions: PositionTable,
}

impl Tables {
    /// Finds or creates the tables, and checks that the sink may write them. The caller ends the transaction.
    async fn prepare(transaction: &mut Transaction<'_>, settings: &PostgresSinkSettings) -> Result<Self, Failure> {
        let mapping = Mapping::new(catalog::find_or_create(transaction, settings).await?, settings)?;
        let positions = PositionTable::find_or_create(transaction, settings).await?;
        match transaction.query(&["SAVEPOINT plan".into(), insert::explain(&mapping)]).await {
            // The planner may reject the sample row, which has only defaults.
            Err(Error::Server(error)) if is_due_to_row(&error) => transaction.query(&["ROLLBACK TO plan".into()]).await,
            result => result,
        }?;

        Ok(Tables { mapping, positions })
    }

    async fn open(transaction: &mut Transaction<'_>, settings: &PostgresSinkSettings) -> Result<Self, Failure> {
        let tables = Tables::prepare(transaction, settings).await?;
        transaction.commit([]).await?;
        Ok(tables)
    }
}

struct PostgresSink {
    database: Arc<Database>,
    settings: PostgresSinkSettings,
    /// `None` after a failure that a change of the tables could cause.
    tables: Option<Tables>,
    known_columns: KnownColumns,
    writer: Writer,
    via: String,
    observer: Option<Arc<dyn DiscardObserver>>,
    /// The stream in which `removed_before` counts.
    stream: String,
    removed_before: u64,
    /// The later records that the next commit removes from the position.
    discarded: BTreeSet<u64>,
    /// The stored position has reached this sequence number.
    committed_before: u64,
    /// Their retries start with single rows, because a wait for locks would delay the other keys each time.
    failed_keys: HashSet<String>,
}

#[derive(Clone, Copy)]
enum Attempt {
    Together,
    Singly,
}

impl PostgresSink {
    fn report_discards(&self, mut discards: Vec<(usize, String)>) {
        let rows = discards.len() as u64;
        if let Some((observer, (_, cause))) = self.observer.as_ref().zip(discards.pop()) {
            observer.discarded(rows, cause);
        }
    }

    fn note_outcomes(&mut self, batch: &[SinkRecord], outcomes: &[RecordOutcome]) {
        if let Some(last) = outcomes.iter().rposition(|outcome| *outcome == RecordOutcome::Delivered) {
            *self.database.accepted.lock() = Some(batch[last].record.clone());
        }

        for (record, outcome) in batch.iter().zip(outcomes) {
            if outcome.is_settled() {
                self.committed_before = self.committed_before.max(record.sequence + 1);
                self.failed_keys.remove(&record.key);
            } else if matches!(outcome, RecordOutcome::Unavailable(_)) && self.failed_keys.len() < FAILED_KEYS_MAX {
                self.failed_keys.insert(record.key.clone());
            }
        }
    }

    /// Returns `None` if nothing is written, and only single rows can show whether the cause affects all of them.
    async fn write(
        &mut self,
        transaction: &mut Transaction<'_>,
        batch: &[SinkRecord],
        attempt: Attempt,
    ) -> Result<Option<Vec<RecordOutcome>>, Failure> {
        let Some(stream) = batch.first().map(stream_of) else { return Ok(Some(Vec::new())) };
        let sequences = Vec::from_iter(batch.iter().map(|one| one.sequence).chain(self.discarded.iter().copied()));
        let outputs = self.observer.as_ref().map(|observer| observer.named_outputs()).unwrap_or_default();
        for _ in 0..TABLE_CHANGES_MAX {
            let tables = match self.tables.take() {
                Some(tables) => tables,
                None => Tables::open(transaction, &self.settings).await?,
            };
            self.known_columns.observe(&tables.mapping);

            let table = &tables.mapping.table;
            let (mut position, [version]) =
                tables.positions.lock(transaction, &stream, &sequences, [table.version_query()]).await?;
            if !table.has_version(&version) {
                transaction.roll_back().await?;
                continue;
            }

            let records = std::mem::replace(&mut self.committed_before, position.next).saturating_sub(position.next);
            if records > 0 {
                tracing::warn!(stream, records, "the database has lost committed records");
            }

            let earlier = position.outcomes(batch);
            position.forget(&self.discarded);

            let store = |outcomes: &[RecordOutcome]| {
                tables.positions.store(&stream, position.after(batch, outcomes, self.removed_before))
            };

            let mapping = &tables.mapping;
            let mut rows =
                Batch { records: batch, outputs: &outputs, known_columns: &self.known_columns, discards: Vec::new() };
            let written = match attempt {
                Attempt::Together => self.writer.write(transaction, mapping, &mut rows, earlier, store).await,
                Attempt::Singly => {
                    let accepted = self.database.accepted.lock().clone();
                    write::write_singly(transaction, mapping, &mut rows, accepted.as_ref(), earlier, store).await
                }
            };

            let needs_single_rows = |error: &ServerError| match is_due_to_lock(error) {
                true => mapping.is_upsert(),
                false => matches!(attempt, Attempt::Together) && may_be_due_to_row(error),
            };

            let outcomes = match written {
                Err(Error::Server(error)) if needs_single_rows(&error) => {
                    self.writer = Writer::default();
                    return Ok(None);
                }
                // Opening the tables again would cost a slow link several round trips.
                Err(error @ Error::Connection(_)) if !transaction.is_preempted => {
                    self.tables = Some(tables);
                    return Err(error.into());
                }
                result => result?,
            };

            self.report_discards(rows.discards);
            self.tables = Some(tables);
            self.discarded.clear();
            self.note_outcomes(batch, &outcomes);
            transaction.note_written();
            return Ok(Some(outcomes));
        }

        Err("the columns of the table keep changing".into())
    }
}

#[async_trait]
impl Sink for PostgresSink {
    async fn check(&mut self) -> Result<(), ConnectorError> {
        let _turn = self.database.check_turn().await;
        let mut restarts = 0..PREEMPTIONS_MAX;
        loop {
            let mut transaction = self.database.transaction(timeout_of(&self.settings)).await?;
            let result = Tables::open(&mut transaction, &self.settings).await;
            if !transaction.is_preempted || restarts.next().is_none() {
                let tables = transaction.finish(result).await?;
                self.known_columns.observe(&tables.mapping);
                self.tables = Some(tables);
                return Ok(());
            }
        }
    }

    fn set_removed_before(&mut self, stream: &str, sequence: u64) {
        let stream = format!("{}/{stream}", self.via);
        if stream != self.stream {
            self.stream = stream;
            self.committed_before = 0;
            self.discarded.clear();
        }

        self.removed_before = sequence;
        self.discarded = self.discarded.split_off(&sequence);
    }

    fn note_discarded(&mut self, sequences: &[u64]) {
        self.discarded.extend(sequences.iter().take(DISCARDED_MAX - self.discarded.len()));
    }

    async fn send(&mut self, batch: &[SinkRecord]) -> BatchOutcome {
        let database = self.database.clone();
        let largest = batch.iter().map(SinkRecord::size).max().unwrap_or(0);
        let timeout = transfer_timeout(timeout_of(&self.settings), largest);
        let sent = async {
            let is_retry = batch.iter().all(|record| self.failed_keys.contains(&record.key));
            let mut attempt = if is_retry { Attempt::Singly } else { Attempt::Together };
            let mut restarts = 0..PREEMPTIONS_MAX;
            loop {
                let mut transaction = database.transaction(timeout).await?;
                let result = self.write(&mut transaction, batch, attempt).await;
                if transaction.is_preempted && restarts.next().is_some() {
                    // The wait for a locked row can be longer than a time slice.
                    if restarts.is_empty() && !self.settings.upsert_key.is_empty() {
                        attempt = Attempt::Singly;
                    }
                    continue;
                }

                match (transaction.finish(result).await?, attempt) {
                    (Some(outcomes), _) => return Ok(outcomes),
                    // The next attempt opens the tables again, which fails if a whole table is locked or unusable.
                    (None, Attempt::Together) => attempt = Attempt::Singly,
                    (None, Attempt::Singly) => break,
                }
            }

            Err(ConnectorError::new("another session has locked the sink's row in the position table"))
        };

        sent.await.map_or_else(BatchOutcome::failed, |records| BatchOutcome { records, error: None })
    }
}
