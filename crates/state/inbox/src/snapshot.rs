//! The persistent state of an inbox group. All other state of the group is derived from it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rollcall_types::{
    ClientId, ClusterTime, Epoch, FeedPosition, InboxGroup, Incarnation, LogIndex, NodeId, OperationNumber, Owner,
    PartitionId, QoS, QueuePolicy,
};
use serde::{Deserialize, Serialize};

use crate::command::{Attachment, InboxLimits};
use crate::filling::Filling;
use crate::missed::Missed;
use crate::outcome::Outcome;
use crate::parts::announcements::Announcements;
use crate::parts::backlog::Backlog;
use crate::parts::drops::{DropReport, Drops};
use crate::parts::inbox::{Inbox, Slot, Slots};
use crate::parts::options::Options;
use crate::parts::recent::RecentMap;
use crate::queued_ids::{QueuedIds, is_will_id};
use crate::recipients::Recipients;
use crate::sequences::AppliedSequences;
use crate::shared_storage::SharedStorage;
use crate::spool::Spools;
use crate::spool::coverage::Coverage;
use crate::spool::pinned::PinnedState;
use crate::spool::placement::Placement;
use crate::spool::resync::WillBounds;
use crate::spool::resync::{Resyncs, RuleHistory};
use crate::spool::source_state::SourceState;
use crate::user_limits::{UserLimits, UserPolicies};

/// The kept messages of one session by filter. Each subscription that keeps its messages has an entry.
pub(crate) type KeptMessages = BTreeMap<Arc<str>, Backlog<()>>;

/// A group's state at one log entry, without its in-memory indexes. It serializes to the same bytes as the full state.
/// Its [`Sections`] are stored after those bytes.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Snapshot {
    /// Index of the last applied entry.
    pub(crate) index: LogIndex,
    pub(crate) time: ClusterTime,
    pub(crate) limits: InboxLimits,
    pub(crate) inboxes: Slots,
    pub(crate) last_attachment: Attachment,
    pub(crate) routes_changed_at: LogIndex,
    /// The last batch number and its outcomes for each unfenced incarnation.
    pub(crate) last_batches: BTreeMap<Owner, (OperationNumber, Vec<Outcome>)>,
    pub(crate) fences: BTreeMap<NodeId, Incarnation>,
    /// For each client, connections with an epoch below this one have ended.
    pub(crate) epochs: RecentMap<ClientId, Epoch>,
    pub(crate) queued_ids: QueuedIds,
    /// The member of each shared subscription that round-robin selection chose last.
    pub(crate) round_robin_cursors: BTreeMap<Arc<str>, Slot>,
    pub(crate) orphans: Backlog<()>,
    pub(crate) relays: BTreeMap<InboxGroup, Backlog<(Recipients, u64)>>,
    pub(crate) group_offsets: BTreeMap<InboxGroup, u64>,
    pub(crate) feed_offsets: BTreeMap<PartitionId, FeedPosition>,
    pub(crate) restored_parts: u64,
    pub(crate) dropped_full: u64,
    pub(crate) dropped_expired: u64,
    /// The policy for full queues; `None` while the group still behaves as in storage format 6.
    #[serde(skip)]
    pub(crate) policy: Option<QueuePolicy>,
    /// Bytes that the group may hold beyond its limit, because they were queued before the limit was lowered.
    #[serde(skip)]
    pub(crate) excess_bytes: u64,
    /// Contains only the sessions that have dropped messages.
    #[serde(skip)]
    pub(crate) drops: BTreeMap<Slot, Drops>,
    /// The parked messages of each shared subscription that has any. Replaces the `orphans` field.
    #[serde(skip)]
    pub(crate) parked: BTreeMap<Arc<str>, Backlog<()>>,
    /// The next number for a parked message. All filters share the counter, so that a late
    /// [`crate::InboxMaintenance::Unpark`] cannot remove a newer message.
    #[serde(skip)]
    pub(crate) next_parked: u64,
    #[serde(skip)]
    pub(crate) spools: Spools,
    /// See [`crate::Operation::RequireReadChecks`].
    #[serde(skip)]
    pub(crate) requires_read_checks: bool,
    /// `Some` while QoS 0 messages are queued. Holds the log index at which each offline client was detached since then.
    #[serde(skip)]
    pub(crate) detached_at: Option<BTreeMap<Slot, LogIndex>>,
    /// The limits per user with their revision; `None` while the group still behaves as in storage format 7.
    #[serde(skip)]
    pub(crate) user_limits: Option<(u64, Arc<UserLimits>)>,
    /// `Some` while pattern routes are on.
    #[serde(skip)]
    pub(crate) announcements: Option<Announcements>,
    #[serde(skip)]
    pub(crate) republished: AppliedSequences,
    /// See [`crate::InboxMaintenance::SetConfiguredLimits`].
    #[serde(skip)]
    pub(crate) configured_limits: Option<InboxLimits>,
    /// `None` before storage format 11.
    #[serde(skip)]
    pub(crate) storage: Option<SharedStorage>,
    #[serde(skip)]
    pub(crate) user_policies: Arc<UserPolicies>,
    #[serde(skip)]
    pub(crate) filling: Filling,
    #[serde(skip)]
    pub(crate) kept: BTreeMap<ClientId, KeptMessages>,
    /// The clients that have missed an event, and whose inbox has no gap notice for that yet.
    #[serde(skip)]
    pub(crate) missed_events: BTreeSet<Slot>,
    #[serde(skip)]
    pub(crate) missed: Missed,
}

