//! Counts the connections of a pool, lends them out, and closes those that it does not need or may not keep.

use crate::{
    capacity::{Capacity, Sizing, USAGE, Usage},
    connection::{Connection, State},
    error::Error,
};
use std::{
    ops::{Deref, DerefMut},
    time::Duration,
};
use tokio::{
    sync::{Mutex, watch},
    time::{Instant, sleep},
};

/// A connection that was idle for longer is not used again, because a firewall may have forgotten it.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// For all idle connections but the last one.
const SURPLUS_IDLE_TIMEOUT: Duration = Duration::from_secs(10);
const MAINTENANCE_INTERVAL: Duration = Duration::from_secs(2);
const USAGE_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a pool does not grow after the server has refused a connection.
const REFUSAL_DELAY: Duration = Duration::from_secs(10);

struct Counts {
    /// The last one is used first, so that surplus connections expire.
    idle: Vec<(Connection, Instant)>,
    permits: usize,
    /// The permits that have a connection.
    lent: usize,
    capacity: Capacity,
    has_usage: bool,
    refused_at: Option<Instant>,
}

impl Counts {
    fn open(&self) -> usize {
        self.idle.len() + self.lent
    }

    fn is_saturated(&self) -> bool {
        self.permits >= self.capacity.connections
    }

    fn has_permit(&self) -> bool {
        !self.is_saturated() && self.permits < self.open() + self.capacity.concurrent_connects
    }
}

pub(crate) struct Inventory {
    pub(crate) sizing: Sizing,
    size: usize,
    /// It keeps no connection while it is unused.
    is_overflow: bool,
    counts: watch::Sender<Counts>,
    /// Held by the first caller that waits for a permit.
    queue: Mutex<()>,
}

impl Inventory {
    pub(crate) fn new(size: usize, sizing: Sizing, is_overflow: bool) -> Self {
        let capacity =
            if sizing == Sizing::Fixed { Capacity::new(sizing, size, 0, &[]) } else { Capacity::cautious(size) };
        let counts = Counts { idle: Vec::new(), permits: 0, lent: 0, capacity, has_usage: false, refused_at: None };
        Inventory { sizing, size, is_overflow, counts: watch::Sender::new(counts), queue: Mutex::new(()) }
    }

    fn update(&self, change: impl FnOnce(&mut Counts)) {
        self.counts.send_modify(|counts| {
            change(counts);
            let surplus = counts.open().saturating_sub(counts.capacity.connections).min(counts.idle.len());
            counts.idle.drain(..surplus);
        });
    }

