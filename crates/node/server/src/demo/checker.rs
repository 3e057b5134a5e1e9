//! Checks the nodes' status responses against the expected state.
//!
//! While a client's status is changing, a node may report the old or the new status. Once any node has reported the new
//! status, no later query may return the old one. A status that is not changing must be correct in every response. A
//! 503 or an unreachable node is not a violation; the check is just incomplete.

use std::collections::{BTreeMap, BTreeSet};

/// The status that a node reported for a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum ReportedStatus {
    /// The client is connected to `node`.
    Online {
        node: String,
    },
    Offline,
    /// The query failed. The string contains the reason.
    Unknown(String),
}

/// The name of the node that a client is connected to, or `None` if the client is offline.
pub(super) type ClientLocation = Option<String>;

/// Checks responses against the clients' locations before and after a change.
pub(super) struct StatusChecker {
    expected: BTreeMap<String, ClientLocation>,
    /// The node that each client was connected to before the change. Queries may still return it while the change is in
    /// progress.
    before: BTreeMap<String, ClientLocation>,
    /// The clients whose new status has been reported by at least one node.
    changed: BTreeSet<String>,
}

impl StatusChecker {
    /// Creates a checker from two maps that say where each client is connected, before and after a change. Changes that
    /// were acknowledged before the first query must be in both maps.
    pub(super) fn new(
        before: BTreeMap<String, ClientLocation>,
        expected: BTreeMap<String, ClientLocation>,
    ) -> StatusChecker {
        StatusChecker { expected, before, changed: BTreeSet::new() }
    }

    /// Checks one response. Returns true if it is correct, false if it is unknown or may still change, and an error if
    /// it is wrong. The caller must send queries one at a time and pass the responses in that order.
    pub(super) fn check_response(&mut self, asked: &str, id: &str, seen: &ReportedStatus) -> Result<bool, String> {
        let said: ClientLocation = match seen {
            ReportedStatus::Online { node } => Some(node.clone()),
            ReportedStatus::Offline => None,
            ReportedStatus::Unknown(_) => return Ok(false),
        };

        let truth = self.expected.get(id).cloned().flatten();
        if said == truth {
            self.changed.insert(id.to_owned());
            return Ok(true);
        }

        let before = self.before.get(id).cloned().flatten();
        if said == before && before != truth && !self.changed.contains(id) {
            return Ok(false);
        }

        Err(format!(
            "{asked} reports that {id} is {}, but it is {}",
            describe_location(&said),
            describe_location(&truth)
        ))
    }
}

fn describe_location(truth: &ClientLocation) -> String {
    match truth {
        Some(node) => format!("online on {node}"),
        None => "offline".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::{ClientLocation, ReportedStatus, StatusChecker};
    use std::collections::BTreeMap;

    fn map(entries: &[(&str, Option<&str>)]) -> BTreeMap<String, ClientLocation> {
        entries.iter().map(|(id, node)| ((*id).to_owned(), node.map(str::to_owned))).collect()
    }

    fn online(node: &str) -> ReportedStatus {
        ReportedStatus::Online { node: node.to_owned() }
    }

    #[test]
    fn an_unchanged_status_must_always_be_correct() {
        let mut verdict = StatusChecker::new(map(&[("a", Some("n1"))]), map(&[("a", Some("n1"))]));
        assert_eq!(verdict.check_response("n2", "a", &online("n1")), Ok(true));
        assert_eq!(verdict.check_response("n2", "a", &ReportedStatus::Unknown("503".to_owned())), Ok(false));
        assert_eq!(
            verdict.check_response("n2", "a", &ReportedStatus::Offline),
            Err("n2 reports that a is offline, but it is online on n1".to_owned())
        );
        assert!(verdict.check_response("n2", "a", &online("n3")).is_err());
    }

    #[test]
    fn a_status_change_may_lag_but_never_reverts() {
        let mut verdict = StatusChecker::new(map(&[("a", Some("n3"))]), map(&[("a", None)]));
        assert_eq!(verdict.check_response("n1", "a", &online("n3")), Ok(false));
        assert!(verdict.check_response("n1", "a", &online("n2")).is_err());
        assert_eq!(verdict.check_response("n2", "a", &ReportedStatus::Offline), Ok(true));
        assert_eq!(verdict.check_response("n1", "a", &ReportedStatus::Unknown("503".to_owned())), Ok(false));
        assert!(verdict.check_response("n1", "a", &online("n3")).is_err());
    }

    #[test]
    fn an_unknown_client_is_offline() {
        let mut verdict = StatusChecker::new(BTreeMap::new(), BTreeMap::new());
        assert_eq!(verdict.check_response("n1", "x", &ReportedStatus::Offline), Ok(true));
        assert!(verdict.check_response("n1", "x", &online("n1")).is_err());
    }
}
