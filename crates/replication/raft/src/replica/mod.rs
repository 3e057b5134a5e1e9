//! One replica of a group: its state, its applied log position, and notifications when that position advances.
//!
//! `machine` connects a replica to openraft.

mod earlier_formats;
pub(crate) mod fleets;
pub(crate) mod machine;
pub(crate) mod partition;
pub(crate) mod read_guard;
pub(crate) mod restore;

use crate::{
    clock::{GroupClock, wall_clock},
    config::REAL_TIME_DRIFT_MS_MAX,
    payload::{
        self, CLUSTER_FORMAT_VERSION, PayloadError,
        stream::{Decoder, malformed},
    },
    replica::read_guard::ReplicaReadGuard,
};
use openraft::entry::RaftEntry as _;
use parking_lot::{Mutex, RwLock};
use rollcall_contracts::mutants::Mutant;
use rollcall_storage::{Entry, EntryPayload, LogId, SnapshotData, SnapshotMeta, SnapshotWriter, StoredMembership};
use rollcall_types::{ClusterTime, LogIndex, RealTime, WallTime, formats};
use std::{
    io::{self, Write},
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering},
    },
};
use tokio::sync::{Mutex as AsyncMutex, OwnedMutexGuard, watch};

/// A closure that encodes the state as it was when the closure was created.
pub(crate) type DeferredEncoding = Box<dyn FnOnce(&mut dyn Write) -> Result<(), PayloadError>>;

/// A state that is replicated through a log.
pub trait ReplicatedState: Sized + Send + Sync + 'static {
    /// The content of a log entry.
    type Command;
    /// The result that the proposer of a command receives.
    type Outcome;
    /// Returns the cluster time of the last applied command, or 0 before the first.
    fn time(&self) -> ClusterTime;
    /// Returns the mapping from cluster time to wall-clock time.
    fn real_time(&self) -> &RealTime;
    /// Applies the command at the given log index. Never fails: a rejection is an outcome.
    fn apply(&mut self, index: LogIndex, command: Self::Command) -> Self::Outcome;
    /// Returns the records that the last command has added to spools.
    fn spool_appends(&self) -> &[rollcall_inbox::SpoolAppend] {
        &[]
    }
    /// Follows [`Self::apply`] only on the leader that responds to the command, so never on a follower or in a replay.
    fn report_effects(&mut self) {}

    /// Copies the state and returns a closure that encodes the copy while further entries are applied. Implement it if
    /// copying is much faster than [`Self::encode`].
    fn encode_later(&self) -> Option<DeferredEncoding> {
        None
    }
    /// Exchanges this state with the state from a snapshot, so that the caller can drop the old one without a lock.
    fn swap(&mut self, restored: &mut Self) {
        std::mem::swap(self, restored);
    }
    /// Encodes the state for a snapshot.
    fn encode(&self) -> Result<Vec<u8>, PayloadError>;
    /// Decodes the output of [`Self::encode`].
    fn decode(bytes: &[u8]) -> Result<Self, PayloadError>;
    /// Writes the bytes of [`Self::encode`]. Implement it if the state can be large.
    fn encode_to(&self, output: &mut dyn Write) -> Result<(), PayloadError> {
        output.write_all(&self.encode()?).map_err(malformed)
    }
    /// Like [`Self::decode`], from a reader. Implement it if the state can be large.
    fn decode_from(input: &mut Decoder<'_>) -> Result<Self, PayloadError> {
        Self::decode(&input.rest()?)
    }
    /// Decodes a command from a log entry.
    fn decode_command(bytes: &[u8]) -> Result<Self::Command, PayloadError>;
    /// Encodes an outcome for its proposer.
    fn encode_outcome(outcome: &Self::Outcome) -> Result<Vec<u8>, PayloadError>;
}

