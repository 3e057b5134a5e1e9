//! Decides which replica of a partition dispatches a due will to the shared subscriptions.
//!
//! Each replica keeps the will until one has dispatched it. To take it, a replica marks it as requested and then queries
//! all other live replicas, so at least one of two competitors sees the other. The lower node id wins. A leader needs
//! only one such round per term, which stops earlier leaders and shows how far they got.

use crate::peers::wire::{StandbyReply, StandbyRequest};
use rollcall_types::{FeedPosition, NodeId};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tokio::time::Instant;

/// How long a follower leaves a will to the leader.
const FOLLOWER_DELAY: Duration = Duration::from_millis(200);
/// Less than `RECENT_WILL_MS`, after which a reconnect no longer waits for the replicas.
const RETENTION: Duration = Duration::from_secs(45);
const WILLS_MAX: usize = 65_536;
const BYTES_MAX: usize = 16 * 1024 * 1024;
const BATCH_MAX: usize = 4096;

struct Waiting<W> {
    will: W,
    bytes: usize,
    read_at: Instant,
}

/// One replica's view of one partition's wills.
pub(super) struct StandbyQueue<W> {
    me: NodeId,
    waiting: BTreeMap<FeedPosition, Waiting<W>>,
    bytes: usize,
    requested: BTreeSet<FeedPosition>,
    dispatching: BTreeSet<FeedPosition>,
    unreported: Vec<FeedPosition>,
    done: BTreeSet<FeedPosition>,
    /// The last position that was evicted from `done`.
    evicted_through: Option<FeedPosition>,
    /// Some replica may have requested or taken the wills up to this position.
    contested_through: FeedPosition,
    highest_term: u64,
    /// The term in which this replica has completed a round as the leader.
    confirmed_term: Option<u64>,
}

impl<W> StandbyQueue<W> {
    pub(super) fn new(me: NodeId) -> Self {
        StandbyQueue {
            me,
            waiting: BTreeMap::new(),
            bytes: 0,
            requested: BTreeSet::new(),
            dispatching: BTreeSet::new(),
            unreported: Vec::new(),
            done: BTreeSet::new(),
            evicted_through: None,
            contested_through: FeedPosition::default(),
            highest_term: 0,
            confirmed_term: None,
        }
    }

    /// Returns the will if this replica must dispatch it now. `term` is set on the leader.
    pub(super) fn push(&mut self, position: FeedPosition, will: W, bytes: usize, term: Option<u64>) -> Option<W> {
        if self.is_done(position) || self.waiting.contains_key(&position) {
            return None;
        }

        let is_exclusive =
            term == self.confirmed_term && term == Some(self.highest_term) && position > self.contested_through;
        let is_full = self.waiting.len() >= WILLS_MAX || self.bytes >= BYTES_MAX;

        // A leader with a full queue risks a duplicate rather than a loss.
        if is_exclusive || (is_full && term.is_some()) {
            self.contested_through = self.contested_through.max(position);
            self.dispatching.insert(position);
            return Some(will);
        }

        if !is_full {
            self.bytes += bytes;
            self.waiting.insert(position, Waiting { will, bytes, read_at: Instant::now() });
        }

        None
    }

    /// Ends a dispatch. After a failure, another replica takes the will.
    pub(super) fn finish(&mut self, position: FeedPosition, has_succeeded: bool) {
        self.dispatching.remove(&position);
        if has_succeeded {
            self.record_done(position);
            if self.unreported.len() < WILLS_MAX {
                self.unreported.push(position);
            }
        }
    }

    /// Leaves the waiting wills to the other replicas.
    pub(super) fn abandon(&mut self) {
        self.waiting.clear();
        self.requested.clear();
        self.bytes = 0;
        self.confirmed_term = None;
    }

    pub(super) fn is_idle(&self) -> bool {
        self.waiting.is_empty() && self.dispatching.is_empty() && self.unreported.is_empty()
    }

    /// Drops the wills that are too old to be ordered, and returns their number.
    pub(super) fn expire(&mut self, now: Instant) -> usize {
        let before = self.waiting.len();
        while let Some((&position, oldest)) = self.waiting.first_key_value()
            && oldest.read_at + RETENTION <= now
        {
            self.remove(position);
        }
        before - self.waiting.len()
    }

    /// Returns the request for all other live replicas, if one is needed.
    pub(super) fn begin_round(&mut self, term: Option<u64>, now: Instant) -> Option<StandbyRequest> {
        let oldest = self.waiting.iter().take(BATCH_MAX);
        let due = oldest.take_while(|(_, one)| term.is_some() || one.read_at + FOLLOWER_DELAY <= now);
        self.requested = due.map(|(position, _)| *position).collect();

        let wanted = self.requested.clone();
        let done = std::mem::take(&mut self.unreported);
        let request = StandbyRequest { from: self.me, term, wanted, done };
        self.observe(&request);
        (!request.wanted.is_empty() || !request.done.is_empty()).then_some(request)
    }

    pub(super) fn handle(&mut self, request: &StandbyRequest) -> StandbyReply {
        self.observe(request);
        for position in &request.done {
            self.record_done(*position);
        }

        let mut reply = StandbyReply { done: Vec::new(), busy: Vec::new(), contested_through: self.contested_through };
        for position in &request.wanted {
            if self.dispatching.contains(position) || (self.me < request.from && self.requested.contains(position)) {
                reply.busy.push(*position);
            } else if self.is_done(*position) {
                reply.done.push(*position);
            } else {
                self.requested.remove(position);
            }
        }

        reply
    }

