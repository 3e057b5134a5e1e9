//! One replica of one group's state: the rules' value, the log position it stands at, and who waits for a position.
//!
//! What does not belong here: Raft itself (`machine`), and any decision of the rules.

pub(crate) mod machine;
pub(crate) mod partition;
pub(crate) mod read_guard;

use crate::{
    clock::{GroupClock, wall_clock},
    config::REAL_TIME_OFF_MS_MAX,
    payload::{
        self, ACCESS_FORMAT_VERSION, BACKUP_FORMAT_VERSION, CLUSTER_FORMAT_VERSION, FORMAT_VERSION,
        LIVENESS_FORMAT_VERSION, PayloadError, REAL_TIME_FORMAT_VERSION,
    },
    replica::read_guard::Reading,
};
use openraft::entry::RaftEntry as _;
use parking_lot::{Mutex, RwLock};
use rollcall_storage::{Entry, EntryPayload, LogId, StoredMembership};
use rollcall_types::{ClusterTime, LogIndex, RealTime};
use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering},
    },
};
use tokio::sync::watch;

/// Encodes a state as it was when this was made.
pub(crate) type Encoding = Box<dyn FnOnce() -> Result<Vec<u8>, PayloadError>>;

/// A state that is replicated through a log.
pub trait Replicated: Sized + Send + Sync + 'static {
    /// What enters the log.
    type Command;
    /// What its proposer hears.
    type Outcome;
    /// Cluster time of the last command applied; 0 before the first.
    fn time(&self) -> ClusterTime;
    /// What clocks said at its times.
    fn real_time(&self) -> &RealTime;
    /// Applies one command at its position. Never fails: every refusal is an outcome.
    fn apply(&mut self, index: LogIndex, command: Self::Command) -> Self::Outcome;
    /// [`Self::encode`] of a copy, to be run while the log goes on, where copying is much faster than encoding.
    fn encode_later(&self) -> Option<Encoding> {
        None
    }
    /// Becomes the state of a snapshot.
    fn replace(&mut self, restored: Self) {
        *self = restored;
    }
    /// The state as a snapshot holds it.
    ///
    /// # Errors
    /// When it cannot be encoded.
    fn encode(&self) -> Result<Vec<u8>, PayloadError>;
    /// The reverse of [`Self::encode`].
    ///
    /// # Errors
    /// When the bytes are no state of a known version.
    fn decode(bytes: &[u8]) -> Result<Self, PayloadError>;
    /// Reads a command as the log holds it.
    ///
    /// # Errors
    /// When the bytes are no command of a known version.
    fn decode_command(bytes: &[u8]) -> Result<Self::Command, PayloadError>;
    /// An outcome as its proposer reads it.
    ///
    /// # Errors
    /// When it cannot be encoded.
    fn encode_outcome(outcome: &Self::Outcome) -> Result<Vec<u8>, PayloadError>;
}

/// The state of one group on this node.
pub struct Replica<S> {
    applied: RwLock<Applied<S>>,
    position: watch::Sender<Position>,
    clock: Arc<GroupClock>,
    /// Of the state; here, so that whoever asks need not wait for a look at it.
    real_time_ahead_ms: AtomicI64,
    growth: Mutex<Growth>,
}

/// The commands that were applied since the last snapshot was taken or restored, and the size of that.
#[derive(Clone, Copy, Default)]
pub(crate) struct Growth {
    pub(crate) entries: u64,
    pub(crate) bytes: u64,
    pub(crate) snapshot_bytes: u64,
}

/// The state and how far the log is applied to it.
pub struct Applied<S> {
    /// The rules' value.
    pub state: S,
    last: Option<LogId>,
    membership: StoredMembership,
    restored: u64,
}

impl<S> Applied<S> {
    #[cfg(test)]
    pub(crate) fn of(state: S, restored: u64) -> Self {
        Applied { state, last: None, membership: StoredMembership::default(), restored }
    }

    /// How often the state was replaced by a snapshot: it did not grow out of the one before then.
    pub(crate) fn restored(&self) -> u64 {
        self.restored
    }

    /// Index of the last entry applied; 0 before the first.
    #[must_use]
    pub fn index(&self) -> LogIndex {
        LogIndex(self.last.as_ref().map_or(0, |l| l.index))
    }
}

/// How far a replica has come: index and term of the last entry applied.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Position {
    /// Index of the last entry applied.
    pub index: u64,
    /// Term of that entry.
    pub term: u64,
}