/// The data that storage format 7 and later formats add to a [`Snapshot`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Sections(Vec<Section>);

/// This enum is stored, so add variants only at the end.
#[derive(Clone, Debug, Serialize, Deserialize)]
enum Section {
    Policy {
        policy: QueuePolicy,
        excess_bytes: u64,
    },
    Drops(BTreeMap<Slot, Drops>),
    Parked {
        next: u64,
        messages: BTreeMap<Arc<str>, Backlog<()>>,
    },
    Spools(Box<Spools>),
    ReadChecks,
    QueueQos0(BTreeMap<Slot, LogIndex>),
    Suspended(Vec<(Slot, u32)>),
    UserLimits((u64, Arc<UserLimits>)),
    Resyncs(Resyncs),
    Coverage(Coverage),
    Pinned(PinnedState),
    Sources(BTreeMap<Arc<str>, SourceState>),
    RuleHistory(RuleHistory),
    Placements(BTreeMap<Arc<str>, Placement>),
    Announcements(Announcements),
    InitialLoads(BTreeMap<Arc<str>, u64>),
    Republished(AppliedSequences),
    ConfiguredLimits(InboxLimits),
    Storage {
        storage: SharedStorage,
        user_policies: Arc<UserPolicies>,
        filling: Filling,
        missed_events: BTreeSet<Slot>,
    },
    Kept(BTreeMap<ClientId, KeptMessages>),
    Missed(Missed),
    WillBounds(WillBounds),
}

