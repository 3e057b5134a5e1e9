//! Reports the node's state to systemd (`Type=notify`). Does nothing unless `NOTIFY_SOCKET` is set.

use sd_notify::NotifyState;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Start-up is reported as complete after this time even if the node is not ready. A node that waits for its cluster or
/// a restore, or that is drained, must not block the boot or a package upgrade, and systemd must not kill it.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(30);
const STARTUP_POLL_INTERVAL: Duration = Duration::from_millis(100);
const STATUS_POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Reports the end of start-up, and keeps the status line of `systemctl status` current until the future is dropped.
/// `not_ready` returns the reasons that `/readyz` lists.
pub(crate) async fn report_readiness(not_ready: impl Fn() -> Vec<String>) {
    if std::env::var_os("NOTIFY_SOCKET").is_none() {
        return;
    }

    let deadline = Instant::now() + STARTUP_TIMEOUT;
    let mut started = false;
    let mut reported = String::new();
    loop {
        let reasons = not_ready();
        let status = status_line(&reasons);
        if status != reported {
            notify(&[NotifyState::Status(&status)]);
            reported = status;
        }

        if !started && (reasons.is_empty() || Instant::now() >= deadline) {
            notify(&[NotifyState::Ready]);
            started = true;
        }

        sleep(if started { STATUS_POLL_INTERVAL } else { STARTUP_POLL_INTERVAL }).await;
    }
}

/// Reports that the process will exit. Do not call this before a self-restart: systemd would kill the restarted node
/// after its stop timeout.
pub(crate) fn report_stopping() {
    notify(&[NotifyState::Stopping, NotifyState::Status("draining")]);
}

fn status_line(not_ready: &[String]) -> String {
    if not_ready.is_empty() {
        return "ready".to_owned();
    }
    // A newline would start another field of the notification.
    format!("not ready: {}", not_ready.join("; ")).replace('\n', " ")
}

fn notify(states: &[NotifyState<'_>]) {
    if let Err(error) = sd_notify::notify(states) {
        tracing::warn!(%error, "cannot notify systemd");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_status_lists_all_reasons_on_one_line() {
        assert_eq!(status_line(&[]), "ready");
        assert_eq!(status_line(&["a\nb".to_owned(), "c".to_owned()]), "not ready: a b; c");
    }
}
