//! The set of topic filters to which one session is subscribed.

use std::collections::BTreeSet;

/// A session's filters, each identified by the trie node at which it ends. A single filter needs no heap allocation.
#[derive(Clone, Debug)]
pub(crate) enum SessionFilters {
    One(u32),
    #[allow(clippy::box_collection)] // boxing keeps the enum small
    Many(Box<BTreeSet<u32>>),
}

impl SessionFilters {
    pub(crate) fn insert(&mut self, node: u32) {
        match self {
            SessionFilters::One(present) => *self = SessionFilters::Many(Box::new(BTreeSet::from([*present, node]))),
            SessionFilters::Many(many) => {
                many.insert(node);
            }
        }
    }

    /// Removes a filter. Returns true if no filters remain.
    pub(crate) fn remove(&mut self, node: u32) -> bool {
        match self {
            SessionFilters::One(present) => *present == node,
            SessionFilters::Many(many) => {
                many.remove(&node);
                many.is_empty()
            }
        }
    }

    pub(crate) fn len(&self) -> usize {
        match self {
            SessionFilters::One(_) => 1,
            SessionFilters::Many(many) => many.len(),
        }
    }

    pub(crate) fn nodes(&self) -> Vec<u32> {
        match self {
            SessionFilters::One(node) => vec![*node],
            SessionFilters::Many(many) => many.iter().copied().collect(),
        }
    }
}
