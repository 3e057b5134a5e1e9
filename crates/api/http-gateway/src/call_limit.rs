//! Limits the pending device calls of a node. One user can use all of a limit, so users with few calls get a reserve
//! beyond it.

use parking_lot::Mutex;
use std::collections::HashMap;

/// The total size of the messages.
const BYTES_MAX: usize = 256 << 20;
/// The reserve is this fraction of a limit.
const RESERVE_DIVISOR: usize = 10;
/// A user may use the reserve while it has less than this fraction of the pending calls.
const SMALL_SHARE_DIVISOR: usize = 50;

pub(crate) struct CallLimit {
    calls_max: usize,
    usage: Mutex<Usage>,
}

#[derive(Default)]
struct Usage {
    calls: usize,
    bytes: usize,
    calls_by_user: HashMap<String, usize>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Exceeded {
    Calls,
    Bytes,
}

/// Counts one call until it is dropped.
pub(crate) struct CallSlot<'a> {
    limit: &'a CallLimit,
    user: &'a str,
    bytes: usize,
    pub(crate) may_use_reserve: bool,
}

pub(crate) fn with_reserve(max: usize, may_use_reserve: bool) -> usize {
    if may_use_reserve { max.saturating_add(max / RESERVE_DIVISOR) } else { max }
}

impl CallLimit {
    /// 0 means any number of calls.
    pub(crate) fn new(calls_max: usize) -> Self {
        CallLimit { calls_max: if calls_max == 0 { usize::MAX } else { calls_max }, usage: Mutex::default() }
    }

    pub(crate) fn try_acquire<'a>(&'a self, user: &'a str, bytes: usize) -> Result<CallSlot<'a>, Exceeded> {
        let mut usage = self.usage.lock();
        let own = usage.calls_by_user.get(user).copied().unwrap_or(0);
        let may_use_reserve = own * SMALL_SHARE_DIVISOR < usage.calls;
        if usage.calls >= with_reserve(self.calls_max, may_use_reserve) {
            return Err(Exceeded::Calls);
        }

        if usage.bytes + bytes > with_reserve(BYTES_MAX, may_use_reserve) {
            return Err(Exceeded::Bytes);
        }

        usage.calls += 1;
        usage.bytes += bytes;
        usage.calls_by_user.insert(user.to_owned(), own + 1);
        Ok(CallSlot { limit: self, user, bytes, may_use_reserve })
    }
}

impl Drop for CallSlot<'_> {
    fn drop(&mut self) {
        let mut usage = self.limit.usage.lock();
        usage.calls -= 1;
        usage.bytes -= self.bytes;

        if let Some((user, own)) = usage.calls_by_user.remove_entry(self.user)
            && own > 1
        {
            usage.calls_by_user.insert(user, own - 1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fill<'a>(limit: &'a CallLimit, user: &'a str) -> Vec<CallSlot<'a>> {
        (0..1000).filter_map(|_| limit.try_acquire(user, 1).ok()).collect()
    }

    #[test]
    fn a_user_at_the_limit_leaves_a_bounded_reserve_to_the_others() {
        let limit = CallLimit::new(100);
        let slots = ["a", "b", "c", "d", "e", "f"].map(|user| fill(&limit, user));
        assert_eq!(slots.each_ref().map(Vec::len), [100, 3, 3, 3, 1, 0]);
        drop(slots);
        assert!(limit.usage.lock().calls_by_user.is_empty());

        let _large = limit.try_acquire("a", BYTES_MAX).unwrap();
        assert_eq!(limit.try_acquire("a", 1).err(), Some(Exceeded::Bytes));
        assert!(limit.try_acquire("b", 1).is_ok());
    }
}
