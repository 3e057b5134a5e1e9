//! Writes a batch, and finds the rows that the database rejects or has locked in a fixed number of round trips.

use super::{
    discards::{Discard, KnownColumns, checked_cells},
    failure::{Failure, depends_on_others, is_due_to_row, may_be_due_to_row, outcome_of},
    insert::{self, Row},
    mapping::Mapping,
    transaction::{LOCK_TIMEOUT, Transaction},
};
use rollcall_postgres::{Error, ServerError, Statement};
use rollcall_resources::integration::{NamedOutputs, RecordOutcome, SinkRecord};
use rollcall_types::Record;
use std::{collections::BTreeSet, time::Duration};

/// If more than one row in this many was rejected, most statements fail, so the next batch starts with single rows.
const DENSE_REJECTIONS_DIVISOR: usize = 32;
/// A deferred constraint would fail the commit instead of its row.
const START: [&str; 2] = ["SET CONSTRAINTS ALL IMMEDIATE", "SAVEPOINT batch"];
const RESTART: &str = "ROLLBACK TO batch";
/// How long an upsert waits for a row. It is long enough for another stream to commit.
const ROW_LOCK_TIMEOUT: Duration = Duration::from_millis(500);
/// The wait for each row after that. It is the shortest possible, because every row of the batch may be locked.
const SKIP_LOCKED_TIMEOUT: Duration = Duration::from_millis(1);

/// The records of one attempt.
pub(super) struct Batch<'a> {
    pub(super) records: &'a [SinkRecord],
    pub(super) outputs: &'a NamedOutputs,
    pub(super) known_columns: &'a KnownColumns,
    /// Receives the position of each record whose row lacks a value, with the cause.
    pub(super) discards: Vec<(usize, String)>,
}

/// Remembers the last batch, to avoid attempts that are likely to fail.
#[derive(Default)]
pub(super) struct Writer {
    rows: usize,
    rejected: usize,
}

impl Writer {
    /// Writes the unsettled records, and commits with the statements that `store` returns for the outcomes.
    pub(super) async fn write(
        &mut self,
        transaction: &mut Transaction<'_>,
        mapping: &Mapping,
        batch: &mut Batch<'_>,
        mut outcomes: Vec<RecordOutcome>,
        store: impl Fn(&[RecordOutcome]) -> Vec<Statement>,
    ) -> Result<Vec<RecordOutcome>, Error> {
        let rows = new_rows(mapping, batch, &mut outcomes, |_| true);
        let rows = insert::order(mapping, &rows);
        let mut parts = insert::split(mapping, &rows);
        let mut start =
            start_statements(transaction, if mapping.is_upsert() { ROW_LOCK_TIMEOUT } else { LOCK_TIMEOUT });

        if self.rejected == 0 {
            let mut statements = start;
            statements.extend(parts.iter().map(|part| insert::statement(mapping, part)));
            statements.push(transaction.lock_timeout(LOCK_TIMEOUT));
            statements.extend(store(&outcomes));

            match transaction.commit(statements).await {
                Err(Error::Server(error)) if is_due_to_row(&error) && transaction.is_open() => {
                    start = vec![RESTART.into()]
                }
                result => return result.map(|()| outcomes),
            }
        } else if self.rejected > self.rows / DENSE_REJECTIONS_DIVISOR {
            parts = rows.chunks(1).collect();
        }

        let mut errors = try_parts(transaction, mapping, &parts, start, is_due_to_row).await?;

        // Each pass starts again, to keep the order. A row can make a later part fail, so the last one splits all parts.
        for splits_all in [false, true] {
            if parts.iter().zip(&errors).all(|(part, error)| part.len() == 1 || error.is_none()) {
                break;
            }

            for (part, error) in std::mem::take(&mut parts).into_iter().zip(errors) {
                parts.extend(part.chunks(if splits_all || error.is_some() { 1 } else { part.len() }));
            }

            errors = try_parts(transaction, mapping, &parts, vec![RESTART.into()], is_due_to_row).await?;
        }

        *self = Writer { rows: rows.len(), rejected: errors.iter().flatten().count() };
        commit_parts(transaction, mapping, &parts, errors, false, outcomes, store).await
    }
}

/// Like [`Writer::write`], but each row fails by itself, even if it is locked or its error could be an outage. Only the
/// first unsettled record of each key is tried, because the next one could overtake it.
///
/// `accepted` is a record that was written earlier. It shows whether the table works if no row of the batch does.
pub(super) async fn write_singly(
    transaction: &mut Transaction<'_>,
    mapping: &Mapping,
    batch: &mut Batch<'_>,
    accepted: Option<&Record>,
    mut outcomes: Vec<RecordOutcome>,
    store: impl Fn(&[RecordOutcome]) -> Vec<Statement>,
) -> Result<Vec<RecordOutcome>, Error> {
    let records = batch.records;
    let mut keys = BTreeSet::new();
    let rows = new_rows(mapping, batch, &mut outcomes, |index| keys.insert(&records[index].key));
    let rows = insert::order(mapping, &rows);
    let parts = Vec::from_iter(rows.chunks(1));

    let start = start_statements(transaction, SKIP_LOCKED_TIMEOUT);
    let mut errors = try_parts(transaction, mapping, &parts, start, may_be_due_to_row).await?;
    let mut others_succeed = false;
    if errors.iter().flatten().any(depends_on_others) {
        let untried = records.iter().zip(&outcomes).rfind(|(_, outcome)| !outcome.is_settled());
        // A repeated upsert changes nothing, so it may skip the triggers that new records run.
        let probes = [accepted.filter(|_| !mapping.is_upsert()), untried.map(|(one, _)| &one.record)];
        others_succeed = errors.contains(&None) || accepts_any(transaction, mapping, probes).await?;
    }

    if others_succeed {
        // An outage may have ended between the failure and the success.
        errors = try_parts(transaction, mapping, &parts, vec![RESTART.into()], may_be_due_to_row).await?;
    }

    commit_parts(transaction, mapping, &parts, errors, others_succeed, outcomes, store).await
}

