//! Recognizes the second copy of a QoS 2 message: one that was also imported with its session, or a will that is sent
//! again because its publisher failed before it confirmed the first copy.

use std::sync::Arc;

use rollcall_types::{ClientId, ClusterTime};
use serde::{Deserialize, Serialize};

use crate::parts::recent::RecentMap;

/// All these bits are set in an id that belongs to exactly one will. Every copy of that will has the same id.
pub const WILL_ID_TAG: u64 = 0xff << 56;
/// While the group remembers this many deliveries, further wills are delivered without being recorded.
const RECORDED_MAX: usize = 65_536;

/// Returns true if a deduplication id has [`WILL_ID_TAG`].
#[must_use]
pub fn is_will_id(id: u64) -> bool {
    id & WILL_ID_TAG == WILL_ID_TAG
}

/// The deduplication id, the recipient, and the shared subscription through which it got the message.
type Key = (u64, ClientId, Option<Arc<str>>);

/// The recently imported QoS 2 messages and, from storage format 8 on, the recently queued QoS 2 wills.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct QueuedIds(RecentMap<Key, ()>);

impl QueuedIds {
    pub(crate) fn rotate_if_due(&mut self, now: ClusterTime) {
        self.0.rotate_if_due(now);
    }

    pub(crate) fn record_import(&mut self, id: u64, client_id: &ClientId, shared: Option<&Arc<str>>) {
        self.0.insert_max(&(id, client_id.clone(), shared.cloned()), ());
    }

    /// A will counts for a shared subscription as a whole, because its second copy may go to another member.
    pub(crate) fn record_will(&mut self, id: u64, client_id: &ClientId, shared: Option<&Arc<str>>) {
        let key = match shared {
            _ if self.0.len() >= RECORDED_MAX => None,
            Some(filter) => any_member_key(id, filter),
            None => Some((id, client_id.clone(), None)),
        };
        if let Some(key) = key {
            self.0.insert_max(&key, ());
        }
    }

    pub(crate) fn client_has(&self, id: u64, client_id: &ClientId, shared: Option<&Arc<str>>) -> bool {
        id != 0 && self.0.get(&(id, client_id.clone(), shared.cloned())).is_some()
    }

    pub(crate) fn any_member_has(&self, id: u64, filter: &Arc<str>) -> bool {
        any_member_key(id, filter).is_some_and(|key| self.0.get(&key).is_some())
    }
}

/// The stored key must have a client id, so a placeholder stands for all members.
fn any_member_key(id: u64, filter: &Arc<str>) -> Option<Key> {
    Some((id, ClientId::new("any-member").ok()?, Some(filter.clone())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shared_will_is_stored_under_the_placeholder_client() {
        let mut ids = QueuedIds::default();
        let client_id = ClientId::new("c").unwrap();
        let filter = Arc::from("f");
        ids.record_import(1, &client_id, Some(&filter));
        ids.record_will(2, &client_id, Some(&filter));
        assert!(ids.client_has(1, &client_id, Some(&filter)) && !ids.any_member_has(1, &filter));
        assert!(ids.any_member_has(2, &filter));

        let stored = rollcall_test_stored_bytes::encode(&ids);
        assert_eq!(stored, b"\x02\x01\x01c\x01\x01f\x02\x0aany-member\x01\x01f\x00\x00");
    }
}
