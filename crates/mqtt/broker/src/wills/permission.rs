//! Checks the permission to publish a will. It is checked at CONNECT, and again by each node that delivers the due
//! will.

use crate::{
    client_session::SessionIdentity,
    diagnostics::{
        denials::{ACCOUNT_GONE, CREDENTIAL_REPLACED, Denial, Requester},
        refusals::DeniedClient,
    },
    modifiers::Modifiers,
    permissions::Permissions,
    wills::Wills,
};
use rollcall_cluster::{CredentialRules, DecidedBy, PasswordId};
use rollcall_contracts::{Account, AccountOrigin, Credential, Loss, LossReason, PermissionRequest, RefusedAction};
use rollcall_presence::{set_will_owner, split_will_owner};
use rollcall_types::{ClientId, Epoch, Message, Will};
use serde::{Deserialize, Serialize};
use std::{
    net::{IpAddr, SocketAddr},
    sync::Arc,
};

/// The identity that is stored with a will, so that its permission can be checked again.
#[derive(Serialize, Deserialize)]
struct WillOwner<'a> {
    /// The version of the access rules that allowed the will at CONNECT.
    access_version: u64,
    username: &'a str,
    /// The output of [`SessionIdentity::to_bytes`].
    identity: &'a [u8],
}

/// Follows the [`WillOwner`] if a refresh has denied the will. Added in storage format 8.
const REVOKED: u8 = 1;

/// Follows the [`WillOwner`] and precedes the number of the login's password, unless that is 0. Added in storage
/// format 11, before which every number is 0.
const PASSWORD_NUMBER: u8 = 2;

/// Returns the owner, and the version of the access rules that allowed the will.
fn decode_owner(owner: &[u8]) -> Option<(SessionIdentity, u64)> {
    let (WillOwner { access_version, username, identity }, rest) = postcard::take_from_bytes(owner).ok()?;
    let mut identity = SessionIdentity::from_bytes(username, identity)?;

    if identity.account.origin == AccountOrigin::StoredUser {
        let number = rest.strip_prefix(&[PASSWORD_NUMBER]).and_then(|bytes| postcard::from_bytes(bytes).ok());
        let password = PasswordId::from_number(number.unwrap_or(0));
        Arc::make_mut(&mut identity.account).credential = Some(Credential::Password(password));
    }

    Some((identity, access_version))
}

fn is_revoked_by_refresh(owner: &[u8]) -> bool {
    postcard::take_from_bytes::<WillOwner<'_>>(owner).is_ok_and(|(_, rest)| rest == [REVOKED])
}

/// Returns the message of a will without its owner. `is_denied` gets that owner, and the version of the access rules
/// that allowed the will.
pub(super) fn message_unless_denied(
    will: &Will,
    is_denied: impl FnOnce(&Message, SessionIdentity, u64) -> bool,
) -> Option<Message> {
    let (message, owner) = split_will_owner(will);
    let is_revoked = owner.and_then(|owner| {
        let (identity, access_version) = decode_owner(&owner)?;
        Some(is_denied(&message, identity, access_version) || is_revoked_by_refresh(&owner))
    });

    (is_revoked != Some(true)).then_some(message)
}

impl Wills {
    /// Adds the owner's identity to the will of an authorized CONNECT, so that the will can be checked again when it is
    /// due.
    pub(crate) fn attach_owner(&self, mut will: Will, client_id: &ClientId, account: &Account, source: IpAddr) -> Will {
        let owner = self.encode_owner(&will.message, client_id, account, source);
        set_will_owner(&mut will, &owner);
        will
    }

    /// Stores refreshed permissions with the pending will of this epoch. Returns `None` if that is not confirmed.
    pub(crate) async fn replace_owner(
        &self,
        client_id: &ClientId,
        epoch: Epoch,
        identity: &SessionIdentity,
    ) -> Option<()> {
        let Some(will) = self.store.pending_will(client_id.clone()).await.ok()? else { return Some(()) };
        let owner = self.encode_owner(&will.message, client_id, &identity.account, identity.source);
        self.store.record_will_owner(client_id, epoch, owner).ok()?.await.ok().map(drop)
    }

