//! The state of one inbox group. All changes go through [`InboxState::apply`].
//!
//! The individual steps are implemented in `transitions/`, and reads in `reading.rs`, `routes.rs` and `answers.rs`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rollcall_types::{ClientId, ClusterTime, LogIndex, NodeId};
use serde::{Deserialize, Serialize, Serializer};

use crate::command::{Attachment, Batch, Command, Housekeeping, InboxLimits, Operation, Step};
use crate::outcome::{Outcome, StepOutcome};
use crate::parts::clients::Clients;
use crate::parts::drops::DropReport;
use crate::parts::filter_index::{FilterIndex, Options};
use crate::parts::inbox::{Inbox, Slot};
use crate::parts::needed::Needed;
use crate::parts::sorted::Sorted;
use crate::parts::window::Window;
use crate::query::{Place, Route};
use crate::snapshot::Snapshot;

/// The inboxes of one group.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(from = "Snapshot")]
pub struct InboxState {
    pub(crate) stored: Snapshot,
    pub(crate) clients: Clients,
    pub(crate) attachments: BTreeMap<Attachment, Slot>,
    pub(crate) filters: FilterIndex,
    pub(crate) needed: Needed,
    /// The inboxes of offline clients, sorted by the next expiry of the session or one of its messages.
    pub(crate) due: Sorted<(ClusterTime, Slot)>,
    /// For each shared subscription, the offline members that hold messages which could move to another member.
    pub(crate) stranded: BTreeMap<Arc<str>, BTreeSet<Slot>>,
    /// Inboxes whose overflow is not reported yet.
    pub(crate) drops_to_report: BTreeSet<Slot>,
    /// Total number of superseded retained topics over all subscriptions.
    pub(crate) crossed_out: usize,
    /// The log index of the snapshot that this state was loaded from. Only changes after it are known.
    pub(crate) loaded_at: LogIndex,
    pub(crate) woken: BTreeMap<NodeId, Window<Attachment>>,
    pub(crate) route_window: Window<Route>,
    pub(crate) route_window_bytes: usize,
    /// A scratch buffer for topic matches, reused to avoid allocations. Empty between messages.
    pub(crate) matches: Vec<(Slot, Options)>,
}

impl InboxState {
    /// Creates an empty group. All replicas must start with the same limits.
    #[must_use]
    pub fn new(limits: InboxLimits) -> Self {
        Snapshot { limits, ..Snapshot::default() }.into()
    }

    /// Rebuilds the state from a snapshot. A secret hash seed prevents clients from choosing filters that slow down
    /// lookups. No outcome depends on the seed.
    #[must_use]
    pub fn from_snapshot(stored: Snapshot, seed: u64) -> Self {
        let filters = FilterIndex::with_seed(seed);
        let mut state = InboxState { loaded_at: stored.index, stored, filters, ..InboxState::default() };
        state.route_window = Window::beginning_after(state.stored.routes_changed_at);
        state.stored.inboxes.all().for_each(|slot| state.index_inbox(slot));
        let relayed = state.stored.relays.values().flat_map(|relay| relay.iter_from(0)).map(|(one, _)| one);
        let orphans = state.stored.parked.values().chain([&state.stored.orphans]).flat_map(|all| all.iter_from(0));
        relayed.chain(orphans.map(|(one, ())| one)).for_each(|delivery| state.needed.hold(delivery));
        let due = state.stored.drops.iter().filter(|(_, drops)| drops.report == DropReport::Due);
        state.drops_to_report = due.map(|(slot, _)| *slot).collect();
        state
    }

    fn index_inbox(&mut self, slot: Slot) {
        self.clients.insert(slot, &self.stored.inboxes);
        let Some(inbox) = self.stored.inboxes.get_mut(slot) else { return };
        inbox.deliveries().for_each(|delivery| self.needed.hold(&delivery));
        let away_from = inbox.away_from();
        for subscribed in &mut inbox.subscriptions {
            self.filters.intern(&mut subscribed.filter);
            self.filters.replace(slot, None, Some((subscribed, away_from)));
            self.crossed_out += subscribed.crossed_out();
        }
        self.filters.changes.clear();
        if let Some(connection) = &inbox.connection {
            self.attachments.insert(connection.attachment, slot);
            inbox.queue.open();
        }
        // After the oldest message is dropped, the stored expiry time can be earlier than necessary. Keep it, so that
        // all replicas agree.
        let stored_due_at = inbox.due_at;
        self.watch_no_later_than(slot, Some(stored_due_at));
    }

    /// Returns the persistent state. It shares the inboxes with this state, so it is much cheaper than a full clone.
    #[must_use]
    pub fn snapshot(&self) -> Snapshot {
        self.stored.clone()
    }