/// Tries the records after [`try_parts`]. The next rollback to its savepoint removes their rows.
async fn accepts_any(
    transaction: &mut Transaction<'_>,
    mapping: &Mapping,
    records: [Option<&Record>; 2],
) -> Result<bool, Error> {
    let attempt = |cells| vec!["ROLLBACK TO part".into(), insert::statement(mapping, &[&Row { index: 0, cells }])];
    let groups: Vec<_> = records.into_iter().filter_map(|record| mapping.cells(record?).ok()).map(attempt).collect();
    Ok(!groups.is_empty() && transaction.pipeline(&groups, may_be_due_to_row).await?.contains(&None))
}

fn start_statements(transaction: &Transaction<'_>, lock_timeout: Duration) -> Vec<Statement> {
    [transaction.lock_timeout(lock_timeout)].into_iter().chain(START.map(Statement::from)).collect()
}

/// Each part with an error must be a single row.
async fn commit_parts(
    transaction: &mut Transaction<'_>,
    mapping: &Mapping,
    parts: &[&[&Row]],
    errors: Vec<Option<ServerError>>,
    others_succeed: bool,
    mut outcomes: Vec<RecordOutcome>,
    store: impl Fn(&[RecordOutcome]) -> Vec<Statement>,
) -> Result<Vec<RecordOutcome>, Error> {
    for (part, error) in parts.iter().zip(errors) {
        if let Some(error) = error {
            outcomes[part[0].index] = outcome_of(&error, reason(mapping, part[0], &error), others_succeed);
        }
    }

    let mut statements = vec!["ROLLBACK TO part".into(), transaction.lock_timeout(LOCK_TIMEOUT)];
    statements.extend(store(&outcomes));
    transaction.commit(statements).await?;
    Ok(outcomes)
}

/// Converts the selected unsettled records, and gives them the outcomes that apply if the database accepts all rows.
fn new_rows(
    mapping: &Mapping,
    batch: &mut Batch<'_>,
    outcomes: &mut [RecordOutcome],
    mut select: impl FnMut(usize) -> bool,
) -> Vec<Row> {
    let mut rows = Vec::with_capacity(batch.records.len());
    for (index, outcome) in outcomes.iter_mut().enumerate().filter(|(index, one)| !one.is_settled() && select(*index)) {
        *outcome = match checked_cells(mapping, batch.outputs, batch.known_columns, &batch.records[index].record) {
            Ok((_, Some(Discard { cause, is_rejected: true }))) => {
                batch.discards.push((index, cause.clone()));
                RecordOutcome::Rejected(cause)
            }
            Ok((cells, discard)) => {
                batch.discards.extend(discard.map(|discard| (index, discard.cause)));
                rows.push(Row { index, cells });
                RecordOutcome::Delivered
            }
            Err(reason) => RecordOutcome::Rejected(reason),
        };
    }

    rows
}

/// Runs each part in a savepoint, all in one round trip. A part that succeeds moves the savepoint past itself, so the
/// next rollback only ends a failure.
async fn try_parts(
    transaction: &mut Transaction<'_>,
    mapping: &Mapping,
    parts: &[&[&Row]],
    start: Vec<Statement>,
    is_expected: fn(&ServerError) -> bool,
) -> Result<Vec<Option<ServerError>>, Error> {
    let [undo, release, save] = ["ROLLBACK TO part", "RELEASE part", "SAVEPOINT part"].map(Statement::from);
    let mut groups = vec![start.into_iter().chain([save.clone()]).collect()];
    groups.extend(
        parts.iter().map(|part| vec![undo.clone(), insert::statement(mapping, part), release.clone(), save.clone()]),
    );
    let mut errors = transaction.pipeline(&groups, is_expected).await?;
    errors.remove(0).map_or(Ok(errors), |error| Err(Error::Server(error)))
}

/// Adds the column, because PostgreSQL names only the parameter of an invalid value.
fn reason(mapping: &Mapping, row: &Row, error: &ServerError) -> String {
    if !is_due_to_row(error) {
        return Failure::from(Error::Server(error.clone())).0;
    }
    let column = error.parameter.and_then(|number| row.column_of_parameter(number.into()));
    column.map_or_else(|| error.to_string(), |column| format!("column {}: {error}", mapping.columns[column].sql_name))
}
