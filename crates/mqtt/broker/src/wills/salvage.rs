//! Builds the messages for wills and events without a running node, for a backup from data directories.

use crate::{
    client_session::SessionIdentity,
    events::Events,
    wills::{Wills, permission::message_unless_denied},
};
use rollcall_cluster::{
    AccessRequest, Action, AnonymousAccess, ClusterState, CompiledPolicies, Effect, PasswordStatus, Role,
};
use rollcall_contracts::{AccountOrigin, Credential, FeedEvent};
use rollcall_inbox::Publish;
use rollcall_presence::FeedEntry;
use rollcall_types::{ClientId, Message, PartitionId};
use std::cell::OnceCell;

/// Compiles the policies once, so all calls must pass the same cluster state.
#[derive(Default)]
pub struct SalvagedFeedMessages {
    policies: OnceCell<CompiledPolicies>,
}

impl SalvagedFeedMessages {
    /// Returns `None` for a will whose user was deleted or password was replaced, or that the access rules no longer allow.
    #[must_use]
    pub fn message(&self, cluster: &ClusterState, partition: PartitionId, entry: &FeedEntry) -> Option<Publish> {
        let Some(will) = entry.transition.will() else {
            let node = cluster.member(entry.owner.node).map(|member| &member.name);
            let event = FeedEvent::from_entry(partition, entry, node)?;
            return Some(Events::message_for_inboxes(event.kind().topic(), event.to_json()));
        };

        let message = message_unless_denied(will, |message, owner, access_version| {
            let account = &owner.account;
            let is_deleted = account.origin == AccountOrigin::StoredUser
                && cluster.deleted_users().last_deletion(&account.username) > account.created_after;
            let have_rules_changed = cluster.permissions_revision() > access_version;

            let is_replaced = match (&account.credential, cluster.passwords(&account.username)) {
                (Some(Credential::Password(id)), Some(passwords)) => passwords.status(*id) == PasswordStatus::Replaced,
                _ => false,
            };

            is_deleted
                || is_replaced
                || (have_rules_changed && !self.may_publish(cluster, &entry.client_id, &owner, message))
        })?;

        Some(Wills::message_for_inboxes(partition, entry, &message))
    }

    /// A data directory lacks the node's settings, so this assumes the strictest ones.
    fn may_publish(
        &self,
        cluster: &ClusterState,
        client_id: &ClientId,
        owner: &SessionIdentity,
        will: &Message,
    ) -> bool {
        let policies = self.policies.get_or_init(|| cluster.compile_policies(Effect::Deny));
        let account = &owner.account;
        let stored_user = cluster.user(&account.username).filter(|_| account.origin == AccountOrigin::StoredUser);
        let request = AccessRequest {
            action: Action::Pub,
            resource: &will.topic,
            client_id: Some(client_id.as_str()),
            username: &account.username,
            role: stored_user.map_or(Role::Client, |user| user.role),
            ip: owner.source.to_canonical(),
            qos: will.qos,
            retain: will.retain,
            superuser: account.superuser,
            credential_rules: account.own_rules.as_deref().map(|rules| rules.for_payload(will.payload.len())),
            certificate: account.certificate.as_deref(),
        };

        if account.origin == AccountOrigin::Anonymous {
            return policies.decide_anonymous(&request, AnonymousAccess::ExplicitOnly).allowed;
        }

        policies.decide(&request).allowed
    }
}
