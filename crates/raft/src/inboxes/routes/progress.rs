//! How far a task has come in a log, and how far somebody waits for it to come. Both only grow, so all who wait share one
//! round of work and nothing queues.

use rollcall_types::LogIndex;
use tokio::sync::watch;

#[derive(Default)]
pub(super) struct Progress {
    reached: watch::Sender<LogIndex>,
    wanted: watch::Sender<LogIndex>,
}

impl Progress {
    /// Asks the task to come this far, and waits for it. False when the node has stopped.
    pub(super) fn reach(&self, index: LogIndex) -> impl Future<Output = bool> + Send + use<> {
        raise(&self.wanted, index);
        let mut reached = self.reached.subscribe();
        async move { reached.wait_for(|reached| *reached >= index).await.is_ok() }
    }

    /// Waits until more is wanted than is reached.
    pub(super) async fn wanted(&self) -> LogIndex {
        let reached = *self.reached.borrow();
        let mut wanted = self.wanted.subscribe();
        wanted.wait_for(|wanted| *wanted > reached).await.map_or(reached, |wanted| *wanted)
    }

    pub(super) fn advance(&self, index: LogIndex) {
        raise(&self.reached, index);
    }
}

fn raise(value: &watch::Sender<LogIndex>, to: LogIndex) {
    value.send_if_modified(|value| std::mem::replace(value, to.max(*value)) < to);
}
