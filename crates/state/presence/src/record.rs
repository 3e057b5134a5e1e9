//! The record of one client: its latest claim and whether that claim is online. Keep the record small, because the
//! partition holds one in memory for every client.

use crate::{ClaimDetails, ConnectionDetails, ReplacedClaim, Status};
use rollcall_types::{
    ClientId, ClusterTime, DisconnectReason, Epoch, OperationNumber, Owner, Protocol, SESSION_NEVER_EXPIRES_S, Will,
};
use serde::{Deserialize, Serialize};

const MS_PER_S: u64 = 1000;

/// The latest claim of a client.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Record {
    pub(crate) epoch: Epoch,
    pub(crate) owner: Owner,
    pub(crate) facts: ConnectionDetails,
    pub(crate) presence: Presence,
    /// The epoch at which the session began. Snapshots store it after the main state (see `state.rs`).
    #[serde(skip)]
    pub(crate) session: Epoch,
}

/// The fields of a record that depend on whether the client is online.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Presence {
    /// The claim is active.
    Online {
        /// The sequence number of the operation that made this claim. It is used to recognize a retry of that
        /// operation.
        number: OperationNumber,
        will: Option<Box<Will>>,
        /// The claim that this one replaced, stored so that a retry of the operation gets the same outcome. Boxed
        /// because most claims replace nothing.
        displaced: Option<Box<ReplacedClaim>>,
    },
    /// The claim ended.
    Offline {
        at: ClusterTime,
        reason: DisconnectReason,
        /// When the scheduled will is due; `None` if no will is scheduled.
        will_due: Option<ClusterTime>,
    },
    /// The claim is active, and the record also keeps the end of the client's previous connection. Only `GuardedClaim`
    /// and `SessionClaim` operations create this variant. Since format version 3.
    Returned {
        /// The sequence number of the operation that made this claim, as in [`Presence::Online`].
        number: OperationNumber,
        will: Option<Box<Will>>,
        /// When the previous claim ended.
        at: ClusterTime,
        /// Why the previous claim ended.
        reason: DisconnectReason,
    },
}

/// When and why a claim ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Offline {
    /// Cluster time of the disconnect.
    pub at: ClusterTime,
    pub reason: DisconnectReason,
}

/// Returns the disconnect reason for a connection that is replaced in a takeover.
pub(crate) fn takeover_reason(clean_start: bool) -> DisconnectReason {
    if clean_start { DisconnectReason::Discarded } else { DisconnectReason::Takeovered }
}

impl Record {
    /// Creates the record for a new claim and returns it with its client id. `before` is the time and reason of the
    /// previous disconnect, if the record should keep them.
    pub(crate) fn from_claim(
        details: ClaimDetails,
        (epoch, owner, number): (Epoch, Owner, OperationNumber),
        facts: ConnectionDetails,
        displaced: Option<ReplacedClaim>,
        before: Option<Offline>,
        session: Epoch,
    ) -> (ClientId, Record) {
        let will = details.will.map(Box::new);
        let presence = match before {
            Some(Offline { at, reason }) => Presence::Returned { number, will, at, reason },
            None => Presence::Online { number, will, displaced: displaced.map(Box::new) },
        };
        (details.client_id, Record { epoch, owner, facts, presence, session })
    }

    /// Returns true if the claim is active.
    #[must_use]
    pub fn online(&self) -> bool {
        !matches!(self.presence, Presence::Offline { .. })
    }

    #[must_use]
    pub fn status(&self) -> Status {
        let online = self.online();
        Status { online, epoch: Some(self.epoch), node: online.then_some(self.owner.node) }
    }

    #[must_use]
    pub fn epoch(&self) -> Epoch {
        self.epoch
    }

    /// Returns the epoch at which the client's session began. Returns 0 if the session was restored from a backup, or
    /// was started or resumed by a claim in a format version below 6.
    #[must_use]
    pub fn session(&self) -> Epoch {
        self.session
    }

    /// Returns the session that the claim would resume, or `None` if the claim starts a new session.
    pub(crate) fn session_resumed_by(&self, claim: &ClaimDetails, now: ClusterTime) -> Option<Epoch> {
        // A session with expiry 0 ends with the connection that the claim replaces.
        let is_kept = self.has_offline_session(now) || (self.online() && self.session_expiry_s() > 0);
        (is_kept && !claim.clean_start && self.username() == claim.username).then_some(self.session)
    }

    /// Returns true if the claim is active and has this owner and epoch.
    pub(crate) fn is_held_by(&self, owner: Owner, epoch: Epoch) -> bool {
        self.online() && self.owner == owner && self.epoch == epoch
    }

    /// Returns the current or most recent owner of the claim.
    #[must_use]
    pub fn owner(&self) -> Owner {
        self.owner
    }

    /// Returns the user name, which is empty for an anonymous client.
    #[must_use]
    pub fn username(&self) -> &str {
        self.facts.username()
    }

    /// Returns the client's `address:port`.
    #[must_use]
    pub fn peer(&self) -> &str {
        self.facts.peer()
    }

    #[must_use]
    pub fn protocol(&self) -> Protocol {
        self.facts.protocol()
    }

    /// Returns the effective keep-alive in seconds; 0 means disabled.
    #[must_use]
    pub fn keep_alive_s(&self) -> u16 {
        self.facts.keep_alive_s()
    }

    /// Changes the keep-alive. Existing feed entries keep the old value.
    pub(crate) fn change_keep_alive(&mut self, keep_alive_s: u16) {
        self.facts.change_keep_alive(keep_alive_s);
    }

