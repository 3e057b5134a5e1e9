//! Reads this machine's clocks and derives each Raft group's cluster time from them, using the algorithm in the
//! `cluster` crate.

use crate::{
    messages::{self, RaftMessage},
    payload::PayloadError,
};
use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use rollcall_cluster::{ClockReading, ClusterClock, MachineTime};
use rollcall_platform::clock::{origin_id, since_boot};
use rollcall_types::{BootTime, ClusterTime};
use std::{
    sync::{LazyLock, OnceLock},
    time::{SystemTime, UNIX_EPOCH},
};

/// Identifies the zero point of the clock that counts time since boot. It changes with a reboot or with the Linux time
/// namespace.
static BOOT_ID: LazyLock<Option<String>> = LazyLock::new(origin_id);

/// Returns the boot clock time in milliseconds. It includes the time for which the machine was suspended.
#[must_use]
pub fn boot_time() -> BootTime {
    #[cfg(feature = "simulation")]
    if let Some(now) = rollcall_storage::simulation::now_ms() {
        return BootTime(now);
    }
    BootTime(u64::try_from(since_boot().as_millis()).unwrap_or(u64::MAX))
}

/// Returns the wall clock time. Cluster time uses it only as a hint for the first entry of a new log, and to estimate
/// the downtime of a reboot.
pub(crate) fn wall_clock() -> ClusterTime {
    #[cfg(feature = "simulation")]
    if let Some(now) = rollcall_storage::simulation::now_ms() {
        return ClusterTime(now);
    }
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    ClusterTime(u64::try_from(since.as_millis()).unwrap_or(u64::MAX))
}

pub(crate) fn machine_time() -> MachineTime {
    MachineTime { boot_id: BOOT_ID.clone(), boot_ms: boot_time().0, wall_ms: wall_clock().0 }
}

/// Returns the term in which this node leads the group, if it does.
type LeadingTermFn = Box<dyn Fn() -> Option<u64> + Send + Sync>;

/// The cluster time of one group, shared by its replica and its Raft messages.
pub(crate) struct GroupClock {
    clock: Mutex<ClusterClock>,
    leading_term: OnceLock<LeadingTermFn>,
}

impl Default for GroupClock {
    fn default() -> Self {
        let clock = ClusterClock::new(ClusterTime(0), boot_time(), wall_clock());
        GroupClock { clock: Mutex::new(clock), leading_term: OnceLock::new() }
    }
}

impl GroupClock {
    /// Gives the clock a way to check whether this node leads the group. Call it once the Raft instance has started.
    pub(crate) fn follow_leadership(&self, leading_term: LeadingTermFn) {
        self.leading_term.get_or_init(|| leading_term);
    }

    pub(crate) fn now(&self) -> ClusterTime {
        self.lock_for_reading().at(boot_time())
    }

    pub(crate) fn reading(&self) -> ClockReading {
        self.lock_for_reading().reading(boot_time())
    }

    pub(crate) fn record_applied(&self, time: ClusterTime) {
        self.clock.lock().record_applied(time, boot_time());
    }

    pub(crate) fn merge(&self, reading: ClockReading) {
        self.clock.lock().merge(reading, boot_time());
    }

    /// Encodes a Raft message with this clock's reading.
    pub(crate) fn encode_message(&self, message: &impl RaftMessage) -> Result<Bytes, PayloadError> {
        messages::encode(message, Some(self.reading())).map(Bytes::from)
    }

    /// Decodes a Raft message and merges the sender's clock reading, if the message has one.
    pub(crate) fn decode_message<T: RaftMessage>(&self, bytes: &[u8]) -> Result<T, PayloadError> {
        let received = messages::decode(bytes)?;
        if let Some(reading) = received.clock {
            self.merge(reading);
        }

        Ok(received.message)
    }

    /// Locks the clock. A new leader synchronizes the clock before its first reading, so that no command has an
    /// outdated time.
    fn lock_for_reading(&self) -> MutexGuard<'_, ClusterClock> {
        let mut clock = self.clock.lock();
        if !clock.is_synchronized()
            && let Some(term) = MutexGuard::unlocked(&mut clock, || self.leading_term.get()?())
        {
            clock.became_leader(term, boot_time());
        }
        clock
    }
}
