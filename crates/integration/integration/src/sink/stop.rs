//! The signal for a sink loop to finish its batch, store its progress and return.

use tokio::sync::watch;

/// The default is never set.
#[derive(Default)]
pub(crate) struct StopSignal(Option<watch::Receiver<()>>);

impl StopSignal {
    /// Dropping the sender sets the signal.
    pub(crate) fn channel() -> (watch::Sender<()>, Self) {
        let (sender, receiver) = watch::channel(());
        (sender, StopSignal(Some(receiver)))
    }

    pub(super) fn is_set(&self) -> bool {
        self.0.as_ref().is_some_and(|receiver| receiver.has_changed().is_err())
    }

    pub(super) async fn wait(&mut self) {
        let Some(receiver) = &mut self.0 else { return std::future::pending().await };
        while receiver.changed().await.is_ok() {}
    }
}