    fn encode_owner(&self, message: &Message, client_id: &ClientId, account: &Account, source: IpAddr) -> Vec<u8> {
        let mut account = account.clone();
        let mut is_revoked = false;

        // Only a refresh changes the rules in a client's credentials, so store their decision on this will, not the
        // rules themselves.
        if let Some(is_from_backend) = account.own_rules.as_deref().map(CredentialRules::is_from_backend) {
            let request = PermissionRequest {
                qos: message.qos,
                retain: message.retain,
                payload_bytes: message.payload.len(),
                ..PermissionRequest::publish(client_id.as_str(), &message.topic, source)
            };

            let decision = self.admission.explain(&account, &request);
            if decision.decided_by == DecidedBy::CredentialRules.name() {
                // A will is stored as its modifier has rewritten it.
                let is_allowed = decision.allowed
                    || Modifiers::of(&account, client_id, source)
                        .is_some_and(|modifiers| modifiers.can_produce(message));
                account.superuser = is_allowed;
                is_revoked = !is_allowed;
            }

            // An empty list keeps the default policy from allowing the will.
            let empty = CredentialRules::compile(&[]).ok();
            account.own_rules = empty.map(|rules| Arc::new(if is_from_backend { rules.of_backend() } else { rules }));
        }

        let identity = SessionIdentity { account: Arc::new(account), source };
        let owner = WillOwner {
            access_version: self.admission.access_version(),
            username: &identity.account.username,
            identity: &identity.to_bytes(),
        };

        let mut bytes = postcard::to_vec(&owner).unwrap_or_default();
        if is_revoked {
            bytes.push(REVOKED);
        } else if let Some(Credential::Password(PasswordId { number: number @ 1.., .. })) = identity.account.credential
        {
            bytes = postcard::serialize_with_flavor(&(PASSWORD_NUMBER, number), bytes).unwrap_or_default();
        }

        bytes
    }

    /// Returns the message of a due will, unless its user was deleted, its password was replaced, or it may no longer be
    /// published. A will that was stored without an owner is always returned.
    #[must_use]
    pub fn message_if_authorized(&self, client_id: &ClientId, will: &Will) -> Option<Message> {
        message_unless_denied(will, |message, SessionIdentity { account, source }, access_version| {
            // A lagging node must not apply rules that are older than those that allowed the will.
            let is_current = self.admission.access_version() >= access_version;
            let is_denied = is_current && !self.admission.may_publish(&account, client_id.as_str(), message, source);

            // The thief of a password would otherwise get one more message through.
            let is_replaced = is_current && self.admission.is_credential_replaced(&account);
            is_denied || is_replaced || self.admission.is_deleted(&account)
        })
    }

    /// Returns the user name and the address of the client that set a will, if the will has them.
    #[must_use]
    pub fn owner_of(will: &Will) -> Option<(String, IpAddr)> {
        let owner = split_will_owner(will).1?;
        let WillOwner { username, identity, .. } = postcard::from_bytes(&owner).ok()?;
        SessionIdentity::from_bytes(username, identity).map(|identity| (username.to_owned(), identity.source))
    }

    /// Counts and records a will that [`Wills::message_if_authorized`] rejected. One node calls it for each will.
    pub fn record_unauthorized(&self, client_id: &ClientId, will: &Will) {
        let (message, owner) = split_will_owner(will);
        let is_revoked = owner.as_deref().is_some_and(is_revoked_by_refresh);
        let identity = owner.and_then(|owner| decode_owner(&owner)).map(|(identity, _)| identity);

        // Deleting a user or replacing its password is a request to discard its wills.
        let is_deleted = identity.as_ref().is_some_and(|identity| self.admission.is_deleted(&identity.account));
        let is_replaced =
            identity.as_ref().is_some_and(|identity| self.admission.is_credential_replaced(&identity.account));
        let is_lost = !is_deleted && !is_replaced && self.publisher.is_guaranteed(client_id, &message);
        self.metrics.record_loss(Loss::of_client(LossReason::WillDenied, client_id).guaranteed_if(is_lost), 1);
        let Some(SessionIdentity { account, source }) = identity else { return };

        let client_id = client_id.as_str();
        let denial = match is_deleted {
            true => Denial::new(RefusedAction::Will, "will_denied", Some(&message.topic), ACCOUNT_GONE.into()),
            false if is_replaced => {
                Denial::new(RefusedAction::Will, "will_denied", Some(&message.topic), CREDENTIAL_REPLACED.into())
            }
            false if is_revoked => {
                let why = "not authorized: a refresh of the login did not confirm the permission".into();
                Denial::new(RefusedAction::Will, "will_denied", Some(&message.topic), why)
            }
            false => Requester { admission: &*self.admission, account: &account, client_id, source, migrated_to: None }
                .will_denied(&message),
        };

        let address = SocketAddr::new(source, 0).to_string();
        let client = DeniedClient { address, client_id: Some(client_id), username: Some(&account.username) };
        self.refusals.record(client, denial.with_consequence("the will was not published"));
    }
}
