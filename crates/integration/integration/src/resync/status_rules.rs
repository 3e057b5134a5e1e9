//! Stores a scan for a sink that misses events because of its rules. The scan waits while the sink has no status rule.

use super::scans_of_group;
use crate::{Integration, leader::GroupLeader};
use rollcall_contracts::EventKind;
use rollcall_inbox::SpoolChange;
use rollcall_resources::integration::sinks_of_event;
use std::{collections::BTreeSet, sync::Arc};

/// The sinks that get connects and disconnects, at one moment.
pub(crate) struct StatusRules {
    both: BTreeSet<Arc<str>>,
    either: BTreeSet<Arc<str>>,
}

impl StatusRules {
    pub(crate) fn of(node: &Integration) -> Self {
        let rules = node.rules.load_full();
        let connects = sinks_of_event(rules.iter(), EventKind::Connected);
        let disconnects = sinks_of_event(rules.iter(), EventKind::Disconnected);
        StatusRules { both: &connects & &disconnects, either: &connects | &disconnects }
    }

    /// Returns `None` if the group's history already reflects these rules.
    pub(super) fn change(&self, leader: &GroupLeader) -> Option<SpoolChange> {
        let from = leader.inspect(|spools| spools.rule_history().clone());
        let mut to = from.clone();
        let changed = to.observe(&self.both, &self.either);
        if to == from {
            return None;
        }

        let updates = changed.iter().flat_map(|sink| scans_of_group(leader, sink)).collect();
        Some(SpoolChange::RuleHistory { from, to }.with_resyncs(updates))
    }

    /// Makes one attempt. Returns `None` unless the history reflects these rules afterwards.
    pub(crate) async fn store(&self, leader: &GroupLeader) -> Option<()> {
        let Some(change) = self.change(leader) else { return Some(()) };
        // Another task may have stored the same change first.
        let is_applied = leader.try_change(change).await?;
        (is_applied || self.change(leader).is_none()).then_some(())
    }
}
