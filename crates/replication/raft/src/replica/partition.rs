//! The replicated state of one partition: claims on client ids, retained messages, device identities and fleets. They
//! share one log and one snapshot.

use crate::{
    payload::{
        self, PARTITION_FORMAT_VERSION, PayloadError,
        stream::{self, Decoder},
    },
    replica::{
        DeferredEncoding, ReplicatedState,
        earlier_formats::{self, PARTITION_LAYOUT},
        restore::{PartitionRestore, RestoreOutcome, RestorePart},
    },
};
use rollcall_fleets::{FleetCommand, FleetOutcome, FleetState, RuleExtensions};
use rollcall_identities::{IdentityCommand, IdentityOutcome, IdentityState};
use rollcall_presence::{
    LastWills, Outcome, OwedWills, PartitionCommand, PartitionLimits, PartitionState, SessionEpochs, StoredRevocations,
    TakeoverWills, Watches,
};
use rollcall_retained::{RecentWriters, RetainedCommand, RetainedOutcome, RetainedState, TopicVersions};
use rollcall_types::{ClusterTime, LogIndex, PartitionId, RealTime};
use serde::{Deserialize, Serialize};
use std::{borrow::Cow, io::Write};

/// The state of one partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Partition {
    /// The claims on the partition's client ids.
    pub presence: PartitionState,
    /// The retained messages of the partition's topics.
    pub retained: RetainedState,
    /// The progress of restoring a backup, if a restore was ever started.
    pub restore_progress: Option<PartitionRestore>,
    pub identities: IdentityState,
    pub fleets: FleetState,
}

/// What precedes the sections in a snapshot.
pub(super) type PartitionHead =
    (PartitionState, RetainedState, Option<PartitionRestore>, RealTime, Option<SessionEpochs>);

