//! Gives the classes of the queue their turns, and selects the records of a batch.

use super::{Action, Machine, PAGE_BYTES, RetrySpoolState};
use crate::sink::key::{Class, Key};
use rollcall_resources::integration::{HttpMode, SinkRecord, SinkTarget};
use std::{
    cmp::Reverse,
    collections::{BinaryHeap, HashSet},
    sync::Arc,
    time::Duration,
};
use tokio::time::Instant;

/// The delay between the batches for a congested receiver is this fraction of its time without progress, within the limits.
const POLL_DELAY_DIVISOR: u32 = 4;
pub(super) const POLL_DELAY_MIN: Duration = Duration::from_millis(5);
const POLL_DELAY_MAX: Duration = Duration::from_millis(100);
const CONGESTED_RECORDS_MAX: usize = 512;

#[derive(Clone, Copy, Default)]
enum Turn {
    #[default]
    Current,
    Backlog,
    /// All congested receivers share one batch.
    Receivers,
    Retry,
}

const TURNS: [Turn; 4] = [Turn::Current, Turn::Backlog, Turn::Receivers, Turn::Retry];

#[derive(Default)]
pub(super) struct Turns {
    next: Turn,
    /// The class whose turn has begun with a read.
    reloading: Option<Class>,
    /// One retry is in flight at a time.
    pub(super) is_retrying: bool,
    pub(super) retry_round: u64,
}

/// The record that reaches a limit is the last one.
#[derive(Clone, Copy)]
pub(super) struct BatchLimit {
    pub(super) records: usize,
    pub(super) bytes: usize,
}

impl BatchLimit {
    fn is_reached(self) -> bool {
        self.records == 0 || self.bytes == 0
    }