    /// Returns the wills that this replica must dispatch. A reply is `None` if a live replica did not respond.
    pub(super) fn end_round(&mut self, term: Option<u64>, replies: &[Option<StandbyReply>]) -> Vec<W> {
        let mut granted = std::mem::take(&mut self.requested);
        for reply in replies.iter().flatten() {
            self.contested_through = self.contested_through.max(reply.contested_through);
            for position in &reply.done {
                self.record_done(*position);
            }

            for position in &reply.busy {
                granted.remove(position);
            }
        }

        if replies.contains(&None) {
            return Vec::new();
        }

        self.confirmed_term = term;
        granted.retain(|position| self.waiting.contains_key(position));
        self.dispatching.extend(granted.iter().copied());
        granted.into_iter().filter_map(|position| self.remove(position)).collect()
    }

    fn observe(&mut self, request: &StandbyRequest) {
        self.highest_term = self.highest_term.max(request.term.unwrap_or_default());
        self.contested_through = self.contested_through.max(request.wanted.last().copied().unwrap_or_default());
    }

    fn is_done(&self, position: FeedPosition) -> bool {
        self.done.contains(&position)
            || (Some(position) <= self.evicted_through && !self.waiting.contains_key(&position))
    }

    fn record_done(&mut self, position: FeedPosition) {
        self.remove(position);
        self.done.insert(position);
        if self.done.len() > WILLS_MAX {
            self.evicted_through = self.evicted_through.max(self.done.pop_first());
        }
    }

    fn remove(&mut self, position: FeedPosition) -> Option<W> {
        let waiting = self.waiting.remove(&position)?;
        self.bytes -= waiting.bytes;
        Some(waiting.will)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use rollcall_types::LogIndex;

    type Queue = StandbyQueue<u64>;

    fn at(index: u64) -> FeedPosition {
        FeedPosition { index: LogIndex(index), ordinal: 0 }
    }

    fn read(queue: &mut Queue, index: u64, term: Option<u64>) -> Option<u64> {
        queue.push(at(index), index, 1, term)
    }

    fn begin(queue: &mut Queue, term: Option<u64>) -> StandbyRequest {
        queue.begin_round(term, Instant::now() + FOLLOWER_DELAY).unwrap()
    }

    fn round(queue: &mut Queue, term: Option<u64>, peer: &mut Queue) -> Vec<u64> {
        let reply = peer.handle(&begin(queue, term));
        queue.end_round(term, &[Some(reply)])
    }

    /// Returns the leader of term 1 and a follower, after one will.
    fn replicas() -> (Queue, Queue) {
        let mut leader = Queue::new(NodeId(1));
        let mut follower = Queue::new(NodeId(2));
        assert_eq!((read(&mut leader, 1, Some(1)), read(&mut follower, 1, None)), (None, None));
        assert_eq!(round(&mut leader, Some(1), &mut follower), [1]);

        leader.finish(at(1), true);
        assert!(round(&mut leader, Some(1), &mut follower).is_empty());
        assert!(leader.is_idle() && follower.is_idle());

        (leader, follower)
    }

    #[test]
    fn two_leaders_do_not_take_the_same_will() {
        let (mut old, mut new) = replicas();
        assert_eq!((read(&mut old, 2, Some(1)), read(&mut old, 3, Some(1))), (Some(2), Some(3)));
        assert_eq!(read(&mut new, 2, Some(2)), None);
        assert!(round(&mut new, Some(2), &mut old).is_empty());
        assert_eq!(read(&mut new, 3, Some(2)), None);
        assert_eq!((read(&mut old, 4, Some(1)), read(&mut new, 4, Some(2))), (None, Some(4)));
    }

    #[test]
    fn a_lagging_leader_leaves_a_will_that_a_follower_has_taken() {
        let (mut leader, mut follower) = replicas();
        read(&mut follower, 2, None);
        assert_eq!(round(&mut follower, None, &mut leader), [2]);
        assert_eq!(read(&mut leader, 2, Some(1)), None);
        assert!(round(&mut leader, Some(1), &mut follower).is_empty());
        follower.finish(at(2), false);
        assert_eq!(round(&mut leader, Some(1), &mut follower), [2]);
    }

    #[test]
    fn the_lower_node_id_wins_overlapping_rounds() {
        let (mut low, mut high) = replicas();
        read(&mut low, 2, None);
        read(&mut high, 2, None);
        let late = low.handle(&begin(&mut high, None));
        assert_eq!(round(&mut low, None, &mut high), [2]);
        assert!(high.end_round(None, &[Some(late)]).is_empty());
    }

    #[test]
    fn a_silent_replica_blocks_a_will_while_it_is_live() {
        let (_, mut follower) = replicas();
        read(&mut follower, 2, None);
        begin(&mut follower, None);
        assert!(follower.end_round(None, &[None]).is_empty());
        begin(&mut follower, None);
        assert_eq!(follower.end_round(None, &[]), [2]);
    }

    #[test]
    fn the_queue_is_bounded_in_size_and_age() {
        let (_, mut queue) = replicas();
        queue.push(at(2), 2, BYTES_MAX, None);
        assert_eq!((read(&mut queue, 3, None), read(&mut queue, 4, Some(2))), (None, Some(4)));
        assert_eq!(queue.expire(Instant::now() + RETENTION), 1);
        assert_eq!(queue.bytes, 0);
    }
}
