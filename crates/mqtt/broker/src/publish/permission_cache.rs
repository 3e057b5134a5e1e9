//! Remembers the topics to which a connection may publish, until the policies or its own permissions change.

use crate::{connection::Connection, permissions::Permissions};
use rollcall_contracts::{Account, Admission};
use rollcall_topic_cache::{Generation, Key, TopicCache};
use rollcall_types::Message;
use std::sync::Arc;

/// The broker, and the connection's [`Connection::access_version`].
type Version = (Generation, (u64, u64));

thread_local! {
    static ALLOWED: TopicCache<Version, ()> = const { TopicCache::empty() };
}

pub(super) struct PermissionCache {
    admission: Arc<dyn Admission>,
    /// Connection numbers are unique only in one broker.
    broker: Generation,
}

impl PermissionCache {
    pub(super) fn new(admission: Arc<dyn Admission>) -> Self {
        PermissionCache { admission, broker: Generation::unique() }
    }

    pub(super) fn may_publish(&self, from: &Connection, message: &Message) -> bool {
        let scope = from.number << 3 | (message.qos as u64) << 1 | u64::from(message.retain);
        let key = Key::new(&message.topic, scope, (self.broker, from.access_version(&*self.admission)));

        // The key has neither the address nor the size.
        let is_cacheable = from.migrated_to().is_none() && !exceeds_a_size_rule(&from.account, message);
        if is_cacheable && ALLOWED.with(|allowed| allowed.get(&key)).is_some() {
            return true;
        }

        let is_allowed = from.is_allowed_from(|source| {
            self.admission.may_publish(&from.account, from.client_id.as_str(), message, source)
        });
        if is_cacheable && is_allowed {
            ALLOWED.with(|allowed| allowed.insert(key, ()));
        }

        is_allowed
    }
}

/// Returns true if other rules apply to this message than to an empty one.
fn exceeds_a_size_rule(account: &Account, message: &Message) -> bool {
    let refreshed = account.refreshed();
    let rules = refreshed.as_deref().unwrap_or(account).own_rules.as_deref();
    rules.is_some_and(|rules| !std::ptr::eq(rules.for_payload(message.payload.len()), rules))
}
