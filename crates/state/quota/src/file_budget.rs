//! Divides the process's limit of open files, so that no kind of connection can use up the files of another.
//!
//! Storage, the mesh and each kind of socket except MQTT clients have a reserve. The rest is a common pool.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::SeqCst},
};

/// Reserves are multiples of one unit, which is the limit divided by this number.
const UNIT_DIVISOR: usize = 128;
const UNIT_MIN: usize = 32;
const UNIT_MAX: usize = 1024;
/// Under a very low limit, the unit shrinks below [`UNIT_MIN`] so that the pool keeps half of the files.
const LOW_LIMIT_UNIT_DIVISOR: usize = 16;
/// For storage, outbound connections and the runtimes.
const INTERNAL_UNITS: usize = 2;
/// For inbound mesh connections.
const MESH_UNITS: usize = 1;
/// With HTTPS, the data port's reserve grows by the pool divided by this number.
const HTTPS_DIVISOR: usize = 8;

/// The use of an accepted socket.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SocketKind {
    /// An MQTT socket before CONNACK. Its reserve lets a full node still reject a CONNECT with a reason.
    Handshake,
    /// An MQTT socket after CONNACK.
    Client,
    /// A connection to the HTTP data port.
    Http,
    /// A connection to the admin port.
    Admin,
}

impl SocketKind {
    const ALL: [SocketKind; 4] = [SocketKind::Handshake, SocketKind::Client, SocketKind::Http, SocketKind::Admin];

    fn reserved_units(self) -> usize {
        match self {
            SocketKind::Client => 0,
            SocketKind::Admin => 1,
            SocketKind::Handshake | SocketKind::Http => 2,
        }
    }
}

/// Counts the accepted sockets of a node. Concurrent callers may exceed the pool by one socket each.
#[derive(Debug)]
pub struct FileBudget {
    limit: usize,
    unit: usize,
    pool: usize,
    /// The files that [`FileBudget::with_https`] has moved from the pool to the data port.
    https_files: usize,
    open: [AtomicUsize; SocketKind::ALL.len()],
}

/// One socket, counted until it is dropped.
#[derive(Debug)]
pub struct FileCharge {
    budget: Arc<FileBudget>,
    kind: SocketKind,
}

impl Default for FileBudget {
    /// No limit.
    fn default() -> Self {
        FileBudget::new(usize::MAX)
    }
}

impl FileBudget {
    #[must_use]
    pub fn new(limit: usize) -> Self {
        let unit = (limit / UNIT_DIVISOR).clamp(UNIT_MIN, UNIT_MAX).min(limit / LOW_LIMIT_UNIT_DIVISOR).max(1);
        let units = INTERNAL_UNITS + MESH_UNITS + SocketKind::ALL.map(SocketKind::reserved_units).iter().sum::<usize>();
        FileBudget { limit, unit, pool: limit.saturating_sub(units * unit), https_files: 0, open: Default::default() }
    }

    /// Enlarges the data port's reserve, because a listener with TLS cannot use the pool.
    #[must_use]
    pub fn with_https(self) -> Self {
        let https_files = self.pool / HTTPS_DIVISOR;
        FileBudget { pool: self.pool - https_files, https_files, ..self }
    }

    /// Returns the limit of an HTTP listener. A socket is counted only when a worker receives it. TLS handshakes delay
    /// the workers, so such a listener must stay within its reserve. Others may also use half of the pool.
    #[must_use]
    pub fn listener_max(&self, kind: SocketKind, has_tls: bool) -> usize {
        self.reserve(kind) + if has_tls { 0 } else { self.pool / 2 }
    }

    #[must_use]
    pub fn limit(&self) -> usize {
        self.limit
    }

    /// Returns the size of the common pool, which is the maximum number of MQTT clients.
    #[must_use]
    pub fn capacity(&self) -> usize {
        self.pool
    }