impl Snapshot {
    /// Returns the data that is stored after the snapshot, or `None` while the group still uses storage format 6.
    #[must_use]
    pub fn sections(&self) -> Option<Sections> {
        let mut sections = self.policy.map_or_else(Vec::new, |policy| {
            vec![
                Section::Policy { policy, excess_bytes: self.excess_bytes },
                Section::Drops(self.drops.clone()),
                Section::Parked { next: self.next_parked, messages: self.parked.clone() },
            ]
        });

        if self.spools != Spools::default() {
            sections.push(Section::Spools(Box::new(self.spools.clone())));
        }

        sections.extend(self.requires_read_checks.then_some(Section::ReadChecks));
        sections.extend(self.detached_at.clone().map(Section::QueueQos0));

        let suspended = self.inboxes.suspended();
        if !suspended.is_empty() {
            sections.push(Section::Suspended(suspended));
        }

        sections.extend(self.user_limits.clone().map(Section::UserLimits));
        if self.spools.resyncs != Resyncs::default() {
            sections.push(Section::Resyncs(self.spools.resyncs.clone()));
        }

        if self.spools.coverage != Coverage::default() {
            sections.push(Section::Coverage(self.spools.coverage.clone()));
        }

        if self.spools.pinned != PinnedState::default() {
            sections.push(Section::Pinned(self.spools.pinned.clone()));
        }

        if !self.spools.sources.is_empty() {
            sections.push(Section::Sources(self.spools.sources.clone()));
        }

        if self.spools.rule_history != RuleHistory::default() {
            sections.push(Section::RuleHistory(self.spools.rule_history.clone()));
        }

        if !self.spools.placements.is_empty() {
            sections.push(Section::Placements(self.spools.placements.clone()));
        }

        sections.extend(self.announcements.clone().map(Section::Announcements));
        if !self.spools.initial_loads.is_empty() {
            sections.push(Section::InitialLoads(self.spools.initial_loads.clone()));
        }

        if !self.republished.is_empty() {
            sections.push(Section::Republished(self.republished.clone()));
        }

        sections.extend(self.configured_limits.map(Section::ConfiguredLimits));
        sections.extend(self.storage.map(|storage| Section::Storage {
            storage,
            user_policies: self.user_policies.clone(),
            filling: self.filling.clone(),
            missed_events: self.missed_events.clone(),
        }));

        if !self.kept.is_empty() {
            sections.push(Section::Kept(self.kept.clone()));
        }

        if !self.missed.is_empty() {
            sections.push(Section::Missed(self.missed.clone()));
        }

        if !self.spools.resyncs.will_bounds.is_empty() {
            sections.push(Section::WillBounds(self.spools.resyncs.will_bounds.clone()));
        }

        (!sections.is_empty()).then_some(Sections(sections))
    }

    /// Adds the sections that were stored after the snapshot.
    #[must_use]
    pub fn with_sections(mut self, sections: Option<Sections>) -> Self {
        for section in sections.into_iter().flat_map(|sections| sections.0) {
            match section {
                Section::Policy { policy, excess_bytes } => {
                    (self.policy, self.excess_bytes) = (Some(policy), excess_bytes)
                }
                Section::Drops(drops) => self.drops = drops,
                Section::Parked { next, messages } => (self.next_parked, self.parked) = (next, messages),
                Section::Spools(spools) => self.spools = *spools,
                Section::Suspended(suspended) => self.inboxes.mark_suspended(&suspended),
                Section::ReadChecks => self.requires_read_checks = true,
                Section::QueueQos0(detached_at) => self.detached_at = Some(detached_at),
                Section::UserLimits(limits) => self.user_limits = Some(limits),
                Section::Resyncs(resyncs) => self.spools.resyncs = resyncs,
                Section::Sources(sources) => self.spools.sources = sources,
                Section::Coverage(coverage) => self.spools.coverage = coverage,
                Section::Pinned(pinned) => self.spools.pinned = pinned,
                Section::RuleHistory(history) => self.spools.rule_history = history,
                Section::Placements(placements) => self.spools.placements = placements,
                Section::Announcements(announcements) => self.announcements = Some(announcements),
                Section::InitialLoads(loads) => self.spools.initial_loads = loads,
                Section::Republished(applied) => self.republished = applied,
                Section::ConfiguredLimits(limits) => self.configured_limits = Some(limits),
                Section::Storage { storage, user_policies, filling, missed_events } => {
                    self.storage = Some(storage);
                    self.user_policies = user_policies;
                    self.filling = filling;
                    self.missed_events = missed_events;
                }
                Section::Kept(kept) => self.kept = kept,
                Section::Missed(missed) => self.missed = missed,
                Section::WillBounds(bounds) => self.spools.resyncs.will_bounds = bounds,
            }
        }

        self
    }

