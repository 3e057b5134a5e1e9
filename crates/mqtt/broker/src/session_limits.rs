//! Combines the configured limits of a session with those of its user.

use crate::{client_session::bounds::QueueBounds, config::BrokerConfig};
use rollcall_resources::{CompiledResource, UserLimitKind};
use rollcall_session::{InflightLimit, QueueLimits};

pub(crate) struct SessionLimits {
    memory_queue: QueueLimits,
    is_elastic: bool,
    persistent_queue: QueueLimits,
    users: CompiledResource<UserLimitKind>,
}

impl SessionLimits {
    pub(crate) fn new(config: &BrokerConfig, users: CompiledResource<UserLimitKind>) -> Self {
        SessionLimits {
            memory_queue: config.queue_limits(),
            is_elastic: config.absorb_bursts,
            persistent_queue: config.persistent_queue,
            users,
        }
    }

    pub(crate) fn differ_by_user(&self) -> bool {
        !self.users.load().is_empty()
    }

    #[inline]
    pub(crate) fn memory_queue(&self, username: &str) -> QueueBounds {
        if !self.users.is_configured() {
            return QueueBounds { nominal: self.memory_queue, is_elastic: self.is_elastic };
        }

        self.memory_queue_of_user(username)
    }

    #[inline(never)]
    fn memory_queue_of_user(&self, username: &str) -> QueueBounds {
        let has_message_limit = self.users.load().of(username).queue_messages.is_some();
        QueueBounds {
            nominal: self.queue(username, self.memory_queue),
            is_elastic: self.is_elastic && !has_message_limit,
        }
    }

    pub(crate) fn persistent_queue(&self, username: &str) -> QueueLimits {
        self.queue(username, self.persistent_queue)
    }

    pub(crate) fn inflight(&self, username: &str, configured: InflightLimit) -> InflightLimit {
        self.users.load().of(username).inflight.map_or(configured, InflightLimit::Fixed)
    }

    fn queue(&self, username: &str, configured: QueueLimits) -> QueueLimits {
        if !self.users.is_configured() {
            return configured;
        }

        let user = self.users.load().of(username);
        let or_unlimited = |max: u64| usize::try_from(max).ok().filter(|max| *max > 0).unwrap_or(usize::MAX);
        QueueLimits {
            messages: user.queue_messages.map_or(configured.messages, |max| or_unlimited(max.into())),
            bytes: user.queue_bytes.map_or(configured.bytes, |max| or_unlimited(max.get())),
        }
    }
}
