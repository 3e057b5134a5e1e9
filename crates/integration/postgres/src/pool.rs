//! A bounded pool that connects on demand, and shrinks when the server has few free connections.

use crate::{
    capacity::Sizing,
    connection::{Connection, Purpose, ServerHistory},
    error::Error,
    inventory::{Inventory, Permit, PooledConnection},
    startup::Config,
    statement::{Rows, Statement},
};
use parking_lot::Mutex;
use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};
use tokio::{task::JoinSet, time::Instant};

/// After a failed connect, callers get its error for this long.
const RECONNECT_DELAY: Duration = Duration::from_millis(250);
/// A query on a reused connection is hedged after this time, or after a quarter of its timeout if that is shorter.
const HEDGE_DELAY_MAX: Duration = Duration::from_secs(1);
const COMPARISON_INTERVAL: Duration = Duration::from_secs(10);

struct Endpoint {
    config: Box<dyn Fn() -> Result<Config, String> + Send + Sync>,
    history: ServerHistory,
}

impl Endpoint {
    /// Finds a promotion that broke no connection, or a newer primary that was unreachable.
    async fn watch_primary(&self, inventory: &Inventory) {
        loop {
            tokio::time::sleep(COMPARISON_INTERVAL).await;
            if self.history.has_primary()
                && inventory.open() > 0
                && let Ok(config) = (self.config)()
            {
                drop(Connection::connect_avoiding(&config, &self.history, Purpose::Compare).await);
            }
        }
    }
}

pub struct Pool {
    endpoint: Arc<Endpoint>,
    inventory: Arc<Inventory>,
    /// Starts with the first use, because a pool may be created outside a runtime.
    maintenance: OnceLock<JoinSet<()>>,
    failure: Mutex<Option<(Error, Instant)>>,
    /// Locked during a hedge. Holds the start of the last one if it got no response, so the server may still run it.
    unanswered_hedge: tokio::sync::Mutex<Option<Instant>>,
}

impl Pool {
    /// `config` is called for each new connection, so it can read rotated secrets.
    pub fn new(
        size: usize,
        sizing: Sizing,
        config: impl Fn() -> Result<Config, String> + Send + Sync + 'static,
    ) -> Self {
        let endpoint = Endpoint { config: Box::new(config), history: ServerHistory::default() };
        Pool::with_inventory(endpoint.into(), Inventory::new(size, sizing, false))
    }

    /// Returns a second pool for the same servers, which keeps no connection while it is unused.
    #[must_use]
    pub fn overflow(&self, size: usize) -> Self {
        Pool::with_inventory(self.endpoint.clone(), Inventory::new(size, self.inventory.sizing, true))
    }

    fn with_inventory(endpoint: Arc<Endpoint>, inventory: Inventory) -> Self {
        let (maintenance, failure, unanswered_hedge) = Default::default();
        Pool { endpoint, inventory: inventory.into(), maintenance, failure, unanswered_hedge }
    }

    /// Runs statements that are safe to repeat. The timeout includes the wait for a connection. Safe to cancel.
    pub async fn query(&self, statements: &[Statement], timeout: Duration) -> Result<Vec<Rows>, Error> {
        let run = async {
            let mut pooled = self.acquire(timeout / 2).await?;
            let is_reused = pooled.is_reused;
            let began = Instant::now();
            let result = tokio::select! {
                biased;
                result = pooled.query(statements, timeout) => result,
                Some((connection, result)) = self.hedge(statements, timeout), if is_reused => {
                    // The other idle connections were probably dropped too.
                    self.inventory.close_idle_before(began);
                    *pooled = connection;
                    result
                }
            };

            match result {
                Err(Error::Connection(_)) if is_reused => {
                    *pooled = self.connect().await?;
                    pooled.query(statements, timeout).await
                }
                result => result,
            }
        };

        tokio::time::timeout(timeout, run).await.unwrap_or(Err(Error::Timeout))
    }

    /// Repeats a slow query on a new connection, because the network may have dropped the first one silently. Returns
    /// `None` without a response. Hedges run one at a time, so a server that is merely slow gets one more connection.
    async fn hedge(
        &self,
        statements: &[Statement],
        timeout: Duration,
    ) -> Option<(Connection, Result<Vec<Rows>, Error>)> {
        tokio::time::sleep(HEDGE_DELAY_MAX.min(timeout / 4)).await;
        let mut unanswered = self.unanswered_hedge.lock().await;
        if unanswered.is_some_and(|began| began.elapsed() < timeout) {
            return None;
        }

        *unanswered = Some(Instant::now());

        let mut connection = self.connect().await.ok()?;
        let result = connection.query(statements, timeout).await;
        if matches!(result, Err(Error::Connection(_) | Error::Timeout)) {
            return None;
        }

        *unanswered = None;
        Some((connection, result))
    }

    /// Waits for a free connection. The caller must limit the wait. A full server is retried for `retry_time`.
    pub async fn acquire(&self, retry_time: Duration) -> Result<PooledConnection<'_>, Error> {
        let began = Instant::now();
        loop {
            match self.connection(self.permit().await).await {
                // The pool has shrunk, so the next permit is for an open connection.
                Err(Error::TooManyConnections(_)) if self.is_connected() => {}
                Err(Error::TooManyConnections(_)) if began.elapsed() < retry_time => {
                    tokio::time::sleep(RECONNECT_DELAY).await
                }
                result => return result,
            }
        }
    }

    /// Callers get permits in order. Safe to cancel.
    pub async fn permit(&self) -> Permit<'_> {
        self.inventory.permit().await
    }

    /// Takes a permit of this pool, and returns an idle connection or a new one.
    pub async fn connection<'a>(&self, permit: Permit<'a>) -> Result<PooledConnection<'a>, Error> {
        self.maintenance.get_or_init(|| {
            let inventory = self.inventory.clone();
            let endpoint = self.endpoint.clone();
            JoinSet::from_iter([async move {
                tokio::join!(inventory.maintain(), endpoint.watch_primary(&inventory));
            }])
        });

        let permit = match permit.take_idle(|one| !self.endpoint.history.is_replaced(one.primary.as_ref())) {
            Ok((pooled, _)) => return Ok(pooled),
            Err(permit) => permit,
        };

        let connected = self.connect().await;
        if matches!(connected, Err(Error::TooManyConnections(_))) {
            self.inventory.note_refusal();
        }

        permit.add(connected?).await
    }

    /// Returns when all permits are taken and the pool may not grow.
    pub async fn saturated(&self) {
        self.inventory.saturated().await;
    }

    /// Returns true if the pool's whole size is in use, or if it has shrunk and a caller waits.
    #[must_use]
    pub fn is_contended(&self) -> bool {
        self.inventory.is_contended()
    }

    #[must_use]
    pub fn is_connected(&self) -> bool {
        self.inventory.open() > 0
    }

    async fn connect(&self) -> Result<Connection, Error> {
        if let Some((error, _)) = self.failure.lock().as_ref().filter(|(_, at)| at.elapsed() < RECONNECT_DELAY) {
            return Err(error.clone());
        }
        let config = (self.endpoint.config)().map_err(Error::Connection)?;
        let result = Box::pin(Connection::connect_avoiding(&config, &self.endpoint.history, Purpose::Use)).await;
        *self.failure.lock() = result.as_ref().err().map(|error| (error.clone(), Instant::now()));
        result
    }
}
