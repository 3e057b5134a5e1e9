//! Changes of retained messages that were asked for on this node and whose outcome is not known yet. A question on this node
//! waits for those before it, so that whoever publishes here and then subscribes here finds what was published, also where
//! nobody acknowledged it.

use std::{collections::BTreeSet, sync::Arc, time::Duration};
use tokio::{sync::watch, time::timeout};

/// The changes of one partition, by their turn. As many as its queue holds.
#[derive(Default)]
pub(crate) struct Turns(watch::Sender<Waiting>);

#[derive(Default)]
struct Waiting {
    next: u64,
    turns: BTreeSet<u64>,
}

/// One change, until it is dropped.
pub(crate) struct Turn {
    number: u64,
    turns: Arc<Turns>,
}

impl Turns {
    /// A change is asked for.
    pub(crate) fn take(self: &Arc<Self>) -> Turn {
        let mut number = 0;
        self.0.send_modify(|waiting| {
            number = waiting.next;
            waiting.next += 1;
            waiting.turns.insert(number);
        });
        Turn { number, turns: Arc::clone(self) }
    }

    /// Until the outcome of every change is known that was asked for before, in this time at most.
    pub(crate) async fn earlier_ones(&self, within: Duration) {
        let now = self.0.borrow().next;
        let mut turns = self.0.subscribe();
        // What takes longer has no quorum, and neither has the question.
        let _ =
            timeout(within, turns.wait_for(|waiting| waiting.turns.first().is_none_or(|first| *first >= now))).await;
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        self.turns.0.send_modify(|waiting| {
            waiting.turns.remove(&self.number);
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::Instant;

    #[tokio::test(start_paused = true)]
    async fn a_question_waits_for_earlier_changes_and_not_for_later_ones() {
        let turns = Arc::new(Turns::default());
        let (earlier, other) = (turns.take(), turns.take());
        drop(other);
        let question = turns.earlier_ones(Duration::from_secs(9));
        tokio::pin!(question);
        assert!(timeout(Duration::from_secs(1), &mut question).await.is_err(), "the first is not settled");
        let _later = turns.take();
        drop(earlier);
        let began = Instant::now();
        question.await;
        turns.earlier_ones(Duration::from_secs(3)).await;
        assert_eq!(began.elapsed(), Duration::from_secs(3), "the later one counts now, and is not waited for for ever");
    }
}