    pub(crate) fn limits_without_overrides(&self) -> InboxLimits {
        self.configured_limits.unwrap_or(self.limits)
    }

    pub(crate) fn has_format_8(&self) -> bool {
        self.user_limits.is_some()
    }

    pub(crate) fn has_format_10(&self) -> bool {
        self.configured_limits.is_some()
    }

    pub(crate) fn has_format_11(&self) -> bool {
        self.storage.is_some()
    }

    /// Returns the number and the bytes of all messages that would be deleted with the session.
    pub(crate) fn total_usage(&self, inbox: &Inbox) -> (u64, u64) {
        let kept = self.kept.get(&inbox.client_id).into_iter().flat_map(KeptMessages::values);
        kept.fold(inbox.usage(), |(messages, bytes), backlog| (messages + backlog.len(), bytes + backlog.bytes()))
    }

    /// Returns when the oldest message expires that a suspended subscription of a filling inbox keeps.
    pub(crate) fn next_kept_expiry(&self) -> Option<ClusterTime> {
        let kept = self.filling.inboxes().filter_map(|slot| self.kept.get(&self.inboxes.get(slot)?.client_id));
        let oldest = kept.flat_map(KeptMessages::values).filter_map(|backlog| backlog.iter_from(0).next());

        oldest.filter_map(|(delivery, ())| delivery.expires_at).min().map(|at| ClusterTime(at.get()))
    }

    pub(crate) fn set_user_limits(&mut self, revision: u64, limits: &Arc<UserLimits>) {
        if self.user_limits.as_ref().is_none_or(|(known, _)| *known < revision) {
            self.user_limits = Some((revision, limits.clone()));
        }
    }

    /// Returns the member's inbox if its session is unexpired and its subscription is active at QoS 1 or 2.
    pub(crate) fn eligible_inbox(&self, slot: Slot, options: &Options) -> Option<&Inbox> {
        let inbox = self.inboxes.get(slot)?;
        (options.qos != QoS::AtMostOnce && !options.is_suspended && !inbox.has_expired(self.time)).then_some(inbox)
    }

    /// Called when the queue has become empty, so that the next dropped message is reported to operators again.
    pub(crate) fn end_overflow(&mut self, slot: Slot) {
        if let Some(drops) = self.drops.get_mut(&slot).filter(|drops| drops.report == DropReport::Done) {
            drops.report = DropReport::Armed;
        }
    }

    pub(crate) fn confirm_routes(&mut self, through: LogIndex) {
        if let Some(announcements) = &mut self.announcements {
            announcements.confirm(through);
        }
    }

    pub(crate) fn record_detach(&mut self, slot: Slot) {
        if let Some(detached_at) = &mut self.detached_at {
            detached_at.insert(slot, self.index);
        }
    }

    pub(crate) fn forget_detach(&mut self, slot: Slot) {
        if let Some(detached_at) = &mut self.detached_at {
            detached_at.remove(&slot);
        }
    }

    /// Returns true if the inbox queues a QoS 0 message whose proposer knew the routes up to `routes_index`. A proposer
    /// that did not know of the detach may also have delivered the message directly.
    pub(crate) fn accepts_qos_0(&self, slot: Slot, routes_index: LogIndex) -> bool {
        self.detached_at.as_ref().is_some_and(|detached_at| {
            self.inboxes.get(slot).is_some_and(|inbox| inbox.connection.is_none())
                && detached_at.get(&slot).is_none_or(|index| *index <= routes_index)
        })
    }

    /// Returns true if the deduplication id belongs to a will whose second copy must be recognized.
    pub(crate) fn is_tracked_will(&self, id: u64) -> bool {
        is_will_id(id) && self.has_format_8()
    }
}