/// The state of one group on this node.
pub struct Replica<S> {
    applied: RwLock<AppliedState<S>>,
    position: watch::Sender<AppliedPosition>,
    /// The first position that this replica has applied in its latest term.
    term_start: Mutex<AppliedPosition>,
    /// Held while another thread encodes the whole state. An entry waits for this lock before it takes the write lock,
    /// which would block the runtime's thread, and with it all other groups.
    encoding: Arc<AsyncMutex<()>>,
    clock: Arc<GroupClock>,
    /// The offset of wall-clock time from cluster time, in milliseconds. It is copied from the state, so that reading
    /// it needs no lock.
    real_time_ahead_ms: AtomicI64,
    growth: Mutex<LogGrowth>,
}

/// The number and size of the commands applied since the last snapshot was taken or restored, and the size of that
/// snapshot.
#[derive(Clone, Copy, Default)]
pub(crate) struct LogGrowth {
    pub(crate) entries: u64,
    pub(crate) bytes: u64,
    pub(crate) snapshot_bytes: u64,
}

/// The state and the last log entry applied to it.
pub struct AppliedState<S> {
    pub state: S,
    last: Option<LogId>,
    membership: StoredMembership,
    restore_count: u64,
}

impl<S> AppliedState<S> {
    #[cfg(test)]
    pub(crate) fn of(state: S, restore_count: u64) -> Self {
        AppliedState { state, last: None, membership: StoredMembership::default(), restore_count }
    }

    /// Returns how many times a snapshot has replaced the state.
    pub(crate) fn restore_count(&self) -> u64 {
        self.restore_count
    }

    /// Returns the index of the last applied entry, or 0 before the first.
    #[must_use]
    pub fn index(&self) -> LogIndex {
        LogIndex(self.last.as_ref().map_or(0, |l| l.index))
    }
}

/// The index and term of the last entry that a replica has applied.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct AppliedPosition {
    pub index: u64,
    pub term: u64,
}

impl<S: ReplicatedState> Replica<S> {
    /// Creates a replica that has not applied any entry.
    pub fn new(state: S) -> Self {
        Self::with_clock(state, Arc::default())
    }

    pub(crate) fn with_clock(state: S, clock: Arc<GroupClock>) -> Self {
        clock.record_applied(state.time());
        Replica {
            real_time_ahead_ms: AtomicI64::new(state.real_time().offset_ms()),
            clock,
            growth: Mutex::default(),
            applied: RwLock::new(AppliedState {
                state,
                last: None,
                membership: StoredMembership::default(),
                restore_count: 0,
            }),
            position: watch::Sender::new(AppliedPosition::default()),
            term_start: Mutex::default(),
            encoding: Arc::default(),
        }
    }

    pub(crate) fn into_state(self) -> S {
        self.applied.into_inner().state
    }

    /// Locks the state for reading. A thread must not hold two guards for the same state; see [`ReplicaReadGuard`].
    pub fn read(&self) -> ReplicaReadGuard<'_, AppliedState<S>> {
        ReplicaReadGuard::acquire(&self.applied)
    }

    /// Returns the current cluster time, which the leader puts into commands. Every replica tracks it, so that a new
    /// leader continues from the same time.
    pub fn now(&self) -> ClusterTime {
        self.clock.now()
    }

    /// Returns this replica's estimate of the current wall-clock time.
    pub fn real_now(&self) -> WallTime {
        WallTime::from_unix_ms(self.now().0.saturating_add_signed(self.real_time_ahead_ms.load(Ordering::Relaxed)))
    }

    /// Returns the offset of this machine's wall clock from cluster time, in milliseconds, if it differs too much from
    /// the offset in the log. The leader then proposes the new offset.
    pub fn new_real_time_offset(&self) -> Option<i64> {
        let wall_time = wall_clock();
        let cluster_time = self.now();
        let drift_ms = wall_time.0.abs_diff(self.real_now().unix_ms());
        if drift_ms <= REAL_TIME_DRIFT_MS_MAX {
            return None;
        }

        Some(wall_time.0.wrapping_sub(cluster_time.0).cast_signed())
    }

    pub fn position(&self) -> AppliedPosition {
        *self.position.borrow()
    }

    /// Returns true if `term` is the latest one, and its leader appended this applied entry.
    pub fn is_in_term(&self, entry: LogIndex, term: u64) -> bool {
        let start = *self.term_start.lock();
        start.term == term && entry.0 >= start.index
    }

    pub(crate) fn growth(&self) -> LogGrowth {
        *self.growth.lock()
    }

    /// Subscribes to changes of [`Self::position`].
    pub fn watch(&self) -> watch::Receiver<AppliedPosition> {
        self.position.subscribe()
    }
}

