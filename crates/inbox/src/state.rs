//! The state of one inbox group, and its one door.
#![allow(unused_variables, clippy::todo)]
use crate::*;
use rollcall_types::*;
use std::sync::Arc;

/// The inboxes of one group.
#[derive(Clone, Debug, Default, serde::Serialize, serde::Deserialize)]
pub struct InboxState {}

impl InboxState {
    /// An empty group.
    pub fn new(limits: InboxLimits) -> Self {
        todo!()
    }

    /// Applies one entry: an outcome for each step.
    pub fn apply(&mut self, index: LogIndex, command: &Command) -> Vec<StepOutcome> {
        todo!()
    }

    /// Time of the last entry.
    pub fn time(&self) -> ClusterTime {
        todo!()
    }

    /// The limits in force.
    pub fn limits(&self) -> InboxLimits {
        todo!()
    }

    /// What it holds.
    pub fn counts(&self) -> Counts {
        todo!()
    }

    /// `None` when there is no such reader any more.
    pub fn read(&self, ask: &Ask, now: ClusterTime) -> Option<Page<Place>> {
        todo!()
    }

    /// What changed for a node's connections behind an entry.
    pub fn changed(&self, node: NodeId, after: LogIndex) -> Changed {
        todo!()
    }

    /// Answers operators.
    pub fn answer(&self, query: &Query, now: ClusterTime) -> Answer {
        todo!()
    }

    /// All routes behind this filter, in order.
    pub fn routes(&self, after: &str, most: usize) -> Vec<Route> {
        todo!()
    }

    /// Whole entries behind this one, about so many routes. `None` when they are not kept any more.
    pub fn route_changes(&self, after: LogIndex, most: usize) -> Option<RouteChanges> {
        todo!()
    }

    /// The entries from this one on that have a message which some inbox needs, ascending, each with the needed bytes.
    pub fn needed_entries(&self, from: LogIndex, most: usize) -> Vec<(LogIndex, u64)> {
        todo!()
    }

    /// The ordinals of an entry's needed messages, ascending.
    pub fn needed_of(&self, index: LogIndex) -> Vec<u32> {
        todo!()
    }

    /// The node's incarnations that are over.
    pub fn fenced_up_to(&self, node: NodeId) -> Option<Incarnation> {
        todo!()
    }

    /// When [`crate::Housekeeping::Expire`] has something to do.
    pub fn next_expiry(&self) -> Option<ClusterTime> {
        todo!()
    }

    /// Bytes that wait for each other group; only those for which something waits.
    pub fn to_relay(&self) -> Vec<(InboxGroup, u64)> {
        todo!()
    }

    /// Whether messages wait for another member.
    pub fn has_orphans(&self) -> bool {
        todo!()
    }

    /// Shared subscriptions for which [`crate::Housekeeping::Reassign`] has something to do.
    pub fn stranded(&self) -> Vec<Arc<str>> {
        todo!()
    }

    /// How far a partition's feed is taken.
    pub fn bookmark(&self, partition: PartitionId) -> Option<FeedPosition> {
        todo!()
    }

    /// The epoch under which the client's inbox was last attached.
    pub fn epoch_of(&self, client_id: &ClientId) -> Option<Epoch> {
        todo!()
    }

    /// Whether a shared subscription with a member of QoS 1 or 2 matches the topic.
    pub fn wants_shared(&self, topic: &str) -> bool {
        todo!()
    }

    /// As [`crate::Queued::pressure`], over all that subscribe to the topic.
    pub fn pressure(&self, topic: &str, now: ClusterTime) -> u32 {
        todo!()
    }

    /// Whether a subscription of QoS 1 or 2 that is not shared matches the topic.
    pub fn wants(&self, topic: &str) -> bool {
        todo!()
    }
}
