//! Decides whether a finding of the import explains something that only Mosquitto permits. The finding must concern
//! that topic and client; a general note explains no lost message.

use super::case::Client;
use super::observe::{Fact, REMOTE};
use serde_json::Value;

const POINT_TO_POINT: &str = "+/p2p/+/#";

pub(super) struct Finding {
    reason: String,
    is_skipped: bool,
    /// The last word of the reported line, which in an ACL is its filter.
    filter: String,
    /// The user whose block of the ACL contains the line, or `None` for a pattern.
    user: Option<String>,
}

pub(super) fn findings(report: &Value) -> Vec<Finding> {
    let read = |finding: &Value| {
        let text = std::fs::read_to_string(finding["file"].as_str().unwrap()).unwrap();
        let lines: Vec<&str> = text.lines().take(finding["line"].as_u64().unwrap_or(0) as usize).collect();
        let line = lines.last().copied().unwrap_or_default();
        let user = lines.iter().rev().find_map(|line| line.strip_prefix("user ")).unwrap_or_default();
        Finding {
            reason: finding["reason"].as_str().unwrap().to_owned(),
            is_skipped: finding["severity"] == "skipped",
            filter: line.rsplit(' ').next().unwrap_or_default().to_owned(),
            user: line.starts_with("topic ").then(|| user.to_owned()),
        }
    };

    report["findings"].as_array().unwrap().iter().map(read).collect()
}

impl Finding {
    pub(super) fn explains(&self, fact: &Fact) -> bool {
        match fact {
            Fact::Login(user, _) => user.is_some() && self.reason.contains("rejects names that it does not know"),
            Fact::LoginWithWill(_) => self.reason.contains("its will's topic cannot connect"),
            Fact::Publish(client, topic) => self.restricts(*client, topic),
            Fact::Delivery { from, sent, to, received, .. } => {
                // An echo of a local message is incoming too.
                let drops_incoming = (*from == REMOTE || received.as_str() != *sent)
                    && self.reason.contains("incoming messages for +/p2p/+/#");
                (drops_incoming && matches(POINT_TO_POINT, received))
                    || self.restricts(*from, sent)
                    || self.restricts(*to, received)
            }
        }
    }

    /// Returns true if the finding explains one additional copy of a message that Mosquitto delivers too.
    pub(super) fn explains_duplicate(&self, fact: &Fact) -> bool {
        let Fact::Delivery { to: (_, id), received, .. } = fact else { return false };
        self.reason.contains("twice if it subscribes") && received.ends_with(&format!("/p2p/{id}"))
    }

    fn restricts(&self, client: Client, topic: &str) -> bool {
        let (user, id) = client;
        if client == REMOTE {
            return false;
        }

        if self.reason.contains(POINT_TO_POINT) {
            return self.reason.contains("is denied") && matches(POINT_TO_POINT, topic);
        }

        if self.user.as_deref().is_some_and(|owner| owner != user) {
            return false;
        }

        if let Some((_, denied)) = self.reason.split_once("so all of ") {
            matches(denied.trim_end_matches(" is denied"), topic)
        } else if self.reason.contains("contains a slash") {
            let filter = self.filter.replace("%u", user).replace("%c", id);
            filter.split('/').count() > self.filter.split('/').count() && matches(&filter, topic)
        } else if self.reason.contains("with an empty %u") {
            user.is_empty() && matches(&self.filter.replace("%u", "").replace("%c", id), topic)
        } else if self.reason.contains("also denies topics that start with $") {
            topic.starts_with('$') && matches(&self.filter, topic)
        } else {
            self.is_skipped && matches(&self.filter, topic)
        }
    }
}

fn matches(filter: &str, topic: &str) -> bool {
    let mut levels = topic.split('/');
    for part in filter.split('/') {
        if part == "#" {
            return true;
        }
        if levels.next().is_none_or(|level| part != "+" && part != level) {
            return false;
        }
    }

    levels.next().is_none()
}

#[test]
fn a_finding_explains_only_its_own_user_and_topic() {
    let finding = Finding { reason: String::new(), is_skipped: true, filter: "a/*".into(), user: Some("ann".into()) };
    assert!(finding.explains(&Fact::Publish(("ann", "x"), "a/*")));
    assert!(!finding.explains(&Fact::Publish(("bob", "x"), "a/*")));
    assert!(!finding.explains(&Fact::Publish(("ann", "x"), "a/b")));
}
