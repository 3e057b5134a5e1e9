//! What decommissioning a device removes and what it keeps, independently of HTTP.

use crate::check::quoted;
use rollcall_api_model::ChangeFinding;
use rollcall_cluster::Role;
use rollcall_types::ClientId;

const SECTION: &str = "devices";
/// A confirmed plan must have shown these. The other parts come and go with the device's connection.
const IRREVERSIBLE: [&str; 4] = ["user_removed", "certificates_deactivated", "identity_removed", "session_removed"];

#[derive(Default)]
pub(super) struct Plan {
    /// The device's user, and any other user with which it could log in.
    pub(super) users: Vec<(String, UserFate)>,
    /// The certificates to deactivate. Deleting a registration would not block a certificate.
    pub(super) certificates: Vec<String>,
    pub(super) has_identity: bool,
    pub(super) has_keys: bool,
    pub(super) has_record: bool,
    pub(super) is_online: bool,
    /// `None` without a persistent session.
    pub(super) queued_messages: Option<u32>,
    pub(super) fleets: Vec<String>,
    /// The rules of the open alerts.
    pub(super) alerts: Vec<String>,
}

pub(super) enum UserFate {
    /// Removed, unless it changes in the meantime and no longer has this tag.
    Own {
        tag: u64,
    },
    /// Contains examples of the other devices.
    Shared(Vec<ClientId>),
    Privileged(Role),
    /// The device's identity does not name the user.
    Unlinked,
    NotStored,
    Anonymous,
}

impl Plan {
    pub(super) fn own_user(&self) -> Option<(&str, u64)> {
        self.users.iter().find_map(|(name, fate)| match fate {
            UserFate::Own { tag } => Some((name.as_str(), *tag)),
            _ => None,
        })
    }

    pub(super) fn is_empty(&self) -> bool {
        self.removals().is_empty()
    }

    /// Returns a note for each part that is removed, and then a warning for each part that stays.
    pub(super) fn findings(&self, client_id: &str) -> Vec<ChangeFinding> {
        let mut findings = Vec::new();
        for (code, message) in self.removals() {
            let note = ChangeFinding::note(code, SECTION, client_id, message);
            findings.push(if IRREVERSIBLE.contains(&code) { note.with_count(1) } else { note });
        }

        if findings.is_empty() {
            let message = "there is nothing to remove: the client id is unknown, or already decommissioned";
            findings.push(ChangeFinding::warning("unknown_device", SECTION, client_id, message));
        }

        for (code, message) in self.users.iter().filter_map(|(name, fate)| why_kept(name, fate)) {
            findings.push(ChangeFinding::warning(code, SECTION, client_id, message));
        }

        findings
    }

    /// Lists the removed parts for the audit log.
    pub(super) fn summary(&self) -> String {
        self.removals().into_iter().map(|(code, _)| code).collect::<Vec<_>>().join(", ")
    }

    fn removals(&self) -> Vec<(&'static str, String)> {
        let mut removals = Vec::new();
        if self.is_online {
            removals.push(("disconnected", "its connection is closed".to_owned()));
        }

        for (name, fate) in &self.users {
            if matches!(fate, UserFate::Own { .. }) {
                let message = format!("its user {name:?} is removed, because no other device uses it");
                removals.push(("user_removed", message));
            }
        }

        if !self.certificates.is_empty() {
            let message = format!("its certificates are deactivated: {}", quoted(&self.certificates));
            removals.push(("certificates_deactivated", message));
        }

        if self.has_identity {
            let content = if self.has_keys { "labels and keys" } else { "labels" };
            removals.push(("identity_removed", format!("its identity is removed, with its {content}")));
        }

        if let Some(queued) = self.queued_messages {
            removals.push(("session_removed", format!("its persistent session is removed; queued messages: {queued}")));
        }

        if !self.fleets.is_empty() {
            removals.push(("fleets_left", format!("it leaves its fleets: {}", quoted(&self.fleets))));
        }

        if !self.alerts.is_empty() {
            removals.push(("alerts_cleared", format!("its open alerts are cleared: {}", quoted(&self.alerts))));
        }

        if self.has_record {
            removals.push(("record_removed", "the record of its last connection is removed".to_owned()));
        }

        removals
    }
}

/// Returns the name as an argument of a command, or a placeholder if it is not safe to paste into a shell.
fn as_argument(name: &str) -> &str {
    let is_plain = name.chars().all(|character| character.is_alphanumeric() || "-_.@:/".contains(character));
    if is_plain && !name.starts_with('-') { name } else { "NAME" }
}

fn why_kept(name: &str, fate: &UserFate) -> Option<(&'static str, String)> {
    let argument = as_argument(name);
    let stays = |why: String| {
        format!(
            "the user {name:?} stays, because {why}; the device can come back with it until you run \
             `rollcall users remove {argument}`, which locks out all its clients"
        )
    };

    Some(match fate {
        UserFate::Own { .. } => return None,
        UserFate::Shared(others) => {
            let examples = quoted(others.iter().map(ClientId::as_str));
            ("user_shared", stays(format!("other devices use it ({examples})")))
        }
        UserFate::Privileged(role) => ("user_privileged", stays(format!("its role is {}, not client", role.name()))),
        UserFate::Unlinked => ("user_unlinked", stays("no identity names it as this device's user".to_owned())),
        UserFate::NotStored => (
            "user_not_stored",
            format!(
                "the user {name:?} is not stored in this cluster; the device can come back until you revoke its \
                 credential where it was issued"
            ),
        ),
        UserFate::Anonymous => {
            ("anonymous", "the device connected without a credential, so it can come back".to_owned())
        }
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn plan_with(fate: UserFate) -> Plan {
        Plan { users: vec![("u".to_owned(), fate)], has_record: true, ..Plan::default() }
    }

    #[test]
    fn only_an_own_user_is_removed_and_every_other_has_a_warning() {
        let own = plan_with(UserFate::Own { tag: 7 });
        assert_eq!(own.own_user(), Some(("u", 7)));
        assert_eq!(own.summary(), "user_removed, record_removed");
        assert!(!own.findings("d").iter().any(ChangeFinding::is_warning));

        for (fate, why) in [
            (UserFate::Shared(vec![ClientId::new("e").unwrap()]), "other devices use it (\"e\")"),
            (UserFate::Privileged(Role::Admin), "its role is admin"),
            (UserFate::Unlinked, "no identity names it"),
            (UserFate::NotStored, "is not stored"),
            (UserFate::Anonymous, "without a credential"),
        ] {
            let plan = plan_with(fate);
            assert_eq!(plan.own_user(), None);

            let last = plan.findings("d").pop().unwrap();
            assert!(
                last.is_warning() && last.message.contains(why) && last.message.contains("can come back"),
                "{last}"
            );
        }
    }

    #[test]
    fn a_kept_user_comes_with_a_command_that_is_safe_to_paste() {
        for (name, argument) in [("v-2", "v-2"), ("a; b", "NAME"), ("--all", "NAME")] {
            let (_, message) = why_kept(name, &UserFate::Unlinked).unwrap();
            assert!(message.contains(&format!("`rollcall users remove {argument}`")), "{message}");
        }
    }

    #[test]
    fn a_plan_without_removals_says_so() {
        let plan = Plan { has_record: false, ..plan_with(UserFate::Unlinked) };
        assert!(plan.is_empty());

        let codes: Vec<_> = plan.findings("d").into_iter().map(|finding| finding.code).collect();
        assert_eq!(codes, ["unknown_device", "user_unlinked"]);
    }
}