impl<S: Replicated> Replica<S> {
    /// A replica at the beginning of its log.
    pub fn new(state: S) -> Self {
        Self::with_clock(state, Arc::default())
    }

    pub(crate) fn with_clock(state: S, clock: Arc<GroupClock>) -> Self {
        clock.applied(state.time());
        Replica {
            real_time_ahead_ms: AtomicI64::new(state.real_time().ahead_ms()),
            clock,
            growth: Mutex::default(),
            applied: RwLock::new(Applied { state, last: None, membership: StoredMembership::default(), restored: 0 }),
            position: watch::Sender::new(Position::default()),
        }
    }

    /// The state, held still for the time of a look. One look at a time: see [`Reading`].
    pub fn read(&self) -> Reading<'_, Applied<S>> {
        Reading::of(&self.applied)
    }

    /// Cluster time now, as this replica reckons it: what its leader puts into a command. Every replica keeps it up, so
    /// that whoever leads next goes on from the same time.
    pub fn now(&self) -> ClusterTime {
        self.clock.now()
    }

    /// Real time now, as this replica estimates it.
    pub fn real_now(&self) -> ClusterTime {
        ClusterTime(self.now().0.saturating_add_signed(self.real_time_ahead_ms.load(Ordering::Relaxed)))
    }

    /// How many milliseconds this machine's clock is ahead of cluster time, where all go by another number. The leader has it
    /// noted.
    pub fn real_time_to_note(&self) -> Option<i64> {
        let (clock, now) = (wall_clock(), self.now());
        let off_ms = clock.0.abs_diff(self.real_now().0);
        (off_ms > REAL_TIME_OFF_MS_MAX).then(|| clock.0.wrapping_sub(now.0).cast_signed())
    }

    /// How far this replica has come.
    pub fn position(&self) -> Position {
        *self.position.borrow()
    }

    pub(crate) fn growth(&self) -> Growth {
        *self.growth.lock()
    }

    /// Sees every move of [`Self::position`].
    pub fn watch(&self) -> watch::Receiver<Position> {
        self.position.subscribe()
    }
}

/// What the Raft side needs of a replica, whatever its state.
pub(crate) trait AnyReplica: Send + Sync + 'static {
    /// The encoded outcome; empty unless a proposer waits for it.
    fn apply(&self, entry: &Entry, is_awaited: bool) -> io::Result<Vec<u8>>;
    fn applied(&self) -> (Option<LogId>, StoredMembership);
    fn snapshot(&self) -> io::Result<(Option<LogId>, StoredMembership, Vec<u8>)>;
    fn restore(&self, last: Option<LogId>, membership: StoredMembership, bytes: &[u8]) -> io::Result<()>;
}

impl<S: Replicated> Replica<S> {
    fn grown(&self, bytes: usize) {
        let mut growth = self.growth.lock();
        growth.entries += 1;
        growth.bytes += bytes as u64;
    }

    fn moved(&self, last: Option<&LogId>) {
        if let Some(last) = last {
            let position = Position { index: last.index, term: last.leader_id.term };
            self.position.send_replace(position);
        }
    }
}

impl<S: Replicated> AnyReplica for Replica<S> {
    fn apply(&self, entry: &Entry, is_awaited: bool) -> io::Result<Vec<u8>> {
        let log_id = entry.log_id();
        let outcome = match &entry.payload {
            EntryPayload::Normal(bytes) => {
                // Decoded before the lock is taken: readers wait only for the rules.
                let command = S::decode_command(bytes.as_ref()).map_err(io::Error::other)?;
                let mut applied = self.applied.write();
                let outcome = applied.state.apply(LogIndex(log_id.index), command);
                applied.last = Some(log_id);
                let time = applied.state.time();
                self.real_time_ahead_ms.store(applied.state.real_time().ahead_ms(), Ordering::Relaxed);
                drop(applied);
                self.clock.applied(time);
                self.grown(bytes.as_ref().len());
                if is_awaited { S::encode_outcome(&outcome).map_err(io::Error::other)? } else { Vec::new() }
            }
            EntryPayload::Blank => {
                self.applied.write().last = Some(log_id);
                Vec::new()
            }
            EntryPayload::Membership(membership) => {
                let mut applied = self.applied.write();
                applied.membership = StoredMembership::new(Some(log_id), membership.clone());
                applied.last = Some(log_id);
                Vec::new()
            }
        };
        self.moved(Some(&log_id));
        Ok(outcome)
    }

    fn applied(&self) -> (Option<LogId>, StoredMembership) {
        let applied = self.applied.read();
        (applied.last, applied.membership.clone())
    }

