//! The state of one inbox group. All changes go through [`InboxState::apply`].
//!
//! [`Snapshot`] is the stored part. [`Queues`] changes its messages, [`Routing`] changes its subscriptions, and
//! [`Budget`] decides what fits. The commands that need several of them are in `transitions/`, and reads are in
//! `reading.rs`.

use rollcall_types::{ClientId, LogIndex, QueuePolicy};
use serde::{Deserialize, Serialize, Serializer};

use crate::command::{Batch, Command, InboxLimits, InboxMaintenance, Operation, Step};
use crate::limits::Budget;
use crate::losses::Loss;
use crate::outcome::{Outcome, StepOutcome};
use crate::parts::clients::ClientIndex;
use crate::parts::drops::DropReport;
use crate::parts::filter_index::FilterIndex;
use crate::parts::inbox::{Inbox, Slot};
use crate::parts::options::Options;
use crate::parts::subscribed::Suspension;
use crate::parts::window::ChangeWindow;
use crate::query::LogPosition;
use crate::queues::Queues;
use crate::routing::Routing;
use crate::snapshot::Snapshot;
use crate::spool::SpoolAppend;
use crate::subscriptions::Subscriptions;

/// The inboxes of one group.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(from = "Snapshot")]
pub struct InboxState {
    pub(crate) stored: Snapshot,
    pub(crate) clients: ClientIndex,
    pub(crate) queues: Queues,
    pub(crate) routing: Routing,
    /// The log index of the snapshot that this state was loaded from. Only changes after it are known.
    pub(crate) loaded_at: LogIndex,
    /// A scratch buffer for topic matches, reused to avoid allocations. Empty between messages.
    pub(crate) matches: Vec<(Slot, Options)>,
    pub(crate) spool_appends: Vec<SpoolAppend>,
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
        let filters = FilterIndex { routes_qos_0: stored.detached_at.is_some(), ..FilterIndex::with_seed(seed) };
        let route_window = ChangeWindow::beginning_after(stored.routes_changed_at);
        let routing = Routing { filters, route_window, ..Routing::default() };
        let mut state = InboxState { loaded_at: stored.index, stored, routing, ..InboxState::default() };
        state.stored.inboxes.all().for_each(|slot| state.index_inbox(slot));
        state.routing.index_patterns(&state.stored, false);

        let relayed = state.stored.relays.values().flat_map(|relay| relay.iter_from(0)).map(|(one, _)| one);
        let kept = state.stored.kept.values().flat_map(|by_filter| by_filter.values());
        let backlogs = state.stored.parked.values().chain([&state.stored.orphans]).chain(kept);
        let orphans = backlogs.flat_map(|all| all.iter_from(0));
        relayed.chain(orphans.map(|(one, ())| one)).for_each(|delivery| state.queues.needed.add_reference(delivery));