/// An optional part of a snapshot. This type is stored: add variants only at the end.
#[derive(Serialize, Deserialize)]
enum Section<'a> {
    Identities(Cow<'a, IdentityState>),
    RetainedVersions(Cow<'a, TopicVersions>),
    Watches(Cow<'a, Watches>),
    Revocations(StoredRevocations),
    Fleets(Box<Cow<'a, FleetState>>),
    TakeoverWills(Box<Cow<'a, TakeoverWills>>),
    RetainedWriters(Cow<'a, RecentWriters>),
    /// Follows `Fleets`.
    AlertRules(RuleExtensions<'a>),
    OwedWills(Box<Cow<'a, OwedWills>>),
    LastWills(Cow<'a, LastWills>),
}

/// One log entry of a partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PartitionEntry {
    /// The entry's claims, releases and maintenance operations, and its cluster time.
    pub presence: PartitionCommand,
    pub retained: RetainedCommand,
    /// A part of a backup to restore.
    pub restore: Option<RestorePart>,
    pub identities: Option<IdentityCommand>,
    pub fleets: Option<Box<FleetCommand>>,
}

/// The results that the proposers of one log entry receive.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PartitionOutcome {
    /// One outcome per operation, for each presence batch.
    pub presence: Vec<Vec<Outcome>>,
    /// One outcome per operation, for each batch of retained messages.
    pub retained: Vec<Vec<RetainedOutcome>>,
    /// The outcome of restoring the entry's backup part, if it had one.
    pub restore: Option<RestoreOutcome>,
    /// One outcome per change of an identity.
    pub identities: Vec<IdentityOutcome>,
    pub fleets: Option<FleetOutcome>,
}

impl Partition {
    /// Creates the state before the first log entry.
    #[must_use]
    pub fn new(partition: PartitionId, limits: PartitionLimits) -> Partition {
        let presence = PartitionState::new(partition, limits);
        Partition {
            presence,
            retained: RetainedState::default(),
            restore_progress: None,
            identities: IdentityState::default(),
            fleets: FleetState::default(),
        }
    }

    /// Applies the changes, and ends the claims of the clients whose identities they disable or delete.
    fn change_identities(&mut self, command: IdentityCommand) -> Vec<IdentityOutcome> {
        let now = self.presence.real_time().to_wall_clock(self.presence.time());
        let mut changed = Vec::new();
        if self.fleets.is_active() {
            changed.extend(command.changes.iter().map(|(client_id, _)| client_id.clone()));
            self.presence.start_observing();
        }

        let applied = self.identities.apply(now.unix_ms(), command);
        applied.revoked.iter().for_each(|client_id| self.presence.kick(client_id));
        self.update_fleets(&changed);
        applied.outcomes
    }
}

impl PartitionEntry {
    pub(crate) fn encode(&self) -> Result<Vec<u8>, PayloadError> {
        let head = (&self.presence, &self.retained, &self.restore, &self.identities);

        payload::encode_with_tail_as(PARTITION_FORMAT_VERSION, &head, self.fleets.as_ref())
    }
}

impl PartitionOutcome {
    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, PayloadError> {
        let (presence, retained, restore, identities, fleets) = payload::decode_up_to(PARTITION_FORMAT_VERSION, bytes)?;

        Ok(PartitionOutcome { presence, retained, restore, identities, fleets })
    }
}

impl ReplicatedState for Partition {
    type Command = PartitionEntry;
    type Outcome = PartitionOutcome;

    fn time(&self) -> ClusterTime {
        self.presence.time()
    }

    fn real_time(&self) -> &RealTime {
        self.presence.real_time()
    }

    /// Applies the presence operations first, so that a node that this entry fences cannot store retained messages in
    /// the same entry. Backup data is applied last, so that the check for whether it may be restored sees the entry's
    /// other changes.
    fn apply(&mut self, index: LogIndex, entry: PartitionEntry) -> PartitionOutcome {
        let presence = self.apply_presence(index, entry.presence);
        let at = self.presence.time();
        let retained = self.retained.apply(at, entry.retained, |source| self.presence.is_fenced(source));
        let identities = entry.identities.map(|command| self.change_identities(command)).unwrap_or_default();
        let fleets = entry.fleets.map(|command| self.apply_fleet_command(*command));
        let restore = entry.restore.map(|part| self.restore(at, part));
        PartitionOutcome { presence, retained, restore, identities, fleets }
    }

    /// The clone shares everything that grows with the devices.
    fn encode_later(&self) -> Option<DeferredEncoding> {
        let state = self.clone();
        Some(Box::new(move |output: &mut dyn Write| state.encode_to(output)))
    }

    fn encode(&self) -> Result<Vec<u8>, PayloadError> {
        stream::to_vec(|output| self.encode_to(output))
    }

    fn decode(bytes: &[u8]) -> Result<Self, PayloadError> {
        Self::decode_from(&mut Decoder::from_slice(bytes))
    }

    fn encode_to(&self, output: &mut dyn Write) -> Result<(), PayloadError> {
        let whole = (&self.presence, &self.retained, &self.restore_progress, self.presence.real_time());
        let mut sections = Vec::new();

        if !self.identities.is_empty() {
            sections.push(Section::Identities(Cow::Borrowed(&self.identities)));
        }

        if self.retained.versions.generation() > 0 {
            sections.push(Section::RetainedVersions(Cow::Borrowed(&self.retained.versions)));
        }

        if self.presence.watches().is_active() {
            sections.push(Section::Watches(Cow::Borrowed(self.presence.watches())));
            sections.extend(self.presence.stored_revocations().map(Section::Revocations));
        }

        if self.presence.takeover_wills().is_active() {
            sections.push(Section::TakeoverWills(Box::new(Cow::Borrowed(self.presence.takeover_wills()))));
        }

        if !self.fleets.is_unused() {
            sections.push(Section::Fleets(Box::new(Cow::Borrowed(&self.fleets))));
        }

        if !self.retained.writers.is_empty() {
            sections.push(Section::RetainedWriters(Cow::Borrowed(&self.retained.writers)));
        }

        sections.extend(self.fleets.extensions().map(Section::AlertRules));

        if self.presence.owed_wills().is_active() {
            sections.push(Section::OwedWills(Box::new(Cow::Borrowed(self.presence.owed_wills()))));
        }

        if !self.presence.last_wills().is_empty() {
            sections.push(Section::LastWills(Cow::Borrowed(self.presence.last_wills())));
        }

        stream::write_as(output, PARTITION_FORMAT_VERSION, &(whole, self.presence.session_epochs(), sections))
    }

    fn decode_from(input: &mut Decoder<'_>) -> Result<Self, PayloadError> {
        let (head, sections) = match input.version(PARTITION_FORMAT_VERSION)? {
            PARTITION_LAYOUT.. => input.value::<(PartitionHead, Vec<Section<'_>>)>()?,
            version => (earlier_formats::decode_partition(version, input)?, Vec::new()),
        };

        let (mut presence, retained, restore_progress, real_time, sessions) = head;
        if let Some(sessions) = sessions {
            let mismatch = || PayloadError::Malformed("records and sessions differ in number".to_owned());
            presence = presence.with_session_epochs(sessions).ok_or_else(mismatch)?;
        }

        let mut partition = Partition {
            presence: presence.with_real_time(real_time).with_shared_details().with_revoked_claims_rebuilt(),
            retained,
            restore_progress,
            identities: IdentityState::default(),
            fleets: FleetState::default(),
        };

        for section in sections {
            match section {
                Section::Identities(identities) => partition.identities = identities.into_owned(),
                Section::RetainedVersions(versions) => partition.retained.versions = versions.into_owned(),
                Section::RetainedWriters(writers) => partition.retained.writers = writers.into_owned(),
                Section::Watches(watches) => partition.presence.set_watches(watches.into_owned()),
                Section::Revocations(stored) => partition.presence.set_revocations(stored),
                Section::Fleets(fleets) => partition.fleets = Cow::into_owned(*fleets),
                Section::AlertRules(extensions) => partition.fleets.set_extensions(extensions),
                Section::OwedWills(wills) => partition.presence.set_owed_wills(Cow::into_owned(*wills)),
                Section::LastWills(wills) => partition.presence.set_last_wills(wills.into_owned()),
                Section::TakeoverWills(wills) => partition.presence.set_takeover_wills(Cow::into_owned(*wills)),
            }
        }

        Ok(partition)
    }

    fn decode_command(bytes: &[u8]) -> Result<PartitionEntry, PayloadError> {
        let (version, body) = payload::split_version(bytes, PARTITION_FORMAT_VERSION)?;
        if version < PARTITION_LAYOUT {
            return earlier_formats::decode_partition_entry(body);
        }

        let ((presence, retained, restore, identities), fleets) = payload::decode_body_with_tail(body)?;
        Ok(PartitionEntry { presence, retained, restore, identities, fleets })
    }

    fn encode_outcome(outcome: &PartitionOutcome) -> Result<Vec<u8>, PayloadError> {
        let PartitionOutcome { presence, retained, restore, identities, fleets } = outcome;

        payload::encode_as(PARTITION_FORMAT_VERSION, &(presence, retained, restore, identities, fleets))
    }
}