    /// Applies a log entry and returns one outcome per step. `index` must be greater than all earlier indexes. The
    /// group's time never decreases.
    pub fn apply(&mut self, index: LogIndex, command: &Command) -> Vec<StepOutcome> {
        self.stored.index = index;
        self.stored.time = self.stored.time.max(command.now);
        self.stored.epochs.age(self.stored.time);
        self.stored.imported.age(self.stored.time);
        let mut place = Place { index, ordinal: 0 };
        let mut outcomes = Vec::with_capacity(command.steps.len());
        for step in &command.steps {
            outcomes.push(match step {
                Step::Batch(batch) => self.apply_batch(batch, place),
                Step::Housekeeping(step) => {
                    StepOutcome::Housekeeping(self.housekeep(step, place).unwrap_or(Outcome::Stale))
                }
            });
            step.for_each_message(|_| place.ordinal += 1);
        }
        self.note_route_changes();
        self.shrink_excess();
        outcomes
    }

    fn apply_batch(&mut self, batch: &Batch, mut place: Place) -> StepOutcome {
        if self.fenced_up_to(batch.owner.node) >= Some(batch.owner.incarnation) {
            return StepOutcome::Refused;
        }
        match self.stored.last_batches.get(&batch.owner) {
            Some((last, outcomes)) if *last == batch.number => return StepOutcome::Batch(outcomes.clone()),
            last if last.map_or(0, |(last, _)| last.0) + 1 != batch.number.0 => return StepOutcome::Refused,
            _ => {}
        }
        let mut outcomes = Vec::with_capacity(batch.operations.len());
        for operation in &batch.operations {
            outcomes.push(self.operate(batch, operation, place).unwrap_or(Outcome::Stale));
            operation.for_each_message(|_| place.ordinal += 1);
        }
        self.stored.last_batches.insert(batch.owner, (batch.number, outcomes.clone()));
        StepOutcome::Batch(outcomes)
    }

    fn operate(&mut self, batch: &Batch, operation: &Operation, place: Place) -> Option<Outcome> {
        let slot = |attachment| self.attachments.get(attachment).copied();
        match operation {
            Operation::Attach(attach) => self.attach(batch.owner, attach),
            Operation::Detach { progress, sent, expiry_s } => self.detach(progress, *sent, *expiry_s),
            Operation::Subscribe(attachment, subscriptions) => self.subscribe(slot(attachment)?, subscriptions),
            Operation::Unsubscribe(attachment, filters) => self.unsubscribe(slot(attachment)?, filters),
            Operation::Progress(lines) => Some(self.report(lines)),
            Operation::Publish(publish) => self.publish(publish, place),
            Operation::Accept { attachment, packet_id, publish, others } => {
                self.accept(slot(attachment)?, *packet_id, publish.as_ref(), others, place)
            }
            Operation::Send(client_id, epoch, direct) => self.send(client_id, *epoch, direct, place),
            Operation::CopyRetained { attachment, filter, partition, messages, is_last } => {
                self.copy_retained(slot(attachment)?, filter, *partition, messages, *is_last, place)
            }
            Operation::Import(attachment, import) => self.import(slot(attachment)?, import, place),
        }
    }

    fn housekeep(&mut self, step: &Housekeeping, place: Place) -> Option<Outcome> {
        match step {
            Housekeeping::Fence { node, up_to } => return Some(self.fence(*node, *up_to)),
            Housekeeping::Expire(most) => return Some(self.expire(*most)),
            Housekeeping::Take(take) => return Some(self.take(take, place)),
            Housekeeping::Delete(client_id, epoch) => return self.delete(client_id, *epoch),
            Housekeeping::Revoke(client_id, epoch, filter) => return self.revoke(client_id, *epoch, filter),
            Housekeeping::Restore(part) => return self.restore(part, place),
            Housekeeping::Limit(limits) => self.set_limits(*limits),
            Housekeeping::Policy(policy) => self.set_policy(*policy),
            Housekeeping::Transfer(transfer) => self.transfer(transfer),
            Housekeeping::Unpark(filter, below) => self.unpark(filter, *below),
            Housekeeping::DropsReported(client_ids) => self.drops_reported(client_ids),
            Housekeeping::Relayed(group, below) => self.relayed(*group, *below),
            Housekeeping::Reassign(filter) => self.reassign(filter),
            Housekeeping::Adopted(below) => self.stored.orphans.remove_below(*below, |one| self.needed.release(one)),
        }
        Some(Outcome::Done)
    }

    pub(crate) fn inbox_of(&self, client_id: &ClientId) -> Option<(Slot, &Inbox)> {
        let slot = self.clients.get(client_id, &self.stored.inboxes)?;
        Some((slot, self.stored.inboxes.get(slot)?))
    }
}

impl From<Snapshot> for InboxState {
    fn from(stored: Snapshot) -> Self {
        InboxState::from_snapshot(stored, 0)
    }
}

impl Serialize for InboxState {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.stored.serialize(serializer)
    }
}
