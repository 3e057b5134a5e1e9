//! The replicated state machine of an inbox group, and the encoding of its log entries, outcomes and snapshots.

use crate::{
    config::INITIAL_INBOX_LIMITS,
    groups::inbox_storage::{cache::Cache, excerpt::Excerpt},
    payload::{
        self, INBOX_FORMAT_VERSION, PayloadError,
        stream::{self, Decoder},
    },
    replica::{DeferredEncoding, ReplicatedState},
};
use parking_lot::Mutex;
use rollcall_contracts::{LossLedger, mutants::Mutant};
use rollcall_inbox::{Command, InboxState, Snapshot, StepOutcome};
use rollcall_storage::SpoolFiles;
use rollcall_types::{ClusterTime, LogIndex, RealTime, formats};
use std::{
    hash::{BuildHasher as _, RandomState},
    io::Write,
    sync::Arc,
};

/// The state of one inbox group.
pub struct Inboxes {
    /// The sessions, their subscriptions, and the log positions of their messages.
    pub state: InboxState,
    /// The message cache. It is local to this replica and not part of a snapshot.
    pub(super) cache: Arc<Mutex<Cache>>,
    /// The files of the spools, which are local to this replica too.
    pub(super) spool_files: Option<Arc<SpoolFiles>>,
    pub(super) losses: Option<Arc<LossLedger>>,
    /// The mapping from cluster time to wall-clock time. It is never updated, because an inbox group reports no
    /// wall-clock times to users.
    real_time: RealTime,
}

impl Default for Inboxes {
    /// Returns the state before the first log entry.
    fn default() -> Inboxes {
        Inboxes::from_snapshot(InboxState::new(INITIAL_INBOX_LIMITS).snapshot())
    }
}

impl Inboxes {
    fn from_snapshot(snapshot: Snapshot) -> Inboxes {
        // The hash seed is random, so that clients cannot choose topic filters whose hashes collide. The seed does not
        // affect the result of any command.
        let state = InboxState::from_snapshot(snapshot, RandomState::new().hash_one(0));
        Inboxes { state, cache: Arc::default(), spool_files: None, losses: None, real_time: RealTime::default() }
    }

    /// Returns the size of the messages in a log entry that are still needed, or `None` if there are none.
    pub(super) fn needed_bytes(&self, index: LogIndex) -> Option<u64> {
        self.state.needed_entries(index, 1).pop().and_then(|(next, bytes)| (next == index).then_some(bytes))
    }
}

fn encode(snapshot: &Snapshot, output: &mut dyn Write) -> Result<(), PayloadError> {
    stream::write_as(output, INBOX_FORMAT_VERSION, snapshot)?;
    stream::write_tail(output, snapshot.sections().as_ref())
}

impl ReplicatedState for Inboxes {
    type Command = Command;
    type Outcome = Vec<StepOutcome>;

    fn time(&self) -> ClusterTime {
        self.state.time()
    }

    fn real_time(&self) -> &RealTime {
        &self.real_time
    }

    fn spool_appends(&self) -> &[rollcall_inbox::SpoolAppend] {
        self.state.spool_appends()
    }

    fn apply(&mut self, index: LogIndex, command: Command) -> Vec<StepOutcome> {
        let outcomes = self.state.apply(index, &command);
        if let Some(files) = &self.spool_files {
            self.state.spool_appends().iter().for_each(|one| files.append(one.number, one.offset, &one.record.0));
        }

        // Messages for offline clients are not cached: they would fill the cache and be evicted before the clients
        // reconnect.
        let needed =
            if self.state.has_readers_for_last_entry() { self.state.needed_ordinals(index) } else { Vec::new() };
        let mut cache = self.cache.lock();
        cache.trim(|index| self.needed_bytes(index).is_some());

        if !needed.is_empty() {
            cache.insert(index, Arc::new(Excerpt::from_command(&command, &needed)));
        }

        outcomes
    }

    fn report_effects(&mut self) {
        let Some(ledger) = &self.losses else { return };
        for (loss, count) in self.state.take_losses() {
            ledger.record(loss, count - u64::from(Mutant::DropNotReported.is_on()));
        }
    }

    fn encode_later(&self) -> Option<DeferredEncoding> {
        let snapshot = self.state.snapshot();
        Some(Box::new(move |output: &mut dyn Write| encode(&snapshot, output)))
    }

    fn swap(&mut self, restored: &mut Inboxes) {
        std::mem::swap(&mut self.state, &mut restored.state);
    }

    fn encode(&self) -> Result<Vec<u8>, PayloadError> {
        stream::to_vec(|output| self.encode_to(output))
    }

    fn decode(bytes: &[u8]) -> Result<Self, PayloadError> {
        Self::decode_from(&mut Decoder::from_slice(bytes))
    }

    fn encode_to(&self, output: &mut dyn Write) -> Result<(), PayloadError> {
        encode(&self.state.snapshot(), output)
    }

    fn decode_from(input: &mut Decoder<'_>) -> Result<Inboxes, PayloadError> {
        input.version(INBOX_FORMAT_VERSION)?;
        let snapshot = input.value::<Snapshot>()?;
        let sections = input.tail()?;
        Ok(Inboxes::from_snapshot(snapshot.with_sections(sections)))
    }

    fn decode_command(bytes: &[u8]) -> Result<Command, PayloadError> {
        payload::decode_up_to(INBOX_FORMAT_VERSION, bytes)
    }

    fn encode_outcome(outcome: &Vec<StepOutcome>) -> Result<Vec<u8>, PayloadError> {
        payload::encode_as(formats::INBOXES, outcome)
    }
}
