//! Tracks the subscribers that have missed wills or events, and how far their repetition has come.
//!
//! A subscriber misses them at the end of the storage, or if the feed has evicted them. Once its queue has room, the
//! group's leader sends a gap notice and repeats each client's newest one. These types are stored. Since format 11.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rollcall_types::{ClientId, FeedPosition, PartitionId};
use serde::{Deserialize, Serialize};

use crate::spool::resync::{ResyncKind, ResyncScan};

pub(crate) const GAP_TOPIC: &str = "$events/gap";

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum FeedSubscriber {
    /// Every subscriber of the group, after a gap in the feed.
    All,
    Session(ClientId),
    /// A shared subscription, by its full filter.
    Share(Arc<str>),
}

/// The positions after `after`, up to and including `through`, in one partition's feed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FeedRange {
    pub partition: PartitionId,
    pub after: FeedPosition,
    pub through: FeedPosition,
}

impl FeedRange {
    #[must_use]
    pub fn contains(&self, position: FeedPosition) -> bool {
        self.after < position && position <= self.through
    }
}

/// The next page of a repetition, for the subscribers that have missed the same and have come equally far.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RepetitionStep {
    pub kind: ResyncKind,
    pub missed: FeedRange,
    /// The page begins after this client.
    pub after: Option<ClientId>,
    pub subscribers: Vec<FeedSubscriber>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Progress {
    missed: FeedRange,
    scan: ResyncScan,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Missed {
    scans: BTreeMap<(PartitionId, ResyncKind), BTreeMap<FeedSubscriber, Progress>>,
    /// The sessions whose next page begins with a gap notice.
    pub(crate) unnotified: BTreeSet<ClientId>,
}

impl Missed {
    pub(crate) fn is_empty(&self) -> bool {
        self.scans.is_empty() && self.unnotified.is_empty()
    }

    pub(crate) fn has_partition(&self, partition: PartitionId) -> bool {
        ResyncKind::ALL.iter().any(|kind| self.scans.contains_key(&(partition, *kind)))
    }

    pub(crate) fn record(&mut self, subscriber: FeedSubscriber, kind: ResyncKind, missed: FeedRange) {
        let subscribers = self.scans.entry((missed.partition, kind)).or_default();
        let progress = subscribers.entry(subscriber).or_insert(Progress { missed, scan: ResyncScan::default() });

        progress.missed.after = progress.missed.after.min(missed.after);
        progress.missed.through = progress.missed.through.max(missed.through);
        progress.scan.request_again();
    }

    pub(crate) fn remove_session(&mut self, client_id: &ClientId) {
        let session = FeedSubscriber::Session(client_id.clone());
        self.unnotified.remove(client_id);
        self.scans.retain(|_, subscribers| {
            subscribers.remove(&session);
            !subscribers.is_empty()
        });
    }

    /// Returns the step of the first subscriber that has room, with up to `max` subscribers that share it.
    pub(crate) fn next_step(
        &self,
        partition: PartitionId,
        has_room: impl Fn(&FeedSubscriber) -> bool,
        max: usize,
    ) -> Option<RepetitionStep> {
        ResyncKind::ALL.into_iter().find_map(|kind| {
            let mut ready = self.scans.get(&(partition, kind))?.iter().filter(|(one, _)| has_room(one)).peekable();
            let (_, first) = *ready.peek()?;

            // A page for all subscribers would reach the listed ones twice.
            let max = if matches!(ready.peek(), Some((FeedSubscriber::All, _))) { 1 } else { max };
            let subscribers = ready.filter(|(_, progress)| *progress == first).take(max);
            let subscribers = subscribers.map(|(one, _)| one.clone()).collect();

            Some(RepetitionStep { kind, missed: first.missed, after: first.scan.after.clone(), subscribers })
        })
    }

    /// Returns false, and changes nothing, if the page is not the subscriber's next one.
    pub(crate) fn advance(
        &mut self,
        subscriber: &FeedSubscriber,
        step: &RepetitionStep,
        next: Option<&ClientId>,
    ) -> bool {
        let key = (step.missed.partition, step.kind);
        let Some(subscribers) = self.scans.get_mut(&key) else { return false };
        let is_next = |progress: &&mut Progress| progress.scan.after == step.after;
        let Some(progress) = subscribers.get_mut(subscriber).filter(is_next) else { return false };

        // The subscriber has missed more since the page was read, so another pass must follow.
        let mut scan = progress.scan.clone().advanced(next);
        if progress.missed != step.missed {
            scan.get_or_insert_default().request_again();
        }

        match scan {
            Some(scan) => progress.scan = scan,
            None => _ = subscribers.remove(subscriber),
        }

        if subscribers.is_empty() {
            self.scans.remove(&key);
        }

        true
    }
}
