//! Evaluates expensive `$where` conditions on blocking threads, so that they delay no other client.

use rollcall_contracts::{ConditionResults, MessageFields};
use rollcall_routing::{ConditionCheck as _, SubscriptionCondition};
use rollcall_types::{ClientId, Message};
use std::{
    num::NonZeroUsize,
    sync::Arc,
    thread::available_parallelism,
    time::{Duration, Instant},
};
use tokio::{sync::Semaphore, task::spawn_blocking};

/// A message is evaluated for this long before the next one in line gets the thread. The parsed payload is not kept
/// between turns, because any number of messages may wait. The time therefore starts after the first condition.
const TURN_DURATION: Duration = Duration::from_millis(50);
/// How often a message waits for conditions. Each further round is for subscriptions that were made during the previous
/// one. Conditions that are still missing afterwards are evaluated on the caller's thread.
const ROUNDS_MAX: usize = 8;

pub(crate) struct ConditionEvaluator {
    /// Half of the cores at most, so that conditions leave the other half to the clients.
    threads: Arc<Semaphore>,
}

impl ConditionEvaluator {
    pub(crate) fn new() -> Self {
        let cores = available_parallelism().map_or(1, NonZeroUsize::get);
        ConditionEvaluator { threads: Arc::new(Semaphore::new((cores / 2).max(1))) }
    }

    /// Calls `attempt` until it returns a result, and evaluates the postponed conditions between the calls. `attempt`
    /// must return `None`, and have no effect, exactly if its fields are incomplete.
    pub(crate) async fn run<T>(
        &self,
        message: &Arc<Message>,
        publisher: Option<&ClientId>,
        mut attempt: impl FnMut(&MessageFields<'_>) -> Option<T>,
    ) -> T {
        let mut known = ConditionResults::new();
        let mut round = 0;
        loop {
            let mut postponed = {
                let fields = MessageFields::with_results(message, publisher, &known, round < ROUNDS_MAX);
                if let Some(result) = attempt(&fields) {
                    return result;
                }
                fields.into_postponed()
            };

            while !postponed.is_empty() {
                postponed = self.take_turn(message, publisher, postponed, &mut known).await;
            }

            round += 1;
        }
    }

    /// Runs other expensive work in its turn. Returns `None` while the runtime shuts down.
    pub(crate) async fn offload<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> Option<T> {
        let permit = self.threads.clone().acquire_owned().await;
        spawn_blocking(move || (work(), permit).0).await.ok()
    }

    /// Evaluates conditions for one turn. Returns those that remain.
    async fn take_turn(
        &self,
        message: &Arc<Message>,
        publisher: Option<&ClientId>,
        mut conditions: Vec<Arc<SubscriptionCondition>>,
        known: &mut ConditionResults,
    ) -> Vec<Arc<SubscriptionCondition>> {
        let message = message.clone();
        let publisher = publisher.cloned();
        let turn = self.offload(move || {
            let mut began: Option<Instant> = None;
            let fields = MessageFields::new(&message, publisher.as_ref());
            let mut results = Vec::new();
            while began.is_none_or(|began| began.elapsed() < TURN_DURATION)
                && let Some(condition) = conditions.pop()
            {
                results.push((condition.id, fields.passes(&condition)));
                began.get_or_insert_with(Instant::now);
            }

            (results, conditions)
        });

        let (results, remaining) = turn.await.unwrap_or_default();
        known.extend(results);
        remaining
    }
}

/// Returns `result` if all conditions that led to it were evaluated.
pub(crate) fn if_complete<T>(fields: &MessageFields<'_>, result: T) -> Option<T> {
    (!fields.is_incomplete()).then_some(result)
}