    fn spend(&mut self, records: usize, bytes: usize) {
        self.records = self.records.saturating_sub(records);
        self.bytes = self.bytes.saturating_sub(bytes);
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Order {
    /// The keys must be in that order too.
    Spool,
    /// Tries as many keys as possible.
    RoundRobin,
    FirstOfEachKey,
}

/// Adds records of the keys to the batch, up to the first that is not cached. Returns the number from each key.
fn select<'k>(
    mut keys: impl Iterator<Item = (u64, &'k Key)>,
    order: Order,
    left: &mut BatchLimit,
    batch: &mut Vec<SinkRecord>,
) -> Vec<(u64, usize)> {
    let priority = |key: &Key, index: usize| {
        let start = key.cached.get(index).map(|one| one.start).or(key.cursor.map(|cursor| cursor.from))?;
        Some(if order == Order::Spool { start.sequence } else { index as u64 })
    };

    // A merge, which looks at a key only when the one before it has a record in the batch.
    let mut taken = Vec::<(u64, &Key, usize)>::new();
    let mut next = BinaryHeap::new();
    while !left.is_reached() {
        if taken.last().is_none_or(|(.., count)| *count > 0)
            && let Some((id, key)) = keys.next()
            && let Some(priority) = priority(key, 0)
        {
            next.push(Reverse((priority, taken.len())));
            taken.push((id, key, 0));
        }

        let Some(Reverse((_, position))) = next.pop() else { break };
        let (_, key, count) = &mut taken[position];
        let Some(cached) = key.cached.get(*count) else { break };
        batch.push(cached.record.clone());
        left.spend(1, cached.size);
        *count += 1;

        if order != Order::FirstOfEachKey
            && let Some(priority) = priority(key, *count)
        {
            next.push(Reverse((priority, position)));
        }
    }

    taken.into_iter().filter(|(.., count)| *count > 0).map(|(id, _, count)| (id, count)).collect()
}

impl Machine {
    /// Returns a batch of the next class that is due, or the read that this batch needs.
    pub(super) fn next_turn(&mut self, now: Instant) -> Option<Action> {
        for _ in TURNS {
            let turn = self.turns.next;
            self.turns.next = TURNS[(turn as usize + 1) % TURNS.len()];

            let classes = self.classes_of(turn, now);
            let Some(class) = classes.first() else { continue };
            let key = self.keys.front(class)?;
            if !key.cached.is_empty() {
                return Some(self.take_batch(&classes, now));
            }

            self.turns.reloading = Some(class.clone());
            if let Some(congestion) = self.congestions.get_mut(class) {
                congestion.due = now;
            }

            return Some(Action::Read { from: key.first()?, bytes_max: PAGE_BYTES });
        }

        None
    }

    /// Returns a batch if the last read has found the next record of its class.
    pub(super) fn continue_turn(&mut self, now: Instant) -> Option<Action> {
        let class = self.turns.reloading.take()?;
        (!self.keys.front(&class)?.cached.is_empty()).then(|| self.take_batch(&[class], now))
    }

    fn classes_of(&self, turn: Turn, now: Instant) -> Vec<Class> {
        let is_retry = match turn {
            Turn::Current => return Vec::from_iter(self.can_serve(&Class::Current).then_some(Class::Current)),
            Turn::Backlog => return Vec::from_iter(self.can_serve(&Class::Backlog).then_some(Class::Backlog)),
            Turn::Receivers => false,
            Turn::Retry => true,
        };

        let mut due: Vec<_> =
            self.due_classes().filter(|(due, class)| *due <= now && (**class == Class::Retry) == is_retry).collect();
        due.sort_unstable();
        due.into_iter().map(|(_, class)| class.clone()).collect()
    }

    /// Returns the classes of waiting keys, and when each is due.
    pub(super) fn due_classes(&self) -> impl Iterator<Item = (Instant, &Class)> {
        let retry = (!self.turns.is_retrying).then_some((self.pacing.retries.due, &Class::Retry));
        let receivers = self.congestions.iter().map(|(class, congestion)| (congestion.due, class));
        receivers.chain(retry).filter(|(_, class)| self.can_serve(class))
    }

    /// Returns true if the next record of the class is cached or may be read.
    fn can_serve(&self, class: &Class) -> bool {
        let Some(key) = self.keys.front(class) else { return false };
        match key.cursor.filter(|_| key.cached.is_empty()).map(|cursor| cursor.from.sequence) {
            None => true,
            Some(from) if from < self.progress.head.sequence => self.retry_spool != RetrySpoolState::Locked,
            // The records that can free the head are exempt from the limit.
            Some(from) => !self.is_too_far_ahead() || from <= self.progress.first_pending() || *class == Class::Retry,
        }
    }

    /// In MQTT, the order across keys decides which message stays retained.
    pub(super) fn reorders_keys(&self) -> bool {
        self.triage.is_active() && !matches!(self.settings.target, SinkTarget::Mqtt(_))
    }

    /// In batch mode the connector probes a rate limit, and smaller batches would need more requests.
    fn rate_limited_records(&self, is_retry: bool) -> usize {
        match &self.settings.target {
            SinkTarget::Http(http) if matches!(http.mode, HttpMode::Batch) => usize::MAX,
            _ => self.pacing.rate_limit.records(is_retry),
        }
    }

    /// Takes an equal share from each class.
    fn take_batch(&mut self, classes: &[Class], now: Instant) -> Action {
        let is_retry = classes == [Class::Retry];
        let mut left = BatchLimit {
            records: self.settings.batch_records.min(self.rate_limited_records(is_retry)),
            bytes: self.pacing.batch_bytes(is_retry, self.triage.is_active(), now),
        };

        if let [Class::Receiver(_), ..] = classes {
            left.records = left.records.min(CONGESTED_RECORDS_MAX);
        } else if !is_retry && self.stragglers > 0 {
            left.bytes = left.bytes.max(self.pacing.size.bytes_with_stragglers(now));
        }

        let share =
            BatchLimit { records: (left.records / classes.len()).max(1), bytes: left.bytes.div_ceil(classes.len()) };
        let mut batch = Vec::new();
        for class in classes {
            let before = batch.len();
            for (id, count) in self.select_from(class, share, &mut batch) {
                self.keys.update(id, |key| key.start_request(count));
            }

            if let Some(one) = self.congestions.get_mut(class).filter(|_| batch.len() > before) {
                one.due = now + ((now - one.progress_at) / POLL_DELAY_DIVISOR).clamp(POLL_DELAY_MIN, POLL_DELAY_MAX);
                left.spend(batch.len() - before, batch[before..].iter().map(SinkRecord::size).sum());
            }

            if left.is_reached() {
                break;
            }
        }

        for one in batch.iter_mut().filter(|one| self.retained.is_overtaken(one)) {
            Arc::make_mut(&mut one.record.message).retain = false;
        }

        Action::Send { batch, is_retry }
    }

    fn select_from(&mut self, class: &Class, mut left: BatchLimit, batch: &mut Vec<SinkRecord>) -> Vec<(u64, usize)> {
        let keys = self.keys.queued(class);
        match class {
            Class::Retry => {
                let round = self.keys.front(class).and_then(Key::failure).map_or(0, |failure| failure.round);
                self.turns.is_retrying = true;
                self.turns.retry_round = self.turns.retry_round.max(round);

                // Retries are not in the order of the spool, so a topic's second retained one depends on its first.
                let mut topics = HashSet::new();
                let keys = keys.take_while(|(_, key)| {
                    let topic = key.cached.front().and_then(|first| self.retained.topic(&first.record));
                    topic.is_none_or(|topic| topics.insert(topic))
                });

                select(keys, Order::FirstOfEachKey, &mut left, batch)
            }
            Class::Current if self.reorders_keys() => {
                let [working, untried] = self.triage.order(keys, self.rate_limited_records(false) == 1);
                let mut taken = select(working.into_iter(), Order::Spool, &mut left, batch);
                taken.extend(select(untried.into_iter(), Order::RoundRobin, &mut left, batch));
                taken
            }
            _ => select(keys, Order::Spool, &mut left, batch),
        }
    }
}
