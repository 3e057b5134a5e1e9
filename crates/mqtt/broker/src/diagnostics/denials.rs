//! Explains a denial to an operator: what the client tried, and which rule or limit denied it.

use crate::{
    connection::Connection,
    permissions::{is_reserved, target_client},
    record_fields::truncated,
};
use rollcall_contracts::{Account, Admission, Explanation, PermissionRequest, RefusalDetail, RefusedAction};
use rollcall_types::{Message, Subscription};
use std::net::IpAddr;

pub(crate) const ACCOUNT_GONE: &str = "the user was deleted, or its certificate was revoked or deactivated";
pub(crate) const CREDENTIAL_REPLACED: &str = "the password or key of its login is no longer valid";

#[derive(Clone, Debug)]
pub struct Denial {
    pub why: String,
    pub detail: RefusalDetail,
}

impl Denial {
    /// Describes a denial that no policy decided.
    #[must_use]
    pub fn new(action: RefusedAction, code: &str, topic: Option<&str>, why: String) -> Self {
        let topic = topic.map(|topic| truncated(topic).to_owned());
        Denial { why, detail: RefusalDetail { action, code: code.to_owned(), topic, rule: None } }
    }

    /// Appends what the broker did about it.
    pub(crate) fn with_consequence(self, consequence: &str) -> Self {
        Denial { why: format!("{}; {consequence}", self.why), ..self }
    }
}

/// A client whose denied action is evaluated again, to find the deciding rule.
pub(crate) struct Requester<'a> {
    pub(crate) admission: &'a dyn Admission,
    pub(crate) account: &'a Account,
    pub(crate) client_id: &'a str,
    pub(crate) source: IpAddr,
    /// The current address of a connection that has migrated.
    pub(crate) migrated_to: Option<IpAddr>,
}

impl<'a> Requester<'a> {
    pub(crate) fn of(connection: &'a Connection, admission: &'a dyn Admission) -> Self {
        let account = &*connection.account;
        let client_id = connection.client_id.as_str();
        Requester { admission, account, client_id, source: connection.source, migrated_to: connection.migrated_to() }
    }

    pub(crate) fn connect_denied(&self) -> Denial {
        let (explanation, from) = self.explain(&PermissionRequest::connect(Some(self.client_id), self.source));
        let (code, prefix) = match explanation.decided_by {
            "block_rule" => ("blocked", "blocked by an operator"),
            _ => ("not_authorized", "not authorized"),
        };
        let why = format!("{prefix}: {} connecting{from}", verdict(&explanation));
        with_rule(Denial::new(RefusedAction::Connect, code, None, why), explanation)
    }

    pub(crate) fn publish_denied(&self, message: &Message) -> Denial {
        self.message_denied(RefusedAction::Publish, "publish_denied", "publishing to", message)
    }

    pub(crate) fn will_denied(&self, message: &Message) -> Denial {
        self.message_denied(RefusedAction::Will, "will_denied", "a will on", message)
    }

    pub(crate) fn subscribe_denied(&self, Subscription { filter, qos, .. }: &Subscription) -> Denial {
        let (explanation, from) = self.explain(&PermissionRequest {
            qos: *qos,
            ..PermissionRequest::subscribe(self.client_id, filter, self.source)
        });
        let why = format!("not authorized: {} subscribing to {:?}{from}", verdict(&explanation), truncated(filter));
        with_rule(Denial::new(RefusedAction::Subscribe, "subscribe_denied", Some(filter), why), explanation)
    }

    fn message_denied(&self, action: RefusedAction, code: &str, attempt: &str, message: &Message) -> Denial {
        let Message { topic, qos, retain, .. } = message;
        if is_reserved(topic) {
            return reserved_topic(action, code, topic);
        }

        let request = PermissionRequest::publish(self.client_id, topic, self.source);
        let request = PermissionRequest { qos: *qos, retain: *retain, payload_bytes: message.payload.len(), ..request };
        let (explanation, from) = self.explain(&request);
        let mut why = format!("not authorized: {} {attempt} {:?}{from}", verdict(&explanation), truncated(topic));

        if self.account.own_rules.is_some() && target_client(topic).is_some() {
            why.push_str("; an ACL allows a point-to-point message only with a rule that names the level p2p");
        }

        with_rule(Denial::new(action, code, Some(topic), why), explanation)
    }

    /// Also returns a phrase with the client's new address, if only that address is denied.
    fn explain(&self, request: &PermissionRequest<'_>) -> (Explanation, String) {
        let explanation = self.admission.explain(self.account, request);
        match self.migrated_to.filter(|_| explanation.allowed) {
            Some(source) => {
                let moved = self.admission.explain(self.account, &PermissionRequest { source, ..*request });
                (moved, format!(" from the new address {source}"))
            }
            None => (explanation, String::new()),
        }
    }
}

pub(crate) fn reserved_topic(action: RefusedAction, code: &str, topic: &str) -> Denial {
    let why = format!("not authorized: only the broker may publish to {:?}", truncated(topic));
    Denial::new(action, code, Some(topic), why)
}

fn with_rule(mut denial: Denial, explanation: Explanation) -> Denial {
    denial.detail.rule = explanation.rule.filter(|_| !explanation.allowed);
    denial
}

/// Returns the subject and verb of a sentence whose object is the denied action.
fn verdict(explanation: &Explanation) -> String {
    match (explanation.decided_by, &explanation.rule) {
        // The rules changed in the meantime.
        _ if explanation.allowed => "an earlier rule denies".to_owned(),
        ("block_rule", Some(rule)) => format!("block rule {rule:?} denies"),
        ("policy" | "default_policy", Some(rule)) => format!("policy {rule:?} denies"),
        ("confinement", Some(rule)) => format!("policy {rule:?} confines the client, and no policy allows"),
        ("confinement", None) => "the login's ACL confines the client, and neither it nor a policy allows".to_owned(),
        ("role", _) => "the role viewer does not allow".to_owned(),
        ("own_rules", _) => "a rule in the client's credentials denies".to_owned(),
        ("client_id_binding", _) => "the user may not use this client id, which rules out".to_owned(),
        _ => "no policy allows".to_owned(),
    }
}