        let due = state.stored.drops.iter().filter(|(_, drops)| drops.report == DropReport::Due);
        state.queues.drops_to_report = due.map(|(slot, _)| *slot).collect();
        state
    }

    fn index_inbox(&mut self, slot: Slot) {
        self.clients.insert(slot, &self.stored.inboxes);
        let Some(inbox) = self.stored.inboxes.get_mut(slot) else { return };
        inbox.deliveries().for_each(|delivery| self.queues.needed.add_reference(&delivery));

        let away_from = inbox.last_node_if_offline();
        let kept = self.stored.kept.get(&inbox.client_id);
        for subscribed in &mut inbox.subscriptions {
            if kept.is_some_and(|kept| kept.contains_key(subscribed.filter())) {
                subscribed.suspension = Suspension::Keeping;
            }

            self.routing.filters.intern(&mut subscribed.joined);
            self.routing.filters.replace(slot, &inbox.client_id, None, Some((subscribed, away_from)));
            self.routing.superseded_count += subscribed.superseded_count();
        }

        self.routing.filters.changes.clear();
        if let Some(connection) = &inbox.connection {
            self.queues.attachments.insert(connection.attachment, slot);
            inbox.queue.unpack();
        }

        // The stored time of the inbox's next expiry can be too early if its oldest message was dropped. Do not
        // recompute the time, so that all replicas agree on it.
        let stored_due_at = inbox.next_expiry_at;
        self.queues.index_offline(&mut self.stored.inboxes, slot, Some(stored_due_at));
    }

    /// Returns the persistent state. It shares the inboxes with this state, so it is much cheaper than a full clone.
    #[must_use]
    pub fn snapshot(&self) -> Snapshot {
        self.stored.clone()
    }

    /// Applies a log entry and returns one outcome for each command in it. `index` must be greater than all earlier
    /// indexes. The group's time never decreases.
    pub fn apply(&mut self, index: LogIndex, command: &Command) -> Vec<StepOutcome> {
        self.spool_appends.clear();
        self.queues.losses.begin_entry();
        self.stored.index = index;
        self.stored.time = self.stored.time.max(command.now);
        self.stored.epochs.rotate_if_due(self.stored.time);
        self.stored.queued_ids.rotate_if_due(self.stored.time);

        let mut place = LogPosition { index, ordinal: 0 };
        let mut outcomes = Vec::with_capacity(command.steps.len());
        for step in &command.steps {
            outcomes.push(match step {
                Step::Batch(batch) => self.apply_batch(batch, place),
                Step::Maintenance(step) => {
                    let outcome = self.apply_maintenance(step, place).unwrap_or(Outcome::Stale);
                    self.queues.losses.end_step(None, &mut self.stored.spools.losses);
                    StepOutcome::Maintenance(outcome)
                }
            });

            step.for_each_message(|_| place.ordinal += 1);
        }

        self.update_filling();
        self.routing.record_route_changes(&mut self.stored);
        self.shrink_excess();
        outcomes
    }

    /// Returns what the commands of the last entry have discarded. Only the replica that responds to them calls this.
    pub fn take_losses(&mut self) -> Vec<(Loss, u64)> {
        self.queues.losses.take()
    }

    fn apply_batch(&mut self, batch: &Batch, mut place: LogPosition) -> StepOutcome {
        if self.fenced_up_to(batch.owner.node) >= Some(batch.owner.incarnation) {
            return StepOutcome::Refused;
        }

        match self.stored.last_batches.get(&batch.owner) {
            Some((last, outcomes)) if *last == batch.number => {
                self.queues.losses.include_last_batch(batch.owner);
                return StepOutcome::Batch(outcomes.clone());
            }
            last if last.map_or(0, |(last, _)| last.0) + 1 != batch.number.0 => return StepOutcome::Refused,
            _ => {}
        }

        let mut outcomes = Vec::with_capacity(batch.operations.len());
        for operation in &batch.operations {
            outcomes.push(self.apply_operation(batch, operation, place).unwrap_or(Outcome::Stale));
            operation.for_each_message(|_| place.ordinal += 1);
        }

        self.queues.losses.end_step(Some(batch.owner), &mut self.stored.spools.losses);
        self.stored.last_batches.insert(batch.owner, (batch.number, outcomes.clone()));
        StepOutcome::Batch(outcomes)
    }

    fn apply_operation(&mut self, batch: &Batch, operation: &Operation, place: LogPosition) -> Option<Outcome> {
        let slot = |attachment| self.queues.attachments.get(attachment).copied();
        match operation {
            Operation::Attach(attach) => self.attach(batch.owner, attach),
            Operation::Detach { progress, sent_below, expiry_s } => self.detach(progress, *sent_below, *expiry_s),
            Operation::Subscribe(attachment, subscriptions) => {
                let slot = slot(attachment)?;
                self.subscriptions().subscribe(slot, subscriptions)
            }
            Operation::Unsubscribe(attachment, filters) => {
                let slot = slot(attachment)?;
                self.subscriptions().unsubscribe(slot, filters)
            }
            Operation::ChangeSuspensions(attachment, change) => {
                let slot = slot(attachment)?;
                self.subscriptions().change_suspensions(slot, change)
            }
            Operation::Progress(lines) => Some(self.queues.apply_progress_reports(&mut self.stored, lines)),
            Operation::Publish(publish) => self.publish(publish, place),
            Operation::Accept { attachment, packet_id, publish, other_groups } => {
                self.accept(slot(attachment)?, *packet_id, publish.as_ref(), other_groups, place)
            }
            Operation::Send(client_id, epoch, direct) => self.send(client_id, *epoch, direct, place),
            Operation::CopyRetained { attachment, filter, partition, messages, is_last } => {
                self.copy_retained(slot(attachment)?, filter, *partition, messages, *is_last, place)
            }
            Operation::Import(attachment, import) => self.import(slot(attachment)?, import, place),
            Operation::Export(exports) => self.export(exports, place),
            Operation::Receipt(change) => self.change_receipts(change),
            Operation::Republish(republish) => Some(self.republish(republish, place)),
            Operation::RequireReadChecks => {
                self.stored.requires_read_checks = true;
                Some(Outcome::Done)
            }
        }
    }

    fn apply_maintenance(&mut self, step: &InboxMaintenance, place: LogPosition) -> Option<Outcome> {
        match step {
            InboxMaintenance::Fence { node, up_to } => return Some(self.fence(*node, *up_to)),
            InboxMaintenance::Expire(max) => return Some(self.expire(*max)),
            InboxMaintenance::Ingest(take) => return Some(self.ingest(take, place)),
            InboxMaintenance::FeedGap(range, kinds) => self.record_feed_gap(*range, kinds),
            InboxMaintenance::Repeat(page) => self.repeat(page, place),
            InboxMaintenance::Delete(client_id, epoch) => return self.delete(client_id, *epoch),
            InboxMaintenance::Revoke(client_id, epoch, filter) => return self.revoke(client_id, *epoch, filter),
            InboxMaintenance::Subscribe(request) => return self.subscribe_offline(request),
            InboxMaintenance::ChangeSuspensions(client_id, epoch, change) => {
                let (slot, _) = self.offline_inbox(client_id, *epoch)?;
                return self.subscriptions().change_suspensions(slot, change);
            }
            InboxMaintenance::SetIdentity(client_id, epoch, identity) => {
                return self.set_identity(client_id, *epoch, identity);
            }
            InboxMaintenance::Restore(part) => return self.restore(part, place),
            InboxMaintenance::Spool(change) => self.stored.spools.apply(change, &mut self.spool_appends)?,
            InboxMaintenance::ExtendSessions(extension) => self.extend_sessions(*extension),
            InboxMaintenance::SetLimits(limits) => self.set_limits(*limits),
            InboxMaintenance::SetConfiguredLimits(limits) => self.stored.configured_limits = Some(*limits),
            InboxMaintenance::SetStorage(storage) => self.stored.storage = Some(*storage),
            InboxMaintenance::SetUserPolicies(policies) => self.stored.user_policies = policies.clone(),
            InboxMaintenance::SetUserLimits { revision, limits } => self.stored.set_user_limits(*revision, limits),
            InboxMaintenance::SetPolicy(policy) => self.set_policy(*policy),
            InboxMaintenance::SetQueueQos0(is_on) => self.routing.set_queue_qos_0(&mut self.stored, *is_on),
            InboxMaintenance::SetPatternRoutes(is_on) => self.routing.set_pattern_routes(&mut self.stored, *is_on),
            InboxMaintenance::RoutesConfirmed(through) => self.stored.confirm_routes(*through),
            InboxMaintenance::Transfer(transfer) => self.queues.transfer(&mut self.stored, transfer),
            InboxMaintenance::Unpark(filter, below) => self.queues.unpark(&mut self.stored, filter, *below),
            InboxMaintenance::DropsReported(client_ids) => self.mark_drops_reported(client_ids),
            InboxMaintenance::Relayed(group, below) => self.queues.remove_relayed(&mut self.stored, *group, *below),
            InboxMaintenance::Reassign(filter) => self.queues.reassign(&mut self.stored, filter),
            InboxMaintenance::RemoveOrphans(below) => {
                self.stored.orphans.remove_below(*below, |one| self.queues.needed.remove_reference(one))
            }
        }

        Some(Outcome::Done)
    }

    pub(crate) fn inbox_of(&self, client_id: &ClientId) -> Option<(Slot, &Inbox)> {
        let slot = self.clients.get(client_id, &self.stored.inboxes)?;
        Some((slot, self.stored.inboxes.get(slot)?))
    }

    fn set_limits(&mut self, limits: InboxLimits) {
        let is_lowered = limits.group_bytes < self.stored.limits.group_bytes;
        self.stored.limits = limits;
        if is_lowered && self.stored.policy.is_some() {
            self.stored.excess_bytes = self.budget().bytes_beyond_pool();
        }
    }

    /// Withdraws the inboxes that have room again, and announces the filters of those that are filling.
    fn update_filling(&mut self) {
        let relieved: Vec<Slot> =
            self.stored.filling.inboxes().filter(|slot| self.budget().is_relieved(*slot)).collect();
        relieved.into_iter().for_each(|slot| self.stored.filling.remove(slot));

        self.stored.filling.announce(&self.stored.inboxes, &mut self.routing.filters.changes);
    }

    pub(crate) fn subscriptions(&mut self) -> Subscriptions<'_> {
        Subscriptions { stored: &mut self.stored, routing: &mut self.routing, queues: &mut self.queues }
    }

    /// If the group is over its byte limit, raises the limit to the current usage plus the reserve.
    /// Inboxes with short queues then still get their even share of it.
    pub(crate) fn allow_excess_if_over_limit(&mut self) {
        if self.stored.policy.is_some() && self.budget().storage_usage().bytes > self.budget().storage_size().bytes {
            self.stored.excess_bytes = self.budget().bytes_beyond_pool();
        }
    }

    /// Lowers a temporarily raised byte limit of the group as its backlog drains.
    fn shrink_excess(&mut self) {
        self.stored.excess_bytes = self.stored.excess_bytes.min(self.budget().bytes_beyond_pool());
    }

    fn set_policy(&mut self, policy: QueuePolicy) {
        if self.stored.policy.replace(policy).is_none() {
            self.queues.park_orphans(&mut self.stored);
            self.allow_excess_if_over_limit();
        }
    }

    fn mark_drops_reported(&mut self, client_ids: &[ClientId]) {
        for client_id in client_ids {
            if let Some((slot, _)) = self.inbox_of(client_id)
                && self.queues.drops_to_report.remove(&slot)
                && let Some(drops) = self.stored.drops.get_mut(&slot)
            {
                drops.report = DropReport::Done;
            }
        }
    }

    #[inline]
    pub(crate) fn budget(&self) -> Budget<'_> {
        let filters = &self.routing.filters;
        let needed = &self.queues.needed;
        Budget { stored: &self.stored, clients: &self.clients, filters, needed }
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
