//! The set of topic filters to which one session is subscribed.

use std::collections::BTreeSet;

/// A session's filters, each identified by the trie node at which it ends. A single filter needs no heap allocation.
#[derive(Clone, Debug)]
pub(crate) enum Filters {
    One(u32),
    #[allow(clippy::box_collection)] // boxing keeps the enum small
    Many(Box<BTreeSet<u32>>),
}

impl Filters {
    pub(crate) fn insert(&mut self, node: u32) {
        match self {
            Filters::One(present) => *self = Filters::Many(Box::new(BTreeSet::from([*present, node]))),
            Filters::Many(many) => {
                many.insert(node);
            }
        }
    }

    /// Removes a filter. Returns true if no filters remain.
    pub(crate) fn remove(&mut self, node: u32) -> bool {
        match self {
            Filters::One(present) => *present == node,
            Filters::Many(many) => {
                many.remove(&node);
                many.is_empty()
            }
        }
    }

    pub(crate) fn len(&self) -> usize {
        match self {
            Filters::One(_) => 1,
            Filters::Many(many) => many.len(),
        }
    }

    pub(crate) fn nodes(&self) -> Vec<u32> {
        match self {
            Filters::One(node) => vec![*node],
            Filters::Many(many) => many.iter().copied().collect(),
        }
    }
}
