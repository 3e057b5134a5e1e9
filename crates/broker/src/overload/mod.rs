//! Rejects new clients while the node is short of open files, memory or CPU, and reports what is short.

mod connect_queue;

use crate::{connection::registry::Registry, resources::Resources};
use connect_queue::ConnectQueue;
use parking_lot::Mutex;
use rollcall_contracts::{Alarm, AlarmKind};
use rollcall_quota::{FileBudget, MemoryGuard, MemoryUsage, SocketKind};
use rollcall_session::ConnectRefusal;
use rollcall_types::ClientId;
use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
    time::Duration,
};
use tokio::time::Instant;

/// A waiting CONNECT is rejected this long before its deadline, because its client would time out before the CONNACK.
const CLAIM_ALLOWANCE: Duration = Duration::from_secs(3);
/// The limit of sockets before CONNACK while memory is short.
const LOW_MEMORY_HANDSHAKES_MAX: usize = 256;
/// The alarm about open files is raised when less than the capacity divided by this number is free.
const FILES_WARNING_DIVISOR: usize = 20;
/// The alarm about the connect rate ends this long after the last rejection.
const QUIET_PERIOD: Duration = Duration::from_secs(30);

/// Measures the memory of this process. It is called for every CONNECT, so it must be cheap.
pub trait MemoryProbe: Send + Sync + 'static {
    fn usage(&self) -> Option<MemoryUsage>;
}

pub struct OverloadControl {
    registry: Arc<Registry>,
    files: Arc<FileBudget>,
    memory: Option<Arc<dyn MemoryProbe>>,
    memory_guard: Mutex<MemoryGuard>,
    queue: ConnectQueue,
    /// CONNECTs that have passed all checks, and will become clients unless their claim fails.
    claiming: AtomicUsize,
    last_busy: Mutex<Option<Instant>>,
}

/// Decrements [`OverloadControl::claiming`] when it is dropped.
struct Claiming<'a>(&'a AtomicUsize);

impl OverloadControl {
    pub(crate) fn new(
        resources: &Resources,
        files: Arc<FileBudget>,
        memory: Option<Arc<dyn MemoryProbe>>,
    ) -> Arc<Self> {
        Arc::new(OverloadControl {
            registry: resources.registry.clone(),
            files,
            memory,
            memory_guard: Mutex::default(),
            queue: ConnectQueue::new(resources.config.connect_concurrency),
            claiming: AtomicUsize::default(),
            last_busy: Mutex::default(),
        })
    }

    /// Returns how many sockets may be open before CONNACK now.
    #[must_use]
    pub fn handshakes_max(&self) -> usize {
        self.files.handshakes_max().min(self.memory_shortage().map_or(usize::MAX, |_| LOW_MEMORY_HANDSHAKES_MAX))
    }

    /// Rejects a CONNECT before its credentials cost anything.
    pub(crate) fn check(&self, client_id: &ClientId) -> Result<(), ConnectRefusal> {
        self.check_capacity(client_id, self.claiming.load(SeqCst))?;
        if self.queue.is_congested() { Err(self.record_busy()) } else { Ok(()) }
    }

    /// Runs the claim of an authorized CONNECT in its turn, if it can finish by `deadline` and the client still fits.
    pub(crate) async fn admit<T>(
        &self,
        client_id: &ClientId,
        deadline: Instant,
        idle: impl Future<Output = ()>,
        claim: impl Future<Output = Result<T, ConnectRefusal>>,
    ) -> Result<T, ConnectRefusal> {
        let checked = async {
            let (others, _claiming) = (self.claiming.fetch_add(1, SeqCst), Claiming(&self.claiming));
            self.check_capacity(client_id, others)?;
            claim.await
        };
        let latest_start = deadline.checked_sub(CLAIM_ALLOWANCE).unwrap_or(deadline);
        self.queue.run(latest_start, idle, checked).await.unwrap_or_else(|| Err(self.record_busy()))
    }

    fn check_capacity(&self, client_id: &ClientId, claiming: usize) -> Result<(), ConnectRefusal> {
        let refusal = if self.files.available() <= claiming {
            ConnectRefusal::OutOfFiles
        } else if self.memory_shortage().is_some_and(|(_, max)| self.registry.online_count() + claiming >= max) {
            ConnectRefusal::OutOfMemory
        } else {
            return Ok(());
        };
        // A takeover on this node frees as much as it uses.
        if self.registry.connection_of(client_id).is_some() { Ok(()) } else { Err(refusal) }
    }

    /// Returns the usage and the limit of clients while memory is short.
    fn memory_shortage(&self) -> Option<(MemoryUsage, usize)> {
        let usage = self.memory.as_ref()?.usage()?;
        Some((usage, self.memory_guard.lock().update(usage, self.registry.online_count())?))
    }

    fn record_busy(&self) -> ConnectRefusal {
        *self.last_busy.lock() = Some(Instant::now());
        ConnectRefusal::Busy
    }

    /// Returns an alarm for each resource that is short.
    #[must_use]
    pub fn alarms(&self) -> Vec<Alarm> {
        let available = self.files.available();
        let files = (available <= self.files.capacity() / FILES_WARNING_DIVISOR).then(|| {
            format!(
                "the limit of {} open files allows {available} more clients beside {} MQTT and {} HTTP connections; \
                 raise the limit or add nodes",
                self.files.limit(),
                self.files.count(SocketKind::Client),
                self.files.count(SocketKind::Http) + self.files.count(SocketKind::Admin),
            )
        });
        let memory = self.memory_shortage().map(|(MemoryUsage { used, limit }, max)| {
            let (used, limit) = (used >> 20, limit >> 20);
            format!("the node uses {used} of {limit} MiB and accepts at most {max} clients; add memory or nodes")
        });
        let connects = self.last_busy.lock().filter(|last| last.elapsed() < QUIET_PERIOD).map(|_| {
            "CONNECTs arrive faster than the cluster commits them, and the excess is rejected; check CPU and disk latency"
                .to_owned()
        });
        [("open_files", files), ("memory", memory), ("connects", connects)]
            .into_iter()
            .filter_map(|(subject, message)| Some(Alarm::about(AlarmKind::Overloaded, subject, message?)))
            .collect()
    }
}

impl Drop for Claiming<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, SeqCst);
    }
}
