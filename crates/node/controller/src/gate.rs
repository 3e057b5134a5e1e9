//! The gate that checks the lease of this node's current incarnation before each socket write. `cluster::NodeLease`
//! implements the rule. The expiry time is mirrored in atomics, because it is checked for every write to a client.

use crate::counter::CpuCounter;
use parking_lot::Mutex;
use rollcall_cluster::{LeaseTerms, NodeLease};
use rollcall_contracts::{LeaseGate, mutants::Mutant};
use rollcall_raft::boot_time;
use rollcall_types::{BootTime, Incarnation};
use std::sync::atomic::{AtomicU64, Ordering};

/// Decides whether this node may serve clients. While the lease is valid, a check needs only clock reads and atomic
/// loads.
pub struct NodeLeaseGate {
    lease: Mutex<NodeLease>,
    incarnation: AtomicU64,
    valid_until: AtomicU64,
    lease_ms: AtomicU64,
    counter: CpuCounter,
    /// The expiry time of the lease according to the CPU counter.
    counter_deadline: AtomicU64,
}

/// A point in time, according to both the boot clock and the CPU counter.
#[derive(Clone, Copy, Debug)]
pub struct LeaseInstant {
    pub boot: BootTime,
    counter: u64,
}

impl NodeLeaseGate {
    /// Creates a gate with the node's configured lease timing. It allows no writes to clients until a lease is
    /// acquired.
    #[must_use]
    pub fn new(terms: LeaseTerms) -> Self {
        NodeLeaseGate {
            lease: Mutex::new(NodeLease::new(terms)),
            incarnation: AtomicU64::new(0),
            valid_until: AtomicU64::new(0),
            lease_ms: AtomicU64::new(terms.lease_ms()),
            counter: CpuCounter::default(),
            counter_deadline: AtomicU64::new(0),
        }
    }

    /// Like [`Self::new`], but ignores the CPU counter, which does not follow simulated time.
    #[must_use]
    pub fn without_counter(terms: LeaseTerms) -> Self {
        NodeLeaseGate { counter: CpuCounter::never_expiring(), ..NodeLeaseGate::new(terms) }
    }

    #[must_use]
    pub fn now(&self) -> LeaseInstant {
        LeaseInstant { boot: boot_time(), counter: self.counter.now() }
    }

    /// Starts an incarnation, which has no lease yet.
    pub fn begin(&self, incarnation: Incarnation) {
        let mut lease = self.lease.lock();
        lease.start_incarnation(incarnation);
        self.update_atomics(&lease);
    }

    /// Renews the lease after an acknowledged heartbeat, counting from the time the heartbeat was sent. Returns `false`
    /// if the incarnation has already ended.
    pub fn renew(&self, incarnation: Incarnation, sent: LeaseInstant, terms: LeaseTerms) -> bool {
        let sent = if Mutant::LeaseFromAcknowledgement.is_on() { self.now() } else { sent };
        let mut lease = self.lease.lock();
        let until = self.counter.after_ms(sent.counter, terms.lease_ms());
        if self.counter.now() >= until {
            // The CPU counter shows that the granted lease has already expired, even if the other clocks were paused.
            lease.revoke();
        }
        let valid = lease.record_acknowledgement(incarnation, sent.boot, terms, boot_time());
        self.counter_deadline.fetch_max(until, Ordering::SeqCst);
        self.update_atomics(&lease);
        valid
    }

    /// Permanently ends `incarnation`, if it is the current one.
    pub fn end(&self, incarnation: Incarnation) {
        let mut lease = self.lease.lock();
        if lease.incarnation() == Some(incarnation) {
            lease.revoke();
        }
        self.update_atomics(&lease);
    }

    /// Returns the lease timing settings from the last acknowledged heartbeat.
    #[must_use]
    pub fn terms(&self) -> LeaseTerms {
        self.lease.lock().terms()
    }

    /// Returns a copy of the lease. Unlike the check before a socket write, this never marks the lease as expired.
    #[must_use]
    pub fn lease(&self) -> NodeLease {
        self.lease.lock().clone()
    }

    fn update_atomics(&self, lease: &NodeLease) {
        self.valid_until.store(lease.valid_until().map_or(0, |until| until.0), Ordering::SeqCst);
        self.lease_ms.store(lease.terms().lease_ms(), Ordering::Relaxed);
        self.incarnation.store(lease.incarnation().map_or(0, |i| i.0), Ordering::SeqCst);
    }
}