    fn snapshot(&self) -> io::Result<(Option<LogId>, StoredMembership, Vec<u8>)> {
        let applied = self.applied.read();
        let (last, membership) = (applied.last, applied.membership.clone());
        *self.growth.lock() = Growth::default();
        let encoded = match applied.state.encode_later() {
            Some(encode) => {
                drop(applied);
                encode()
            }
            None => applied.state.encode(),
        };
        let bytes = encoded.map_err(io::Error::other)?;
        self.growth.lock().snapshot_bytes = bytes.len() as u64;
        Ok((last, membership, bytes))
    }

    fn restore(&self, last: Option<LogId>, membership: StoredMembership, bytes: &[u8]) -> io::Result<()> {
        let state = S::decode(bytes).map_err(io::Error::other)?;
        self.clock.applied(state.time());
        self.real_time_ahead_ms.store(state.real_time().ahead_ms(), Ordering::Relaxed);
        {
            let mut applied = self.applied.write();
            applied.state.replace(state);
            applied.last = last;
            applied.membership = membership;
            applied.restored += 1;
        }
        *self.growth.lock() = Growth { snapshot_bytes: bytes.len() as u64, ..Growth::default() };
        self.moved(last.as_ref());
        Ok(())
    }
}

impl Replicated for rollcall_cluster::ClusterState {
    type Command = rollcall_cluster::ClusterCommand;
    type Outcome = rollcall_cluster::ClusterOutcome;
    fn time(&self) -> ClusterTime {
        rollcall_cluster::ClusterState::time(self)
    }
    fn real_time(&self) -> &RealTime {
        rollcall_cluster::ClusterState::real_time(self)
    }
    fn apply(&mut self, index: LogIndex, command: Self::Command) -> Self::Outcome {
        rollcall_cluster::ClusterState::apply(self, index, command)
    }
    fn encode(&self) -> Result<Vec<u8>, PayloadError> {
        if let Some(inboxes) = self.inbox_groups() {
            let whole = (self, self.access(), self.restore(), self.liveness(), self.real_time(), inboxes);
            let sections = Some(self.sections()).filter(|sections| !sections.is_empty());
            return payload::encode_with_tail_as(self.format_version_in_use(), &whole, sections.as_ref());
        }
        if !self.real_time().is_unused() {
            let whole = (self, self.access(), self.restore(), self.liveness(), self.real_time());
            return payload::encode_as(REAL_TIME_FORMAT_VERSION, &whole);
        }
        if !self.liveness().is_unused() {
            let whole = (self, self.access(), self.restore(), self.liveness());
            return payload::encode_as(LIVENESS_FORMAT_VERSION, &whole);
        }
        if self.access().is_unused() && self.restore().is_none() {
            return payload::encode(self);
        }
        let version = if self.restore().is_some() { BACKUP_FORMAT_VERSION } else { ACCESS_FORMAT_VERSION };
        payload::encode_with_tails(version, self, (true, self.access()), self.restore())
    }
    fn decode(bytes: &[u8]) -> Result<Self, PayloadError> {
        match payload::version(bytes, CLUSTER_FORMAT_VERSION)? {
            (FORMAT_VERSION, body) => payload::decode_body(body),
            (REAL_TIME_FORMAT_VERSION.., body) => {
                let ((state, access, restore, liveness, real), inboxes, sections) =
                    payload::decode_body_with_tails::<(Self, _, _, _, _), _, _>(body)?;
                let state = state.with_access(access).with_restore(restore).with_sections(sections.unwrap_or_default());
                Ok(state.with_liveness(liveness).with_real_time(real).with_inbox_groups(inboxes))
            }
            (LIVENESS_FORMAT_VERSION, body) => {
                let (state, access, restore, liveness) = payload::decode_body::<(Self, _, _, _)>(body)?;
                Ok(state.with_access(access).with_restore(restore).with_liveness(liveness))
            }
            (_, body) => {
                let (state, access, restore) = payload::decode_body_with_tails::<Self, _, _>(body)?;
                Ok(state.with_access(access.unwrap_or_default()).with_restore(restore))
            }
        }
    }
    fn decode_command(bytes: &[u8]) -> Result<Self::Command, PayloadError> {
        payload::decode_up_to(CLUSTER_FORMAT_VERSION, bytes)
    }
    fn encode_outcome(outcome: &Self::Outcome) -> Result<Vec<u8>, PayloadError> {
        payload::encode_as(outcome.format_version(), outcome)
    }
}
