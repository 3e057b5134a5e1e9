//! Decides which records of a batch may be in flight together, and collects their outcomes.

use rollcall_resources::integration::{BatchOutcome, ConnectorError, RecordOutcome, SinkRecord};
use std::{
    collections::{BTreeSet, HashMap, HashSet},
    time::Duration,
};

/// After this time a call of `send` starts no more records, so that the caller can store its progress.
pub(crate) const SEND_TIME_MAX: Duration = Duration::from_secs(10);

/// What two records must have in common for the later one to wait until the earlier one is settled.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Exclusive {
    Key,
    TopicAndKey,
    Nothing,
}

#[derive(Clone, Default)]
struct Slot {
    outcome: RecordOutcome,
    /// The number of links from earlier records that still hold this one back.
    blockers: u8,
    after_start: Option<usize>,
    after_settled: Option<usize>,
}

/// Records with the same key always start in order.
pub(crate) struct Pipeline<'a> {
    batch: &'a [SinkRecord],
    slots: Vec<Slot>,
    ready: BTreeSet<usize>,
    /// The topics and keys of the records that have failed.
    failed: HashSet<(&'a str, &'a str)>,
}

impl<'a> Pipeline<'a> {
    pub(crate) fn new(batch: &'a [SinkRecord], exclusive: Exclusive) -> Self {
        let mut pipeline = Pipeline {
            batch,
            slots: vec![Slot::default(); batch.len()],
            ready: BTreeSet::new(),
            failed: HashSet::new(),
        };

        let mut last_of_key = HashMap::new();
        let mut last_exclusive = HashMap::new();
        for (index, record) in batch.iter().enumerate() {
            let slots = &mut pipeline.slots;
            if let Some(previous) = last_of_key.insert(&record.key, index) {
                slots[previous].after_start = Some(index);
                slots[index].blockers += 1;
            }

            let topic = (exclusive == Exclusive::TopicAndKey).then_some(&record.topic);
            if exclusive != Exclusive::Nothing
                && let Some(previous) = last_exclusive.insert((topic, &record.key), index)
            {
                slots[previous].after_settled = Some(index);
                slots[index].blockers += 1;
            }

            if slots[index].blockers == 0 {
                pipeline.ready.insert(index);
            }
        }

        pipeline
    }

    /// Returns the earliest record that may be sent now, so that the prefix grows first.
    pub(crate) fn start(&mut self) -> Option<(usize, &'a SinkRecord)> {
        let batch = self.batch;
        let index = std::iter::from_fn(|| self.ready.pop_first())
            .find(|index| !self.failed.contains(&(batch[*index].topic.as_str(), batch[*index].key.as_str())))?;
        self.unblock(self.slots[index].after_start);
        Some((index, &batch[index]))
    }

    /// After a failure, no later record with the same topic and key starts.
    pub(crate) fn settle(&mut self, index: usize, outcome: RecordOutcome) {
        if outcome.is_settled() {
            self.unblock(self.slots[index].after_settled);
        } else {
            let record = &self.batch[index];
            self.failed.insert((record.topic.as_str(), record.key.as_str()));
        }
        self.slots[index].outcome = outcome;
    }

    fn unblock(&mut self, index: Option<usize>) {
        let Some(index) = index else { return };
        self.slots[index].blockers -= 1;
        if self.slots[index].blockers == 0 {
            self.ready.insert(index);
        }
    }

    pub(crate) fn finish(self, error: Option<ConnectorError>) -> BatchOutcome {
        let records: Vec<_> = self.slots.into_iter().map(|slot| slot.outcome).collect();
        let error = error.filter(|_| !records.iter().all(RecordOutcome::is_settled));
        BatchOutcome { records, error }
    }
}
