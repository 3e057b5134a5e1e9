//! The fleets and `silent` rules that may apply to a client. Only its partition knows an identity's current properties,
//! and decides whether the client is a member.

use rollcall_fleets::{AlertCondition, AlertRule, Definitions, Selector};
use rollcall_presence::is_tool_client_id;

pub(super) struct Thresholds {
    pub(super) revision: u64,
    /// Each fleet with the duration of its shortest `silent` rule, ordered by that. Fleets without one come last.
    fleets: Vec<(Option<u64>, Selector)>,
}

impl Thresholds {
    pub(super) fn of(definitions: &Definitions) -> Self {
        let silent_ms = |rule: &AlertRule| match rule.condition {
            AlertCondition::Silent { for_s } => Some(u64::from(for_s) * 1000),
            _ => None,
        };

        let mut fleets: Vec<(Option<u64>, Selector)> = Vec::new();
        for fleet in &definitions.fleets {
            let rules = definitions.rules.iter().filter(|rule| rule.fleet == fleet.name);
            fleets.push((rules.filter_map(silent_ms).min(), fleet.selector.clone()));
        }

        fleets.sort_by_key(|(duration_ms, _)| duration_ms.unwrap_or(u64::MAX));
        Thresholds { revision: definitions.revision, fleets }
    }

    pub(super) fn has_fleets(&self) -> bool {
        !self.fleets.is_empty()
    }

    pub(super) fn shortest_ms(&self) -> Option<u64> {
        self.fleets.first()?.0
    }

    pub(super) fn may_be_member(&self, client_id: &str, user: &str) -> bool {
        self.fleets.iter().any(|(_, selector)| may_select(selector, client_id, user))
    }

    /// Returns the shortest duration. The partition's timers cover the longer ones.
    pub(super) fn for_client(&self, client_id: &str, user: &str) -> Option<u64> {
        let mut with_rule = self.fleets.iter().take_while(|(duration_ms, _)| duration_ms.is_some());
        with_rule.find(|(_, selector)| may_select(selector, client_id, user))?.0
    }
}

fn may_select(selector: &Selector, client_id: &str, user: &str) -> bool {
    selector.matches_client(client_id, Some(user)) && !is_tool_client_id(client_id)
}
