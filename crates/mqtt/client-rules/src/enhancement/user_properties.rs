//! Collects the user properties that the matching rules add to one message. Conditions and subscribers read the last
//! property of a name, so that one must come from the winning rule, and never from the publisher.

use super::actions::{CompiledActions, Renderer};
use std::collections::BTreeSet;

/// The limit for the keys and values that all rules together add to one message.
pub const ADDED_USER_PROPERTY_BYTES_MAX: usize = 128 * 1_024;

#[derive(Default)]
pub(super) struct AddedUserProperties {
    pairs: Vec<(String, String)>,
    bytes: usize,
    /// The keys whose value could not be set.
    skipped: BTreeSet<String>,
}

impl AddedUserProperties {
    /// Must be called in priority order, so that the limit leaves out the properties of the losing rules.
    pub(super) fn add_rule(&mut self, actions: &CompiledActions, renderer: &mut Renderer<'_>) {
        let before = self.pairs.len();
        for (key, value) in &actions.user_properties {
            let Some(key) = renderer.user_property_key(key) else { continue };
            let has_space = self.bytes < ADDED_USER_PROPERTY_BYTES_MAX;
            let value = has_space.then(|| renderer.user_property_value(&key, value)).flatten();
            self.bytes += value.as_ref().map_or(0, |value| key.len() + value.len());

            match value.filter(|_| self.bytes <= ADDED_USER_PROPERTY_BYTES_MAX) {
                Some(value) => self.pairs.push((key, value)),
                None => drop(self.skipped.insert(key)),
            }
        }

        let count = self.pairs.len() - before;
        self.pairs.rotate_right(count);
    }

    /// Returns the publisher's properties, followed by the added ones.
    pub(super) fn after(mut self, own: &[(String, String)]) -> Vec<(String, String)> {
        self.pairs.splice(..0, own.iter().filter(|(key, _)| !self.skipped.contains(key)).cloned());
        self.pairs
    }
}
