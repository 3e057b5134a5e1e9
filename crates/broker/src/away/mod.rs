//! Persistent sessions whose clients are away. Only their inbox groups have them, so each group's leader counts them as
//! its own.

mod access;
pub(crate) mod queries;

use crate::Broker;
use rollcall_inbox::Counts;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::sync::Notify;

/// What the broker keeps for them.
#[derive(Default)]
pub(crate) struct Away {
    subscriptions: AtomicUsize,
    pub(crate) access_changed: Notify,
}

impl Away {
    /// As last counted: the gauge is set too often to look into every group each time.
    pub(crate) fn subscriptions(&self) -> usize {
        self.subscriptions.load(Ordering::Relaxed)
    }
}

impl Broker {
    /// Of the groups that this node leads.
    pub(crate) fn sessions_away(&self) -> usize {
        self.sum_of_led_groups(|counts| counts.sessions_away)
    }

    /// Subscriptions of the sessions here, and of those that are away in the groups that this node leads.
    pub(crate) fn subscriptions_held(&self) -> usize {
        self.subscriptions.count() + self.subscriptions_away()
    }

    /// What this node's part of the instance's limit leaves for the sessions here.
    pub(crate) fn subscriptions_here_max(&self) -> usize {
        match self.limits.subscriptions() {
            usize::MAX => usize::MAX,
            most => most.saturating_sub(self.subscriptions_away()),
        }
    }

    fn count_away(&self) {
        self.away.subscriptions.store(self.subscriptions_away(), Ordering::Relaxed);
        self.count_subscriptions();
    }

    fn subscriptions_away(&self) -> usize {
        self.sum_of_led_groups(|counts| counts.subscriptions_away)
    }

    fn sum_of_led_groups(&self, count: fn(Counts) -> u64) -> usize {
        let Some(log) = self.inbox_log() else { return 0 };
        let mut sum = 0;
        for group in log.groups() {
            log.look_if_leader(group, &mut |state, _| sum += count(state.counts()));
        }
        usize::try_from(sum).unwrap_or(usize::MAX)
    }
}
