//! Combines the limits in force for all sessions with those of a session's user.

use crate::{client_session::bounds::QueueBounds, config::BrokerConfig};
use arc_swap::ArcSwapOption;
use rollcall_resources::{CompiledResource, UserLimitKind};
use rollcall_session::{InflightLimit, Limits, QueueLimits};
use rollcall_types::QueuePolicy;
use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicU8, AtomicUsize, Ordering},
};

/// The limits of sessions, which an operator can change at run time. They are atomics, because every message reads them.
#[derive(Default)]
pub struct SessionLimits {
    memory_queue: SharedQueueLimits,
    is_elastic: AtomicBool,
    persistent_queue: SharedQueueLimits,
    queue_policy: AtomicU8,
    /// Replaces the listeners' own limits, once a limit has been overridden.
    connection: ArcSwapOption<Limits>,
    users: CompiledResource<UserLimitKind>,
}

#[derive(Default)]
struct SharedQueueLimits {
    messages: AtomicUsize,
    bytes: AtomicUsize,
}

impl SharedQueueLimits {
    #[inline]
    fn load(&self) -> QueueLimits {
        QueueLimits { messages: self.messages.load(Ordering::Relaxed), bytes: self.bytes.load(Ordering::Relaxed) }
    }

    fn store(&self, limits: QueueLimits) {
        self.messages.store(limits.messages, Ordering::Release);
        self.bytes.store(limits.bytes, Ordering::Release);
    }
}

impl SessionLimits {
    pub(crate) fn new(config: &BrokerConfig, users: CompiledResource<UserLimitKind>) -> Self {
        let limits = SessionLimits { users, ..SessionLimits::default() };
        limits.set_queues(config);
        limits
    }

    /// Takes over the queue limits and the queue policy. They apply from the next message, and remove no queued one.
    pub fn set_queues(&self, config: &BrokerConfig) {
        // The default message count must not be a hard limit at any time during the change.
        self.is_elastic.fetch_or(config.absorb_bursts, Ordering::Release);
        self.memory_queue.store(config.queue_limits());
        self.is_elastic.store(config.absorb_bursts, Ordering::Release);

        self.persistent_queue.store(config.persistent_queue);
        self.queue_policy.store(config.queue_policy as u8, Ordering::Release);
    }

    /// Sets the limits of the connections that open from now on.
    pub fn set_for_connections(&self, limits: Limits) {
        self.connection.store(Some(Arc::new(limits)));
    }

    /// Returns the limits of a new connection, or `None` if those of its listener apply.
    #[must_use]
    pub fn for_new_connection(&self) -> Option<Arc<Limits>> {
        self.connection.load_full()
    }

    /// Returns the limits of a queue in memory whose user has none of its own.
    #[must_use]
    pub fn common_memory_queue(&self) -> QueueLimits {
        self.memory_queue.load()
    }

    #[inline]
    pub fn queue_policy(&self) -> QueuePolicy {
        const DROP_NEWEST: u8 = QueuePolicy::DropNewest as u8;
        const DROP_OLDEST: u8 = QueuePolicy::DropOldest as u8;
        const REJECT: u8 = QueuePolicy::Reject as u8;

        match self.queue_policy.load(Ordering::Relaxed) {
            DROP_NEWEST => QueuePolicy::DropNewest,
            DROP_OLDEST => QueuePolicy::DropOldest,
            REJECT => QueuePolicy::Reject,
            _ => QueuePolicy::Wait,
        }
    }

    /// Returns the policy for the full queue of this user's session.
    #[inline]
    pub(crate) fn queue_policy_of(&self, username: &str) -> QueuePolicy {
        let of_user = if self.users.is_configured() { self.users.load().of(username).queue_full } else { None };
        of_user.unwrap_or_else(|| self.queue_policy())
    }

    pub(crate) fn differ_by_user(&self) -> bool {
        !self.users.load().is_empty()
    }

    #[inline]
    pub(crate) fn memory_queue(&self, username: &str) -> QueueBounds {
        if !self.users.is_configured() {
            return QueueBounds {
                nominal: self.memory_queue.load(),
                is_elastic: self.is_elastic.load(Ordering::Relaxed),
            };
        }

        self.memory_queue_of_user(username)
    }

    #[inline(never)]
    fn memory_queue_of_user(&self, username: &str) -> QueueBounds {
        let has_message_limit = self.users.load().of(username).queue_messages.is_some();
        QueueBounds {
            nominal: self.queue(username, self.memory_queue.load()),
            is_elastic: self.is_elastic.load(Ordering::Relaxed) && !has_message_limit,
        }
    }

    pub(crate) fn persistent_queue(&self, username: &str) -> QueueLimits {
        self.queue(username, self.persistent_queue.load())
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
