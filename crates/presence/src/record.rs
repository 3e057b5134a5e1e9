//! What is known of one client: its last claim, and whether that is online. Kept small, since there is one for each
//! client of the partition, and all are in memory.

use crate::{ClaimDetails, ConnectionFacts, Displaced, Status};
use rollcall_types::{ClientId, ClusterTime, DisconnectReason, Epoch, OperationNumber, Owner, Protocol, Will};
use serde::{Deserialize, Serialize};

/// The session expiry interval that never ends, in seconds (MQTT 5.0, 3.1.2.11.2).
pub const SESSION_NEVER_EXPIRES_S: u32 = u32::MAX;

const MS_PER_S: u64 = 1000;

/// The last claim of a client.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Record {
    pub(crate) epoch: Epoch,
    pub(crate) owner: Owner,
    pub(crate) facts: ConnectionFacts,
    pub(crate) presence: Presence,
    /// Stored behind the state (`sessions.rs`).
    #[serde(skip)]
    pub(crate) session: Epoch,
}

/// The two halves of a record that are never needed together.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Presence {
    /// The claim holds.
    Online {
        /// Number of the claim among its owner's operations: what a retry is known by.
        number: OperationNumber,
        /// The will, as long as the connection lasts.
        will: Option<Box<Will>>,
        /// What the claim displaced, for a retry's answer. Boxed: most claims displace nothing.
        displaced: Option<Box<Displaced>>,
    },
    /// The claim ended.
    Offline {
        /// When.
        at: ClusterTime,
        /// Why.
        reason: DisconnectReason,
        /// When its waiting will is due; `None` when none waits.
        will_due: Option<ClusterTime>,
    },
    /// The claim holds, and displaced nothing: the client was away. Made by guarded claims, since format version 3.
    Returned {
        /// As of [`Presence::Online`].
        number: OperationNumber,
        /// As of [`Presence::Online`].
        will: Option<Box<Will>>,
        /// When the claim before it had ended.
        at: ClusterTime,
        /// Why.
        reason: DisconnectReason,
    },
}

/// How a claim ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Offline {
    /// Cluster time of the end.
    pub at: ClusterTime,
    /// Why.
    pub reason: DisconnectReason,
}

/// Why the connection ends that another one of the client id displaces.
pub(crate) fn reason_of_takeover(clean_start: bool) -> DisconnectReason {
    if clean_start { DisconnectReason::Discarded } else { DisconnectReason::Takeovered }
}

