//! Checks whether two subscriptions can match the same topic.

use crate::{
    client_session::ClientSession,
    subscriptions::{Inner, Subscriber},
};
use std::sync::Arc;

/// A session with more filters is assumed to have an overlap, because the check holds the table's write lock.
const COMPARED_FILTERS_MAX: usize = 64;

/// Returns false if no topic matches both filters.
pub(crate) fn may_overlap(one: &str, other: &str) -> bool {
    let mut one = one.split('/');
    let mut other = other.split('/');
    loop {
        match (one.next(), other.next()) {
            (Some("#"), _) | (_, Some("#")) | (None, None) => return true,
            (Some(left), Some(right)) if left == right || left == "+" || right == "+" => {}
            _ => return false,
        }
    }
}

/// Returns false if the filter overlaps none of the session's non-shared subscriptions that bypass its inbox.
pub(super) fn may_overlap_direct(inner: &Inner, session: &Arc<ClientSession>, filter: &str) -> bool {
    let subscriber = Subscriber(session.clone());
    let overlaps = |other: String| may_overlap(&other, filter) && inner.uses_inbox(session, &other) == Some(false);
    inner.table.count_of(&subscriber) > COMPARED_FILTERS_MAX || inner.table.filters_of(&subscriber).any(overlaps)
}
