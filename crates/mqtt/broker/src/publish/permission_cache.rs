//! Remembers the topics to which a connection may publish, until the policies or its own permissions change.

use crate::{connection::Connection, permissions::Permissions};
use rollcall_contracts::{Account, Admission};
use rollcall_topic_cache::{Generation, Key, TopicCache};
use rollcall_types::Message;
use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

/// The broker, and the connection's [`Connection::access_version`].
type Version = (Generation, (u64, u64));

/// Stands for all topics that do not start with `$`. No topic is empty.
const ANY_TOPIC: &str = "";

thread_local! {
    static ALLOWED: TopicCache<Version, ()> = const { TopicCache::empty() };
}

pub(super) struct PermissionCache {
    admission: Arc<dyn Admission>,
    /// Connection numbers are unique only in one broker.
    broker: Generation,
    /// An access version, followed by one bit for [`Admission::ignores_publish_topics`].
    ignores_topics: AtomicU64,
}

impl PermissionCache {
    pub(super) fn new(admission: Arc<dyn Admission>) -> Self {
        PermissionCache { admission, broker: Generation::unique(), ignores_topics: AtomicU64::new(u64::MAX) }
    }

    pub(super) fn may_publish(&self, from: &Connection, message: &Message) -> bool {
        let scope = from.number << 3 | (message.qos as u64) << 1 | u64::from(message.retain);
        let version = from.access_version(&*self.admission);
        let covers_any_topic = self.ignores_topics(version.0) && !needs_own_decision(&from.account, message);
        let key = Key::new(if covers_any_topic { ANY_TOPIC } else { &message.topic }, scope, (self.broker, version));

        // The key has neither the address nor the size.
        let is_cacheable = from.migrated_to().is_none() && !exceeds_a_size_rule(&from.account, message);
        if is_cacheable && ALLOWED.with(|allowed| allowed.get(&key)).is_some() {
            return true;
        }

        let is_allowed = from.is_allowed_from(|source| {
            self.admission.may_publish(&from.account, from.client_id.as_str(), message, source)
        });

        // The decision may come from newer rules than the version.
        let is_key_right = !covers_any_topic
            || (self.admission.ignores_publish_topics() && !needs_own_decision(&from.account, message));
        if is_cacheable && is_allowed && is_key_right {
            ALLOWED.with(|allowed| allowed.insert(key, ()));
        }

        is_allowed
    }

    #[inline]
    fn ignores_topics(&self, access_version: u64) -> bool {
        let known = self.ignores_topics.load(Ordering::Relaxed);
        if known >> 1 == access_version {
            return known & 1 == 1;
        }

        let ignores = self.admission.ignores_publish_topics();
        self.ignores_topics.store(access_version << 1 | u64::from(ignores), Ordering::Relaxed);
        ignores
    }
}

/// Returns true if the topic can matter although no policy names one.
#[inline]
fn needs_own_decision(account: &Account, message: &Message) -> bool {
    message.topic.starts_with('$') || account.refreshed().as_deref().unwrap_or(account).own_rules.is_some()
}

/// Returns true if other rules apply to this message than to an empty one.
fn exceeds_a_size_rule(account: &Account, message: &Message) -> bool {
    let refreshed = account.refreshed();
    let rules = refreshed.as_deref().unwrap_or(account).own_rules.as_deref();
    rules.is_some_and(|rules| !std::ptr::eq(rules.for_payload(message.payload.len()), rules))
}
