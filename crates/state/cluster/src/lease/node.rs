//! The node's side of the lease protocol: tracks until when the node may serve clients.

use crate::LeaseTerms;
use rollcall_types::{BootTime, Incarnation};

/// The lease of this node's current incarnation. Times use this node's boot clock, which keeps counting while the
/// machine is suspended.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct NodeLease {
    terms: LeaseTerms,
    current: Option<IncarnationLease>,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct IncarnationLease {
    incarnation: Incarnation,
    /// `None` until the first acknowledgement.
    valid_until: Option<BootTime>,
    expired: bool,
}

impl NodeLease {
    /// Creates the lease of a node without an incarnation. The lease duration in `terms` applies until a heartbeat
    /// acknowledgement specifies another.
    #[must_use]
    pub fn new(terms: LeaseTerms) -> Self {
        NodeLease { terms, current: None }
    }

    /// Starts an incarnation that the cluster group has assigned. It may not serve until its first heartbeat is
    /// acknowledged. Does nothing unless the incarnation is newer than the current one.
    pub fn start_incarnation(&mut self, incarnation: Incarnation) {
        if self.current.is_none_or(|serving| incarnation > serving.incarnation) {
            self.current = Some(IncarnationLease { incarnation, valid_until: None, expired: false });
        }
    }

    /// Extends the lease after the leader acknowledged the heartbeat sent at `sent_at`. Returns true if the incarnation
    /// may serve at `now`. An expired lease is never renewed, even if this call is the first to detect the expiry.
    pub fn record_acknowledgement(
        &mut self,
        incarnation: Incarnation,
        sent_at: BootTime,
        terms: LeaseTerms,
        now: BootTime,
    ) -> bool {
        self.check_expired(now);
        if let Some(serving) = &mut self.current
            && serving.incarnation == incarnation
            && !serving.expired
        {
            self.terms = terms;
            let until = sent_at.plus_ms(terms.lease_ms());
            serving.valid_until = Some(serving.valid_until.map_or(until, |known| known.max(until)));
        }
        self.check_expired(now);
        self.may_serve(incarnation, now)
    }

    /// Marks the lease as permanently expired if its end has passed, and returns true if it is expired. A lease does
    /// not time out before its first acknowledgement.
    pub fn check_expired(&mut self, now: BootTime) -> bool {
        let Some(serving) = &mut self.current else { return false };
        if serving.valid_until.is_some_and(|until| now >= until) {
            serving.expired = true;
        }
        serving.expired
    }

    /// Ends the lease early, because the cluster retired the incarnation or the node is stopping.
    pub fn revoke(&mut self) {
        if let Some(serving) = &mut self.current {
            serving.expired = true;
        }
    }

    #[must_use]
    pub fn may_serve(&self, incarnation: Incarnation, now: BootTime) -> bool {
        self.current.is_some_and(|serving| serving.incarnation == incarnation)
            && self.valid_until().is_some_and(|until| now < until)
    }

    /// Returns the end of the lease: the send time of the last acknowledged heartbeat plus the lease duration. Returns
    /// `None` before the first acknowledgement and after expiry.
    #[must_use]
    pub fn valid_until(&self) -> Option<BootTime> {
        self.current.filter(|serving| !serving.expired).and_then(|serving| serving.valid_until)
    }

    #[must_use]
    pub fn incarnation(&self) -> Option<Incarnation> {
        self.current.map(|serving| serving.incarnation)
    }

    /// Returns the lease duration and derived timeouts from the last heartbeat acknowledgement.
    #[must_use]
    pub fn terms(&self) -> LeaseTerms {
        self.terms
    }
}
