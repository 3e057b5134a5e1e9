//! Keeps a retried dead letter from replacing a newer retained message. The store has no timestamps, so a message counts
//! as older only if an earlier retry has retained it.

use std::{collections::HashMap, hash::BuildHasher as _};

const TOPICS_MAX: usize = 1 << 18;

/// The hashes of each topic's payload before and after its last retry, which may have failed.
#[derive(Default)]
pub(super) struct RetriedRetained(HashMap<u64, [u64; 2]>);

impl RetriedRetained {
    /// Returns true if the retried payload may replace `current`, which is empty for a topic without a retained message.
    pub(super) fn admit(&mut self, topic: &str, payload: &[u8], current: &[u8]) -> bool {
        let [topic, before, after] = [topic.as_bytes(), current, payload].map(|bytes| self.0.hasher().hash_one(bytes));
        if !current.is_empty() && self.0.get(&topic).is_none_or(|retried| !retried.contains(&before)) {
            return false;
        }
        if self.0.len() >= TOPICS_MAX {
            self.0.clear();
        }
        self.0.insert(topic, [before, after]);
        true
    }

    /// Records that the source retains a new message, whose payload may equal a retried one.
    pub(super) fn forget(&mut self, topic: &str) {
        let topic = self.0.hasher().hash_one(topic.as_bytes());
        self.0.remove(&topic);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_retry_replaces_only_what_an_earlier_retry_has_retained() {
        let mut retried = RetriedRetained::default();
        for (payload, current, expected) in
            [("1", "new", false), ("1", "", true), ("2", "1", true), ("2", "1", true), ("", "new", false)]
        {
            assert_eq!(retried.admit("t", payload.as_bytes(), current.as_bytes()), expected, "{payload} on {current}");
        }
        retried.forget("t");
        assert!(!retried.admit("t", b"3", b"2"));
    }
}
