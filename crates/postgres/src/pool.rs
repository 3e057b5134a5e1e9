//! A bounded pool that connects on demand. It has no task of its own.

use crate::{
    connection::{Connection, State},
    error::Error,
    startup::Config,
    statement::{Rows, Statement},
};
use parking_lot::Mutex;
use std::{
    ops::{Deref, DerefMut},
    time::Duration,
};
use tokio::{
    sync::{Semaphore, SemaphorePermit},
    time::Instant,
};

/// After a failed connect, callers get its error for this long.
const RECONNECT_DELAY: Duration = Duration::from_millis(250);
/// A connection that was idle for longer is not used again, because a firewall may have forgotten it.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

pub struct Pool {
    config: Box<dyn Fn() -> Result<Config, String> + Send + Sync>,
    permits: Semaphore,
    /// The last one is used first, so that surplus connections expire.
    idle: Mutex<Vec<(Connection, Instant)>>,
    failure: Mutex<Option<(Error, Instant)>>,
}

impl Pool {
    /// `config` is called for each new connection, so it can read rotated secrets.
    pub fn new(size: usize, config: impl Fn() -> Result<Config, String> + Send + Sync + 'static) -> Self {
        let (idle, failure) = Default::default();
        Pool { config: Box::new(config), permits: Semaphore::new(size), idle, failure }
    }

    /// Runs statements that are safe to repeat. The timeout includes the wait for a connection. Safe to cancel.
    pub async fn query(&self, statements: &[Statement], timeout: Duration) -> Result<Vec<Rows>, Error> {
        let run = async {
            let mut pooled = self.acquire().await?;
            match pooled.query(statements, timeout).await {
                Err(Error::Connection(_)) if pooled.is_reused => {
                    *pooled = self.connect().await?;
                    pooled.query(statements, timeout).await
                }
                result => result,
            }
        };
        tokio::time::timeout(timeout, run).await.unwrap_or(Err(Error::Timeout))
    }

    /// Waits for a free connection. The caller must limit the wait.
    pub async fn acquire(&self) -> Result<PooledConnection<'_>, Error> {
        let permit = self.permits.acquire().await.map_err(|error| Error::Connection(error.to_string()))?;
        let (connection, is_reused) = match self.take_idle() {
            Some(connection) => (connection, true),
            None => (self.connect().await?, false),
        };
        Ok(PooledConnection { pool: self, connection: Some(connection), is_reused, _permit: permit })
    }

    fn take_idle(&self) -> Option<Connection> {
        let mut idle = self.idle.lock();
        idle.retain_mut(|(connection, since)| since.elapsed() < IDLE_TIMEOUT && !connection.is_closed_by_server());
        idle.pop().map(|(connection, _)| connection)
    }

    async fn connect(&self) -> Result<Connection, Error> {
        if let Some((error, _)) = self.failure.lock().as_ref().filter(|(_, at)| at.elapsed() < RECONNECT_DELAY) {
            return Err(error.clone());
        }
        let config = (self.config)().map_err(Error::Connection)?;
        let result = Box::pin(Connection::connect(&config)).await;
        *self.failure.lock() = result.as_ref().err().map(|error| (error.clone(), Instant::now()));
        result
    }
}

/// Returns to its pool when it is dropped, unless it has failed or is in a transaction.
pub struct PooledConnection<'a> {
    pool: &'a Pool,
    connection: Option<Connection>,
    is_reused: bool,
    _permit: SemaphorePermit<'a>,
}

impl Deref for PooledConnection<'_> {
    type Target = Connection;

    fn deref(&self) -> &Connection {
        self.connection.as_ref().unwrap_or_else(|| unreachable!("only drop takes the connection"))
    }
}

impl DerefMut for PooledConnection<'_> {
    fn deref_mut(&mut self) -> &mut Connection {
        self.connection.as_mut().unwrap_or_else(|| unreachable!("only drop takes the connection"))
    }
}

impl Drop for PooledConnection<'_> {
    fn drop(&mut self) {
        let Some(connection) = self.connection.take() else { return };
        match connection.state {
            State::Idle => self.pool.idle.lock().push((connection, Instant::now())),
            State::InTransaction => {}
            // The others lead to the same server, and each could cost a timeout.
            State::Broken => self.pool.idle.lock().clear(),
        }
    }
}