/// Starts the snapshot that has the given metadata.
type CreateSnapshot<'a> = &'a dyn Fn(&SnapshotMeta) -> io::Result<SnapshotWriter>;

/// The type-erased interface through which Raft uses a replica.
pub(crate) trait AnyReplica: Send + Sync + 'static {
    /// Applies an entry and returns the encoded outcome, which is empty unless `is_awaited` is true.
    fn apply(&self, entry: &Entry, is_awaited: bool) -> io::Result<Vec<u8>>;
    fn applied(&self) -> (Option<LogId>, StoredMembership);
    fn encoding_lock(&self) -> &Arc<AsyncMutex<()>>;
    /// `encoding` is released as soon as entries can be applied again.
    fn write_snapshot(
        &self,
        encoding: Option<OwnedMutexGuard<()>>,
        create: CreateSnapshot<'_>,
    ) -> io::Result<(SnapshotMeta, SnapshotData)>;
    /// Replaces the state, but only after all of `input` has been read without an error.
    fn restore_from(&self, last: Option<LogId>, membership: StoredMembership, input: Decoder<'_>) -> io::Result<()>;

    fn restore(&self, last: Option<LogId>, membership: StoredMembership, bytes: &[u8]) -> io::Result<()> {
        self.restore_from(last, membership, Decoder::from_slice(bytes))
    }

    #[cfg(test)]
    fn snapshot(
        &self,
        encoding: Option<OwnedMutexGuard<()>>,
    ) -> io::Result<(Option<LogId>, StoredMembership, Vec<u8>)> {
        let (meta, data) = self.write_snapshot(encoding, &|_: &SnapshotMeta| Ok(SnapshotWriter::in_memory()))?;
        Ok((meta.last_log_id, meta.last_membership, data.to_vec()?))
    }
}

impl<S: ReplicatedState> Replica<S> {
    fn record_growth(&self, bytes: usize) {
        let mut growth = self.growth.lock();
        growth.entries += 1;
        growth.bytes += bytes as u64;
    }

    /// Wakes the tasks that wait for an applied index, and records the first entry of each term.
    fn publish_position(&self, last: Option<&LogId>) {
        let Some(last) = last else { return };

        let position = AppliedPosition { index: last.index, term: last.leader_id.term };
        let previous = self.position.send_replace(position);
        if previous.term != position.term {
            *self.term_start.lock() = position;
        }
    }
}

