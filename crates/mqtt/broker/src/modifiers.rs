//! Rewrites the messages and subscriptions of a client whose permissions have modifiers.

use rollcall_cluster::{AccessRequest, Action, CredentialRules, Modifier, Role};
use rollcall_contracts::Account;
use rollcall_session::{RequestedSubscription, RetainHandling};
use rollcall_types::{ClientId, Message, QoS, split_shared};
use std::{net::IpAddr, sync::Arc};

pub(crate) struct Modifiers<'a> {
    rules: Arc<CredentialRules>,
    account: &'a Account,
    client_id: &'a ClientId,
    source: IpAddr,
}

impl<'a> Modifiers<'a> {
    /// Returns `None` if the client's current permissions have no modifiers.
    #[inline]
    pub(crate) fn of(account: &'a Account, client_id: &'a ClientId, source: IpAddr) -> Option<Self> {
        let refreshed = account.refreshed();
        let rules = refreshed.as_deref().unwrap_or(account).own_rules.as_ref()?;
        rules.has_modifiers().then(|| Modifiers { rules: Arc::clone(rules), account, client_id, source })
    }

    /// Returns `None` if the message stays as it is.
    pub(crate) fn rewrite_message(&self, message: &Message) -> Option<Message> {
        let request =
            AccessRequest { retain: message.retain, ..self.request(Action::Pub, &message.topic, message.qos) };
        match self.rules.for_payload(message.payload.len()).modifier_for(&request)? {
            Modifier::Publish(changes) => Some(changes.apply(message)),
            Modifier::Subscribe(_) => None,
        }
    }

    pub(crate) fn can_produce(&self, message: &Message) -> bool {
        self.rules.can_produce(&self.request(Action::Pub, &message.topic, QoS::AtMostOnce), message)
    }

    /// Returns the subscriptions that a request leads to: its replacements, or else itself.
    pub(crate) fn rewrite_subscription(&self, requested: &RequestedSubscription) -> Vec<RequestedSubscription> {
        let shared = split_shared(&requested.filter).map(|(_, filter)| filter);
        let request = self.request(Action::Sub, shared.unwrap_or(&requested.filter), requested.qos);
        let Some(Modifier::Subscribe(filters)) = self.rules.modifier_for(&request) else {
            return vec![requested.clone()];
        };

        let replacement = |(filter, qos): &(String, QoS)| RequestedSubscription {
            filter: filter.clone(),
            qos: *qos,
            no_local: requested.no_local && split_shared(filter).is_none(),
            retain_as_published: requested.retain_as_published,
            retain_handling: if shared.is_some() { RetainHandling::Never } else { requested.retain_handling },
        };

        filters.iter().map(replacement).collect()
    }

    fn request<'r>(&'r self, action: Action, resource: &'r str, qos: QoS) -> AccessRequest<'r> {
        AccessRequest {
            action,
            resource,
            client_id: Some(self.client_id.as_str()),
            username: &self.account.username,
            role: Role::Client,
            ip: self.source.to_canonical(),
            qos,
            retain: false,
            superuser: false,
            credential_rules: None,
            certificate: self.account.certificate.as_deref(),
        }
    }
}