impl LeaseGate for NodeLeaseGate {
    fn may_serve(&self, incarnation: Incarnation) -> bool {
        if self.incarnation.load(Ordering::SeqCst) != incarnation.0 {
            return false;
        }
        if Mutant::LeaseIgnored.is_on() {
            return self.valid_until.load(Ordering::SeqCst) > 0;
        }
        let is_counted_out = self.counter.now() >= self.counter_deadline.load(Ordering::SeqCst);
        if !is_counted_out && boot_time().0 < self.valid_until.load(Ordering::SeqCst) {
            // Check the incarnation after the expiry time, because a new one may have begun between the two atomic
            // loads.
            return self.incarnation.load(Ordering::SeqCst) == incarnation.0;
        }
        // Record the expiry, so that no later acknowledgement can revive the lease.
        let mut lease = self.lease.lock();
        let now = boot_time();
        if is_counted_out && lease.valid_until().is_some() {
            lease.revoke();
        }
        lease.check_expired(now);
        let valid = lease.may_serve(incarnation, now);
        self.update_atomics(&lease);
        valid
    }

    fn serving(&self) -> Option<Incarnation> {
        let incarnation = Incarnation(self.incarnation.load(Ordering::SeqCst));
        self.may_serve(incarnation).then_some(incarnation)
    }

    fn valid_until(&self) -> Option<BootTime> {
        self.lease.lock().valid_until()
    }

    fn lease_ms(&self) -> u64 {
        self.lease_ms.load(Ordering::Relaxed)
    }

    fn now(&self) -> BootTime {
        boot_time()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    fn terms(lease_ms: u32) -> LeaseTerms {
        LeaseTerms::new(lease_ms).unwrap()
    }

    #[test]
    fn an_expired_lease_never_revives() {
        let gate = NodeLeaseGate::new(terms(20_000));
        let first = Incarnation(1);
        assert!(!gate.may_serve(first), "nothing has begun");
        gate.begin(first);
        assert!(!gate.may_serve(first), "no heartbeat was acknowledged yet");
        assert!(gate.renew(first, gate.now(), terms(20_000)));
        assert!(gate.may_serve(first));
        assert!(!gate.may_serve(Incarnation(2)), "another incarnation has no lease");
        gate.end(first);
        assert!(!gate.renew(first, gate.now(), terms(20_000)));
        assert!(!gate.may_serve(first));
        gate.begin(Incarnation(2));
        assert!(!gate.may_serve(Incarnation(2)));
        assert!(gate.renew(Incarnation(2), gate.now(), terms(20_000)));
        assert_eq!(gate.serving(), Some(Incarnation(2)));
    }

    #[test]
    fn a_lease_is_timed_from_when_the_heartbeat_was_sent() {
        let gate = NodeLeaseGate::new(terms(5_000));
        assert_eq!(gate.lease_ms(), 5_000);
        gate.begin(Incarnation(1));
        let now = gate.now();
        assert!(gate.renew(Incarnation(1), now, terms(250)));
        while boot_time().since(now.boot) < 250 {
            std::hint::spin_loop();
        }
        assert!(!gate.may_serve(Incarnation(1)));
        // Seen to be over: a renewal is refused now, even a fresh one.
        assert!(!gate.renew(Incarnation(1), gate.now(), terms(250)));
    }
    #[test]
    fn the_cpu_counter_expires_a_lease_even_if_the_clocks_stopped() {
        let gate = NodeLeaseGate::new(terms(5_000));
        gate.begin(Incarnation(1));
        let now = gate.now();
        let sent = LeaseInstant { counter: now.counter.saturating_sub(gate.counter.after_ms(0, 4_900)), ..now };
        assert!(gate.renew(Incarnation(1), sent, terms(5_000)));
        assert!(gate.may_serve(Incarnation(1)));
        while gate.may_serve(Incarnation(1)) {
            std::hint::spin_loop();
        }
        assert!(boot_time().since(now.boot) < 4_000, "by the clocks it has time");
        assert!(!gate.renew(Incarnation(1), gate.now(), terms(5_000)), "it never revives");
    }
}
