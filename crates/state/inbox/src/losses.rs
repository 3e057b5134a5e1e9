//! The messages that a log entry has discarded. Every replica collects them, and only the leader that responds to the
//! entry reports them, so neither followers nor a replay count a loss again. They are not part of a snapshot.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rollcall_types::{ClientId, Incarnation, NodeId, Owner};

use crate::loss_reason::LossReason;

/// What a loss is attributed to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LossSubject {
    /// The subscriber, or the publisher of a message that was never routed.
    Client(ClientId),
    SharedSubscription(Arc<str>),
    Sink(Arc<str>),
    Source(Arc<str>),
    Unknown,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Loss {
    pub reason: LossReason,
    pub subject: LossSubject,
    /// False for QoS 0 and for clean sessions. Such a message counts as dropped, but not as lost.
    pub is_guaranteed: bool,
}

impl Loss {
    #[must_use]
    pub fn new(reason: LossReason, subject: LossSubject) -> Self {
        Loss { reason, subject, is_guaranteed: true }
    }

    #[must_use]
    pub fn of_client(reason: LossReason, client_id: &ClientId) -> Self {
        Loss::new(reason, LossSubject::Client(client_id.clone()))
    }

    #[must_use]
    pub fn of_share(reason: LossReason, filter: &Arc<str>) -> Self {
        Loss::new(reason, LossSubject::SharedSubscription(filter.clone()))
    }

    #[must_use]
    pub fn guaranteed_if(self, is_guaranteed: bool) -> Self {
        Loss { is_guaranteed, ..self }
    }
}

/// Has one entry for each subject and reason, however many messages are lost.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct LossCounts(BTreeMap<Loss, u64>);

impl LossCounts {
    pub(crate) fn add(&mut self, loss: Loss, count: u64) {
        if count > 0 {
            *self.0.entry(loss).or_default() += count;
        }
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct UnreportedLosses {
    of_step: LossCounts,
    of_maintenance: Vec<(Loss, u64)>,
    /// The losses of each node's last batch. If the leader changes before it responds, the node repeats the batch, and
    /// the new leader reports them.
    of_batches: BTreeMap<Owner, Vec<(Loss, u64)>>,
    /// The nodes whose batches in the last entry have losses.
    senders: BTreeSet<Owner>,
}

impl UnreportedLosses {
    pub(crate) fn begin_entry(&mut self) {
        self.of_maintenance = Vec::new();
        self.senders.clear();
    }

    pub(crate) fn add(&mut self, loss: Loss, count: u64) {
        self.of_step.add(loss, count);
    }

    /// `sender` is `None` for a maintenance command.
    pub(crate) fn end_step(&mut self, sender: Option<Owner>, of_spools: &mut LossCounts) {
        let losses = std::mem::take(&mut self.of_step.0).into_iter().chain(std::mem::take(&mut of_spools.0));
        let Some(sender) = sender else { return self.of_maintenance.extend(losses) };
        if !self.senders.contains(&sender) {
            self.of_batches.remove(&sender);
        }

        for loss in losses {
            self.of_batches.entry(sender).or_default().push(loss);
        }

        self.include_last_batch(sender);
    }

    pub(crate) fn include_last_batch(&mut self, sender: Owner) {
        if self.of_batches.get(&sender).is_some_and(|losses| !losses.is_empty()) {
            self.senders.insert(sender);
        }
    }

    /// A sender's losses are kept in case it retries its batch. The batches of a fenced incarnation are rejected, so
    /// its losses are dropped, unless they belong to the current entry and are about to be reported.
    pub(crate) fn fence(&mut self, node: NodeId, up_to: Incarnation) {
        self.of_batches
            .retain(|owner, _| owner.node != node || owner.incarnation > up_to || self.senders.contains(owner));
    }

    pub(crate) fn take(&mut self) -> Vec<(Loss, u64)> {
        let mut losses = std::mem::take(&mut self.of_maintenance);
        losses.extend(self.senders.iter().filter_map(|sender| self.of_batches.remove(sender)).flatten());
        losses
    }
}