impl Record {
    /// The record of a claim just made, and the client id it stands under. `before` is how the claim before it had ended,
    /// where that is to be kept.
    pub(crate) fn claimed(
        details: ClaimDetails,
        (epoch, owner, number): (Epoch, Owner, OperationNumber),
        facts: ConnectionFacts,
        displaced: Option<Displaced>,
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

    /// Whether the claim holds.
    #[must_use]
    pub fn online(&self) -> bool {
        !matches!(self.presence, Presence::Offline { .. })
    }

    /// What it says to "is this client online?".
    #[must_use]
    pub fn status(&self) -> Status {
        let online = self.online();
        Status { online, epoch: Some(self.epoch), node: online.then_some(self.owner.node) }
    }

    /// Epoch of the last claim.
    #[must_use]
    pub fn epoch(&self) -> Epoch {
        self.epoch
    }

    /// The epoch with which the session of the last claim began. 0 for a session out of a backup, and for one that a
    /// claim of an earlier format began or took.
    #[must_use]
    pub fn session(&self) -> Epoch {
        self.session
    }

    /// The session that this claim would go on with; `None` where it begins one.
    pub(crate) fn session_resumed_by(&self, claim: &ClaimDetails, now: ClusterTime) -> Option<Epoch> {
        // A session with expiry 0 ends with the connection that the claim displaces.
        let is_kept = self.keeps_session(now) || (self.online() && self.session_expiry_s() > 0);
        (is_kept && !claim.clean_start && self.username() == claim.username).then_some(self.session)
    }

    /// Whether it is this claim of this owner's that holds.
    pub(crate) fn is_held_by(&self, owner: Owner, epoch: Epoch) -> bool {
        self.online() && self.owner == owner && self.epoch == epoch
    }

    /// Who holds it, or held it last.
    #[must_use]
    pub fn owner(&self) -> Owner {
        self.owner
    }

    /// The account; empty for an anonymous client.
    #[must_use]
    pub fn username(&self) -> &str {
        self.facts.username()
    }

    /// `address:port` of the client.
    #[must_use]
    pub fn peer(&self) -> &str {
        self.facts.peer()
    }

    /// Protocol version.
    #[must_use]
    pub fn protocol(&self) -> Protocol {
        self.facts.protocol()
    }

    /// Keep-alive in force, in seconds; 0 = off.
    #[must_use]
    pub fn keep_alive_s(&self) -> u16 {
        self.facts.keep_alive_s()
    }

    /// The connection has another keep-alive from now on. Entries of the feed made before keep the old one.
    pub(crate) fn change_keep_alive(&mut self, keep_alive_s: u16) {
        self.facts.change_keep_alive(keep_alive_s);
    }

    /// Its session is kept for another time from now on. Entries of the feed made before keep the old one.
    pub(crate) fn change_session_expiry(&mut self, session_expiry_s: u32) {
        self.facts.change_session_expiry(session_expiry_s);
    }

    /// Whether the connection asked for a clean start.
    #[must_use]
    pub fn clean_start(&self) -> bool {
        self.facts.clean_start()
    }

    /// Session expiry in seconds after the connection's end; [`SESSION_NEVER_EXPIRES_S`] = never.
    #[must_use]
    pub fn session_expiry_s(&self) -> u32 {
        self.facts.session_expiry_s()
    }

    /// Cluster time of the claim.
    #[must_use]
    pub fn connected_at(&self) -> ClusterTime {
        self.facts.connected_at()
    }

    /// Epoch of the client's claim before this one; `None` where none was on record.
    #[must_use]
    pub fn prev_epoch(&self) -> Option<Epoch> {
        self.facts.prev_epoch()
    }

    /// When and why the claim ended; `None` while it holds.
    #[must_use]
    pub fn offline(&self) -> Option<Offline> {
        match self.presence {
            Presence::Online { .. } | Presence::Returned { .. } => None,
            Presence::Offline { at, reason, .. } => Some(Offline { at, reason }),
        }
    }

    /// When and why the client's last connection ended that has ended; `None` where that is not known: it is the first on
    /// record, or was claimed under the rules of earlier formats.
    #[must_use]
    pub fn last_end(&self) -> Option<Offline> {
        match self.presence {
            Presence::Offline { at, reason, .. } | Presence::Returned { at, reason, .. } => {
                Some(Offline { at, reason })
            }
            Presence::Online { displaced: None, .. } => None,
            // It ended the other one as it began.
            Presence::Online { displaced: Some(_), .. } => {
                Some(Offline { at: self.connected_at(), reason: reason_of_takeover(self.clean_start()) })
            }
        }
    }

    /// Whether a will stands behind the connection, or still waits after its end.
    #[must_use]
    pub fn has_will(&self) -> bool {
        match &self.presence {
            Presence::Online { will, .. } | Presence::Returned { will, .. } => will.is_some(),
            Presence::Offline { will_due, .. } => will_due.is_some(),
        }
    }

    /// The will of an online claim. One that waits is in the state's list, by its due time.
    #[must_use]
    pub fn will(&self) -> Option<&Will> {
        match &self.presence {
            Presence::Online { will, .. } | Presence::Returned { will, .. } => will.as_deref(),
            Presence::Offline { .. } => None,
        }
    }

    /// When the will that waits since the end of the connection is due.
    #[must_use]
    pub fn will_due(&self) -> Option<ClusterTime> {
        match self.presence {
            Presence::Online { .. } | Presence::Returned { .. } => None,
            Presence::Offline { will_due, .. } => will_due,
        }
    }

    /// The answer to a claim retried under `number`: what it displaced, if this is the very claim and still holds.
    pub(crate) fn answers_retry(&self, by: Owner, by_number: OperationNumber) -> Option<Option<Displaced>> {
        match &self.presence {
            Presence::Online { number, displaced, .. } if self.owner == by && *number == by_number => {
                Some(displaced.as_deref().copied())
            }
            Presence::Returned { number, .. } if self.owner == by && *number == by_number => Some(None),
            _ => None,
        }
    }

    /// How long after the connection's end a will of this delay is due, in milliseconds: the delay, or the session's
    /// end if that comes first (MQTT 5.0, 3.1.3.2.2).
    pub(crate) fn will_wait_ms(&self, delay_s: u32) -> u64 {
        // An expiry that never ends is the greatest number, so the lesser one is right for it too.
        u64::from(delay_s.min(self.facts.session_expiry_s())) * MS_PER_S
    }

    /// Whether this record can be forgotten one day: its session ends.
    pub(crate) fn is_forgettable(&self) -> bool {
        self.facts.session_expiry_s() != SESSION_NEVER_EXPIRES_S
    }

    /// The time that lies `keep_ms` before the record can be forgotten: its end, or later where the session outlives
    /// the keeping time. `None` while online, and for a session that never ends.
    pub(crate) fn counts_as_offline_since(&self, keep_ms: u64) -> Option<ClusterTime> {
        let offline = self.offline().filter(|_| self.is_forgettable())?;
        Some(offline.at.plus_ms(self.session_ms().saturating_sub(keep_ms)))
    }

    /// Whether the client is away and its session is kept for its return.
    pub(crate) fn keeps_session(&self, now: ClusterTime) -> bool {
        self.offline().is_some_and(|offline| now.since(offline.at) < self.session_ms())
    }

    fn session_ms(&self) -> u64 {
        u64::from(self.facts.session_expiry_s()) * MS_PER_S
    }

    /// Whether nothing needs this record at `now`: offline for longer than `keep_ms`, its session over, no will waiting.
    pub(crate) fn is_over(&self, now: ClusterTime, keep_ms: u64) -> bool {
        self.is_forgettable()
            && self.will_due().is_none()
            && self.offline().is_some_and(|offline| {
                let offline_ms = now.since(offline.at);
                offline_ms > keep_ms && offline_ms >= self.session_ms()
            })
    }
}