    #[must_use]
    pub fn mesh_connections_max(&self) -> usize {
        MESH_UNITS * self.unit
    }

    #[must_use]
    pub fn count(&self, kind: SocketKind) -> usize {
        self.open[kind as usize].load(SeqCst)
    }

    /// Returns how many more clients fit. Handshakes do not count, because they become clients or are evicted.
    #[must_use]
    pub fn available(&self) -> usize {
        self.pool.saturating_sub(self.used())
    }

    /// Returns how many files of the pool are in use, apart from handshakes.
    #[must_use]
    pub fn used(&self) -> usize {
        [SocketKind::Client, SocketKind::Http, SocketKind::Admin].map(|kind| self.beyond_reserve(kind)).iter().sum()
    }

    /// Returns the current limit of handshakes. They get only half of the free pool, so that a flood of idle sockets
    /// leaves files for HTTP.
    #[must_use]
    pub fn handshakes_max(&self) -> usize {
        self.reserve(SocketKind::Handshake) + self.available() / 2
    }

    /// Counts a socket without checking the limit.
    #[must_use]
    pub fn charge(self: &Arc<Self>, kind: SocketKind) -> FileCharge {
        self.open[kind as usize].fetch_add(1, SeqCst);
        FileCharge { budget: self.clone(), kind }
    }

    /// Counts a socket if its reserve or the pool has a free file.
    #[must_use]
    pub fn try_charge(self: &Arc<Self>, kind: SocketKind) -> Option<FileCharge> {
        let fits =
            self.count(kind) < self.reserve(kind) || self.available() > self.beyond_reserve(SocketKind::Handshake);
        fits.then(|| self.charge(kind))
    }

    /// Returns the number of files that only this kind of socket can use.
    #[must_use]
    pub fn reserve(&self, kind: SocketKind) -> usize {
        kind.reserved_units() * self.unit + if kind == SocketKind::Http { self.https_files } else { 0 }
    }

    fn beyond_reserve(&self, kind: SocketKind) -> usize {
        self.count(kind).saturating_sub(self.reserve(kind))
    }
}

impl Drop for FileCharge {
    fn drop(&mut self) {
        self.budget.open[self.kind as usize].fetch_sub(1, SeqCst);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fill(budget: &Arc<FileBudget>, kind: SocketKind) -> Vec<FileCharge> {
        std::iter::from_fn(|| budget.try_charge(kind)).collect()
    }

    #[test]
    fn the_reserves_follow_the_limit() {
        let capacities = [256, 1024, 20_000, 1 << 20].map(|limit| FileBudget::new(limit).capacity());
        assert_eq!(capacities, [128, 768, 18_752, 1_040_384]);
    }

    #[test]
    fn a_listener_with_tls_has_files_of_its_own() {
        let budget = FileBudget::new(20_000).with_https();
        let limits = [SocketKind::Http, SocketKind::Admin].map(|kind| budget.listener_max(kind, true));
        assert_eq!((budget.capacity(), limits), (16_408, [2656, 156]));
    }

    #[test]
    fn clients_cannot_take_the_reserves() {
        let budget = Arc::new(FileBudget::new(1024));
        let mut open = [SocketKind::Client, SocketKind::Http, SocketKind::Admin].map(|kind| fill(&budget, kind));
        assert_eq!(open.each_ref().map(Vec::len), [768, 64, 32]);
        assert_eq!((budget.available(), budget.handshakes_max()), (0, 64));
        open[0].pop();
        assert_eq!(budget.available(), 1);
    }

    #[test]
    fn idle_handshakes_leave_files_for_clients_and_http() {
        let budget = Arc::new(FileBudget::new(1024));
        let _idle: Vec<_> = (0..budget.handshakes_max()).map(|_| budget.charge(SocketKind::Handshake)).collect();
        assert_eq!(budget.available(), 768);
        assert_eq!(fill(&budget, SocketKind::Http).len(), 64 + 384);
    }
}
