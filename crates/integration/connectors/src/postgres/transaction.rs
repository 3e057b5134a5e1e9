//! Begins and ends transactions on a borrowed connection. All settings are local to them, as poolers require.

use super::{
    failure::Failure,
    slots::{RESERVED_TIME_MAX, Slot},
};
use rollcall_postgres::{Error, PooledConnection, Rows, ServerError, Statement};
use rollcall_resources::integration::ConnectorError;
use std::time::Duration;
use tokio::time::Instant;

/// The longest wait for statements that write no rows.
pub(super) const CONTROL_TIMEOUT: Duration = Duration::from_secs(10);
/// After this wait for a lock, the connection is freed for other streams.
pub(super) const LOCK_TIMEOUT: Duration = Duration::from_secs(3);

/// An asynchronous commit could be lost after its records have left the spool. Without the connection check, which
/// not every platform has, the server keeps running the statement of a closed connection. Compiling a catalog query
/// would take far longer than running it.
const SETTINGS: &str = "\
SELECT current_setting('transaction_read_only') AS read_only, set_config('lock_timeout', $1, true), \
set_config('statement_timeout', $2, true), set_config('idle_in_transaction_session_timeout', $2, true), \
set_config('client_min_messages', 'error', true), set_config('jit', 'off', true), \
CASE WHEN version() LIKE '%linux%' AND current_setting('client_connection_check_interval', true) IS NOT NULL \
THEN set_config('client_connection_check_interval', '100', true) END, \
set_config('synchronous_commit', replace(current_setting('synchronous_commit'), 'off', 'local'), true)";

const PREEMPTED: &str =
    "the table is locked or slow, and other sinks need the connection; check its locks and triggers";

/// Concurrent `CREATE TABLE IF NOT EXISTS` statements can fail.
pub(super) const CREATION_LOCK: &str = "SELECT pg_advisory_xact_lock(hashtextextended('rollcall: create a table', 0))";

pub(super) fn statement<const N: usize>(sql: &str, parameters: [&str; N]) -> Statement {
    Statement::new(sql, parameters.map(|text| Some(text.to_owned())).into())
}

pub(super) struct Transaction<'a> {
    connection: PooledConnection<'a>,
    slot: Slot<'a>,
    began: Instant,
    pub(super) is_preempted: bool,
    timeout: Duration,
}

impl<'a> Transaction<'a> {
    pub(super) fn new(connection: PooledConnection<'a>, slot: Slot<'a>, timeout: Duration) -> Self {
        // Also limits how long a server without the connection check runs a preempted statement.
        let timeout = if slot.is_reserved { timeout.min(RESERVED_TIME_MAX * 3) } else { timeout };
        Transaction { connection, slot, began: Instant::now(), is_preempted: false, timeout }
    }

    /// Runs `first` in the same round trip, and returns its results.
    pub(super) async fn begin(&mut self, first: impl Into<Vec<Statement>>) -> Result<Vec<Rows>, Error> {
        let [lock, other] = [LOCK_TIMEOUT.min(self.timeout / 2), self.timeout].map(|one| one.as_millis().to_string());

        // At a stricter level, a position that is read after its lock could be outdated.
        let mut statements = vec!["BEGIN ISOLATION LEVEL READ COMMITTED".into(), statement(SETTINGS, [&lock, &other])];
        statements.extend(first.into());

        let mut results = self.query(&statements).await?;
        if results[1].get(0, "read_only") == Some("on") {
            // After a failover, a new connection may reach the primary.
            self.connection.close();
            return Err(Error::Connection("the database is read-only; use the address of the primary".to_owned()));
        }

        Ok(results.split_off(2))
    }

    /// Returns the statement that limits each later wait for a lock.
    pub(super) fn lock_timeout(&self, limit: Duration) -> Statement {
        format!("SET LOCAL lock_timeout = {}", limit.min(self.timeout / 2).as_millis()).as_str().into()
    }

    pub(super) async fn query(&mut self, statements: &[Statement]) -> Result<Vec<Rows>, Error> {
        self.run(&[statements], self.timeout.min(CONTROL_TIMEOUT), |_| true).await?.remove(0).map_err(Error::Server)
    }

    async fn run(
        &mut self,
        groups: &[&[Statement]],
        timeout: Duration,
        is_expected: fn(&ServerError) -> bool,
    ) -> Result<Vec<Result<Vec<Rows>, ServerError>>, Error> {
        tokio::select! {
            biased;
            result = self.connection.pipeline(groups, timeout, is_expected) => return result,
            () = self.slot.preempted(self.began) => self.is_preempted = true,
        }
        self.connection.abandon();
        Err(Error::Connection(PREEMPTED.to_owned()))
    }

    pub(super) fn note_written(&self) {
        self.slot.note_written(self.began);
    }

    /// Returns the error of each group, or fails at the first one that is not expected.
    pub(super) async fn pipeline(
        &mut self,
        groups: &[Vec<Statement>],
        is_expected: fn(&ServerError) -> bool,
    ) -> Result<Vec<Option<ServerError>>, Error> {
        let groups: Vec<_> = groups.iter().map(Vec::as_slice).collect();
        Ok(self.run(&groups, self.timeout, is_expected).await?.into_iter().map(Result::err).collect())
    }

    /// Runs each statement in a savepoint, all in one round trip.
    pub(super) async fn try_each(
        &mut self,
        statements: Vec<Statement>,
        is_expected: fn(&ServerError) -> bool,
    ) -> Result<Vec<Result<Rows, ServerError>>, Error> {
        let [undo, release, save] = ["ROLLBACK TO one", "RELEASE one", "SAVEPOINT one"].map(Statement::from);
        let mut groups = vec![vec![save.clone()]];
        groups.extend(statements.into_iter().map(|one| vec![undo.clone(), one, release.clone(), save.clone()]));
        groups.push(vec![undo, release]);
        let groups: Vec<_> = groups.iter().map(Vec::as_slice).collect();
        let results = self.run(&groups, self.timeout, is_expected).await?.into_iter().skip(1).take(groups.len() - 2);
        Ok(results.map(|result| result.map(|mut rows| rows.swap_remove(1))).collect())
    }

    /// Runs `last` in the same round trip.
    pub(super) async fn commit(&mut self, last: impl Into<Vec<Statement>>) -> Result<(), Error> {
        let mut statements = last.into();
        statements.push("COMMIT".into());
        self.run(&[&statements], self.timeout, |_| true).await?.remove(0).map(drop).map_err(Error::Server)
    }

    pub(super) fn is_open(&self) -> bool {
        self.connection.is_in_transaction()
    }

    pub(super) async fn roll_back(&mut self) -> Result<(), Error> {
        self.query(&["ROLLBACK".into()]).await.map(drop)
    }

    /// Rolls back what is not committed, so that the connection can be used again.
    pub(super) async fn finish<T>(mut self, result: Result<T, Failure>) -> Result<T, ConnectorError> {
        if self.is_open() {
            drop(self.roll_back().await);
        }
        result.map_err(|failure| ConnectorError::new(failure.0))
    }
}