impl<S: ReplicatedState> AnyReplica for Replica<S> {
    fn apply(&self, entry: &Entry, is_awaited: bool) -> io::Result<Vec<u8>> {
        let log_id = entry.log_id();
        let outcome = match &entry.payload {
            EntryPayload::Normal(bytes) => {
                // Decode before taking the lock, so that readers wait only while the command is applied.
                let command = S::decode_command(bytes.as_ref()).map_err(io::Error::other)?;
                let mut applied = self.applied.write();
                let outcome = applied.state.apply(LogIndex(log_id.index), command);

                if is_awaited || Mutant::LossesReportedByEveryReplica.is_on() {
                    applied.state.report_effects();
                }

                applied.last = Some(log_id);

                let time = applied.state.time();
                self.real_time_ahead_ms.store(applied.state.real_time().offset_ms(), Ordering::Relaxed);
                drop(applied);
                self.clock.record_applied(time);
                self.record_growth(bytes.as_ref().len());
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

        self.publish_position(Some(&log_id));
        Ok(outcome)
    }

    fn applied(&self) -> (Option<LogId>, StoredMembership) {
        let applied = self.applied.read();
        (applied.last, applied.membership.clone())
    }

    fn encoding_lock(&self) -> &Arc<AsyncMutex<()>> {
        &self.encoding
    }

    fn write_snapshot(
        &self,
        encoding: Option<OwnedMutexGuard<()>>,
        create: CreateSnapshot<'_>,
    ) -> io::Result<(SnapshotMeta, SnapshotData)> {
        let applied = self.applied.read();
        let meta = SnapshotMeta { last_log_id: applied.last, last_membership: applied.membership.clone() };
        *self.growth.lock() = LogGrowth::default();

        let mut writer: SnapshotWriter;
        let encoded = match applied.state.encode_later() {
            Some(encode) => {
                drop((applied, encoding));
                writer = create(&meta)?;
                encode(&mut writer)
            }
            None => {
                writer = create(&meta)?;
                applied.state.encode_to(&mut writer)
            }
        };

        // The writer's error comes first, because only it names the cause, such as a full disk.
        let data = writer.finish()?;
        encoded.map_err(io::Error::other)?;

        self.growth.lock().snapshot_bytes = data.size();
        Ok((meta, data))
    }

    fn restore_from(
        &self,
        last: Option<LogId>,
        membership: StoredMembership,
        mut input: Decoder<'_>,
    ) -> io::Result<()> {
        let snapshot_bytes = input.remaining() as u64;
        let mut state = S::decode_from(&mut input).map_err(io::Error::other)?;
        // A file verifies its checksum when it is read to its end.
        input.rest().map_err(io::Error::other)?;

        self.clock.record_applied(state.time());
        self.real_time_ahead_ms.store(state.real_time().offset_ms(), Ordering::Relaxed);

        {
            let mut applied = self.applied.write();
            applied.state.swap(&mut state);
            applied.last = last;
            applied.membership = membership;
            applied.restore_count += 1;
        }

        *self.growth.lock() = LogGrowth { snapshot_bytes, ..LogGrowth::default() };
        self.publish_position(last.as_ref());

        // This is now the old state. Freeing it can take seconds, so no reader may wait for that.
        drop(state);
        Ok(())
    }
}

impl ReplicatedState for rollcall_cluster::ClusterState {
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
    /// The state is small, so it is encoded at once. Only the write to the disk is deferred.
    fn encode_later(&self) -> Option<DeferredEncoding> {
        let encoded = ReplicatedState::encode(self);
        Some(Box::new(move |output: &mut dyn Write| output.write_all(&encoded?).map_err(malformed)))
    }
    fn encode(&self) -> Result<Vec<u8>, PayloadError> {
        let version = self.format_version_in_use().max(formats::MIN_SERVING_FORMAT);
        let head = (self, self.access(), self.restore(), self.liveness(), self.real_time());

        // A cluster gets its inbox groups before anything that needs a section.
        let Some(inboxes) = self.inbox_groups() else { return payload::encode_as(version, &head) };
        let sections = Some(self.sections()).filter(|sections| !sections.is_empty());
        payload::encode_with_tail_as(version, &(head, inboxes), sections.as_ref())
    }
    fn decode(bytes: &[u8]) -> Result<Self, PayloadError> {
        match payload::split_version(bytes, CLUSTER_FORMAT_VERSION)? {
            (earlier_formats::CLUSTER_LAYOUT.., body) => {
                let ((state, access, restore, liveness, real), inboxes, sections) =
                    payload::decode_body_with_tails::<(Self, _, _, _, _), _, _>(body)?;
                let state = state.with_access(access).with_restore(restore).with_sections(sections.unwrap_or_default());
                Ok(state.with_liveness(liveness).with_real_time(real).with_inbox_groups(inboxes))
            }
            (version, body) => earlier_formats::decode_cluster(version, body),
        }
    }
    fn decode_command(bytes: &[u8]) -> Result<Self::Command, PayloadError> {
        payload::decode_up_to(CLUSTER_FORMAT_VERSION, bytes)
    }
    fn encode_outcome(outcome: &Self::Outcome) -> Result<Vec<u8>, PayloadError> {
        // Only the proposer of a newer change can get a newer outcome.
        payload::encode_as(formats::MIN_SERVING_FORMAT, outcome)
    }
}