    /// Changes the session expiry. Existing feed entries keep the old value.
    pub(crate) fn change_session_expiry(&mut self, session_expiry_s: u32) {
        self.facts.change_session_expiry(session_expiry_s);
    }

    #[must_use]
    pub fn clean_start(&self) -> bool {
        self.facts.clean_start()
    }

    /// Returns the session expiry in seconds after the disconnect, or [`SESSION_NEVER_EXPIRES_S`].
    #[must_use]
    pub fn session_expiry_s(&self) -> u32 {
        self.facts.session_expiry_s()
    }

    /// Returns the cluster time of the claim.
    #[must_use]
    pub fn connected_at(&self) -> ClusterTime {
        self.facts.connected_at()
    }

    /// Returns the epoch of the client's previous claim, or `None` if the client had no record.
    #[must_use]
    pub fn prev_epoch(&self) -> Option<Epoch> {
        self.facts.prev_epoch()
    }

    /// Returns when and why the claim ended, or `None` if it is active.
    #[must_use]
    pub fn offline(&self) -> Option<Offline> {
        match self.presence {
            Presence::Online { .. } | Presence::Returned { .. } => None,
            Presence::Offline { at, reason, .. } => Some(Offline { at, reason }),
        }
    }

    /// Returns when and why the client last disconnected, even if it has reconnected since. Returns `None` if the
    /// current connection is the first on record, or if its claim used an older format that does not retain this.
    #[must_use]
    pub fn last_disconnect(&self) -> Option<Offline> {
        match self.presence {
            Presence::Offline { at, reason, .. } | Presence::Returned { at, reason, .. } => {
                Some(Offline { at, reason })
            }
            Presence::Online { displaced: None, .. } => None,
            // The previous connection ended at the moment this one took over.
            Presence::Online { displaced: Some(_), .. } => {
                Some(Offline { at: self.connected_at(), reason: takeover_reason(self.clean_start()) })
            }
        }
    }

    /// Returns true if the connection has a will, or if its will is scheduled after the disconnect.
    #[must_use]
    pub fn has_will(&self) -> bool {
        match &self.presence {
            Presence::Online { will, .. } | Presence::Returned { will, .. } => will.is_some(),
            Presence::Offline { will_due, .. } => will_due.is_some(),
        }
    }

    /// Returns the will of an online claim. After the disconnect, the partition's will schedule holds the will instead.
    #[must_use]
    pub fn will(&self) -> Option<&Will> {
        match &self.presence {
            Presence::Online { will, .. } | Presence::Returned { will, .. } => will.as_deref(),
            Presence::Offline { .. } => None,
        }
    }

    /// Returns when the will of the ended connection is due, if it is scheduled.
    #[must_use]
    pub fn will_due(&self) -> Option<ClusterTime> {
        match self.presence {
            Presence::Online { .. } | Presence::Returned { .. } => None,
            Presence::Offline { will_due, .. } => will_due,
        }
    }

    /// Matches a retried claim against this record. If the record is that same claim and is still active, returns
    /// `Some` with the claim it replaced, if any.
    pub(crate) fn match_retried_claim(&self, by: Owner, by_number: OperationNumber) -> Option<Option<ReplacedClaim>> {
        match &self.presence {
            Presence::Online { number, displaced, .. } if self.owner == by && *number == by_number => {
                Some(displaced.as_deref().copied())
            }
            Presence::Returned { number, .. } if self.owner == by && *number == by_number => Some(None),
            _ => None,
        }
    }

    /// Returns the milliseconds from the disconnect until the will is due: the will delay or the session expiry,
    /// whichever is shorter (MQTT 5.0, 3.1.3.2.2).
    pub(crate) fn effective_will_delay_ms(&self, delay_s: u32) -> u64 {
        // A session that never expires has the expiry `u32::MAX`, so the minimum of delay and expiry handles that case
        // too.
        u64::from(delay_s.min(self.facts.session_expiry_s())) * MS_PER_S
    }

    /// Returns true if the session has a finite expiry, so that the record can eventually be deleted.
    pub(crate) fn can_expire(&self) -> bool {
        self.facts.session_expiry_s() != SESSION_NEVER_EXPIRES_S
    }

    /// Returns the start of the retention period: the record can be deleted `keep_ms` after it. This is the disconnect
    /// time, or later if the session outlives the retention period. Returns `None` if the client is online or the
    /// session never expires.
    pub(crate) fn retention_start(&self, keep_ms: u64) -> Option<ClusterTime> {
        let offline = self.offline().filter(|_| self.can_expire())?;
        Some(offline.at.plus_ms(self.session_expiry_ms().saturating_sub(keep_ms)))
    }

    /// Returns true if the client is offline and its session has not expired.
    pub(crate) fn has_offline_session(&self, now: ClusterTime) -> bool {
        self.offline().is_some_and(|offline| now.since(offline.at) < self.session_expiry_ms())
    }

    /// Returns the user that holds the client id, with a connection or a stored session.
    #[must_use]
    pub fn holder(&self, now: ClusterTime) -> Option<&str> {
        (self.online() || self.has_offline_session(now)).then(|| self.username())
    }

    fn session_expiry_ms(&self) -> u64 {
        u64::from(self.facts.session_expiry_s()) * MS_PER_S
    }

    /// Returns true if the record can be deleted: the client has been offline for more than `keep_ms`, its session has
    /// expired, and no will is scheduled.
    pub(crate) fn is_expired(&self, now: ClusterTime, keep_ms: u64) -> bool {
        self.can_expire()
            && self.will_due().is_none()
            && self.offline().is_some_and(|offline| {
                let offline_ms = now.since(offline.at);
                offline_ms > keep_ms && offline_ms >= self.session_expiry_ms()
            })
    }
}