    pub(crate) async fn permit(&self) -> Permit<'_> {
        let mut counts = self.counts.subscribe();
        let _first = self.queue.lock().await;
        drop(counts.wait_for(Counts::has_permit).await);
        self.update(|counts| counts.permits += 1);
        Permit(self)
    }

    pub(crate) async fn saturated(&self) {
        drop(self.counts.subscribe().wait_for(Counts::is_saturated).await);
    }

    pub(crate) fn is_contended(&self) -> bool {
        // Each waiting caller has a receiver. It may not have taken a released permit yet.
        let counts = self.counts.borrow();
        let demand = counts.permits + self.counts.receiver_count();
        demand >= self.size || demand > counts.capacity.connections
    }

    pub(crate) fn open(&self) -> usize {
        self.counts.borrow().open()
    }

    pub(crate) fn close_idle_before(&self, time: Instant) {
        self.update(|counts| counts.idle.retain(|(_, since)| *since > time));
    }

    /// Frees a quarter of the connections for other clients.
    pub(crate) fn note_refusal(&self) {
        self.update(|counts| {
            let kept = (counts.open() * 3 / 4).max(1).min(counts.capacity.connections);
            counts.capacity = Capacity::cautious(kept);
            counts.refused_at = Some(Instant::now());
        });
    }

    /// A server that does not report its usage sets no limit.
    async fn read_usage(&self, connection: &mut Connection, timeout: Duration) -> Result<Vec<Usage>, Error> {
        if self.sizing == Sizing::Fixed {
            return Ok(Vec::new());
        }
        match connection.query(&[USAGE.into()], timeout).await {
            Err(Error::Server(_)) => Ok(Vec::new()),
            result => Ok(Usage::parse(&result?[0], connection.process_id)),
        }
    }

    fn resize(&self, counts: &mut Counts, usage: &[Usage]) {
        let is_held = counts.refused_at.is_some_and(|at| at.elapsed() < REFUSAL_DELAY);
        let size = if is_held { counts.capacity.connections } else { self.size };
        counts.capacity = Capacity::new(self.sizing, size, counts.open(), usage);
        counts.has_usage = !usage.is_empty();
    }

    /// Runs as long as the pool exists. A quiet pool on a server with free connections sends no query.
    pub(crate) async fn maintain(&self) {
        loop {
            sleep(MAINTENANCE_INTERVAL).await;
            let mut is_due = false;
            self.update(|counts| {
                let keeps_idle = counts.capacity.keeps_idle;
                let last = counts.idle.pop_if(|_| keeps_idle && !self.is_overflow);
                let timeout = if keeps_idle { SURPLUS_IDLE_TIMEOUT } else { MAINTENANCE_INTERVAL };
                counts.idle.retain(|(_, since)| since.elapsed() < timeout);
                counts.idle.extend(last);
                is_due = counts.capacity.connections < self.size || (counts.has_usage && counts.open() > 1);
            });

            if is_due && let Ok((mut pooled, since)) = self.permit().await.take_idle(|_| true) {
                pooled.idle_since = Some(since);
                if let Ok(usage) = self.read_usage(&mut pooled, USAGE_TIMEOUT).await {
                    self.update(|counts| self.resize(counts, &usage));
                }
            }
        }
    }
}

/// The right to use one connection of a pool.
pub struct Permit<'a>(&'a Inventory);

impl<'a> Permit<'a> {
    /// Also returns since when the connection is idle.
    pub(crate) fn take_idle(
        self,
        is_usable: impl Fn(&Connection) -> bool,
    ) -> Result<(PooledConnection<'a>, Instant), Self> {
        let mut taken = None;
        self.0.update(|counts| {
            counts.idle.retain_mut(|(one, since)| since.elapsed() < IDLE_TIMEOUT && !one.is_closed_by_server());
            counts.idle.retain(|(one, _)| is_usable(one));
            taken = counts.idle.pop();
            counts.lent += usize::from(taken.is_some());
        });

        let Some((connection, since)) = taken else { return Err(self) };
        Ok((PooledConnection { connection: Some(connection), is_reused: true, idle_since: None, permit: self }, since))
    }

    /// Counts a new connection together with the server's usage, so that the pool grows no further before that.
    pub(crate) async fn add(self, mut connection: Connection) -> Result<PooledConnection<'a>, Error> {
        // A pooler may queue the query. The caller limits the wait.
        let usage = self.0.read_usage(&mut connection, Duration::MAX).await?;
        self.0.update(|counts| {
            counts.lent += 1;
            self.0.resize(counts, &usage);
        });
        Ok(PooledConnection { connection: Some(connection), is_reused: false, idle_since: None, permit: self })
    }
}

impl Drop for Permit<'_> {
    fn drop(&mut self) {
        self.0.update(|counts| counts.permits -= 1);
    }
}

/// Returns to its pool when it is dropped, unless it has failed or is in a transaction.
pub struct PooledConnection<'a> {
    connection: Option<Connection>,
    pub(crate) is_reused: bool,
    /// Set during maintenance, which does not count as use.
    idle_since: Option<Instant>,
    permit: Permit<'a>,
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
        self.permit.0.update(|counts| {
            counts.lent -= 1;
            match connection.state {
                State::Idle => counts.idle.push((connection, self.idle_since.unwrap_or_else(Instant::now))),
                State::InTransaction | State::Abandoned => {}
                // The others lead to the same server, and each could cost a timeout.
                State::Broken => counts.idle.clear(),
            }
        });
    }
}
