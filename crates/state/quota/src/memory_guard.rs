//! Decides whether a node's memory allows more clients.

/// The number of clients stops growing at this share of the memory limit. The rest is for Raft, the mesh and HTTP.
const SHORT_PERCENT: u64 = 85;
/// Lower than [`SHORT_PERCENT`], so that the state does not flap.
const RECOVERED_PERCENT: u64 = 80;
/// A node always accepts this many clients, even if its stored data alone fills the memory.
const CLIENTS_MIN: usize = 256;

/// The memory of a process, in bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MemoryUsage {
    pub used: u64,
    pub limit: u64,
}

/// Freezes the number of clients while memory is short. A new client may still replace one that has left, because the
/// allocator reuses freed memory but may never return it to the system.
#[derive(Clone, Copy, Debug, Default)]
pub struct MemoryGuard {
    clients_max: Option<usize>,
}

impl MemoryGuard {
    /// Takes a new measurement, and returns the limit of clients if memory is short.
    pub fn update(&mut self, memory: MemoryUsage, clients: usize) -> Option<usize> {
        match memory.used.saturating_mul(100) / memory.limit.max(1) {
            ..RECOVERED_PERCENT => self.clients_max = None,
            RECOVERED_PERCENT..SHORT_PERCENT => {}
            SHORT_PERCENT.. => self.clients_max = self.clients_max.or(Some(clients.max(CLIENTS_MIN))),
        }
        self.clients_max
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_number_of_clients_is_frozen_until_memory_has_recovered() {
        let mut guard = MemoryGuard::default();
        let steps = [(84, 900), (85, 1000), (90, 400), (81, 1000), (79, 1000), (99, 0)];
        let limits = steps.map(|(used, clients)| guard.update(MemoryUsage { used, limit: 100 }, clients));
        assert_eq!(limits, [None, Some(1000), Some(1000), Some(1000), None, Some(CLIENTS_MIN)]);
    }
}
