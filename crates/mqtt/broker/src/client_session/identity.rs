//! Encodes the identity of a session's last client for storage in its inbox. The encoding holds the data needed to
//! authorize subscriptions, and no secrets.

use crate::client_session::SessionIdentity;
use rollcall_cluster::{CertificateFields, CredentialRules, Policy};
use rollcall_contracts::{Account, AccountOrigin, FINGERPRINT_BYTES, Role};
use rollcall_types::ClusterTime;
use serde::{Deserialize, Serialize};
use std::{net::IpAddr, sync::Arc};

/// The format version, stored as the first byte.
const VERSION: u8 = 1;

/// Precedes the rules of an HTTP or PostgreSQL login, which come last. The marker is an invalid varint, so it never
/// decodes as a time.
const BACKEND_MARKER: &[u8] = &[0xff; 10];

/// A client's identity as stored in its inbox. It omits the user name, which the inbox already stores.
/// [`Account::created_after`] is appended if it is set.
#[derive(Serialize, Deserialize)]
struct StoredIdentity {
    #[serde(with = "StoredRole")]
    role: Role,
    #[serde(with = "StoredOrigin")]
    origin: AccountOrigin,
    superuser: bool,
    source: IpAddr,
    own_rules: Option<Vec<Policy>>,
    certificate: Option<CertificateFields>,
    registered_certificate: Option<[u8; FINGERPRINT_BYTES]>,
}

/// Variants are encoded by position, so add new ones only at the end.
#[derive(Serialize, Deserialize)]
#[serde(remote = "Role")]
enum StoredRole {
    Client,
    Viewer,
    Operator,
    Admin,
}

/// Variants are encoded by position, so add new ones only at the end.
#[derive(Serialize, Deserialize)]
#[serde(remote = "AccountOrigin")]
enum StoredOrigin {
    Anonymous,
    StoredUser,
    External,
    ApiToken,
    /// This variant and the next one were added in storage format 8.
    Database,
    Service,
}

impl SessionIdentity {
    pub(crate) fn to_bytes(&self) -> Vec<u8> {
        let account = &self.account;
        let rules = account.own_rules.as_deref();
        let stored = StoredIdentity {
            role: account.role,
            origin: account.origin,
            superuser: account.superuser,
            source: self.source,
            own_rules: rules
                .filter(|rules| !rules.is_from_backend())
                .map(|rules| rules.subscription_policies().to_vec()),
            certificate: account.certificate.as_deref().cloned(),
            registered_certificate: account.registered_certificate,
        };

        let mut bytes = postcard::serialize_with_flavor(&stored, vec![VERSION]).unwrap_or_default();
        if let Some(time) = account.created_after {
            bytes = postcard::serialize_with_flavor(&time, bytes).unwrap_or_default();
        }

        if let Some(rules) = rules.filter(|rules| rules.is_from_backend()) {
            bytes.extend_from_slice(BACKEND_MARKER);
            bytes = postcard::serialize_with_flavor(rules.subscription_policies(), bytes).unwrap_or_default();
        }

        bytes
    }

    /// Returns `None` if this release cannot decode the bytes. Use the decoded account only to authorize subscriptions.
    pub(crate) fn from_bytes(username: &str, bytes: &[u8]) -> Option<Self> {
        let (stored, rest) = postcard::take_from_bytes::<StoredIdentity>(bytes.strip_prefix(&[VERSION])?).ok()?;
        let (created_after, rest) = match postcard::take_from_bytes::<ClusterTime>(rest) {
            Ok((time, rest)) => (Some(time), rest),
            Err(_) => (None, rest),
        };

        let own_rules = match rest.strip_prefix(BACKEND_MARKER) {
            Some(encoded) => {
                let policies: Vec<Policy> = postcard::from_bytes(encoded).ok()?;
                Some(CredentialRules::compile(&policies).ok()?.of_backend())
            }
            None => stored.own_rules.as_deref().map(CredentialRules::compile).transpose().ok()?,
        };

        let account = Account {
            username: username.to_owned(),
            role: stored.role,
            origin: stored.origin,
            created_after,
            credential: None,
            superuser: stored.superuser,
            own_rules: own_rules.map(Arc::new),
            certificate: stored.certificate.map(Arc::new),
            registered_certificate: stored.registered_certificate,
            revocable_certificate: None,
            expires_at_ms: None,
            device_properties: None,
            restriction: rollcall_contracts::Restriction::default(),
            api_token: None,
            login: None,
        };

        Some(SessionIdentity { account: Arc::new(account), source: stored.source })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rollcall_cluster::{Action, Effect, RetainCondition};

    fn is_stored_as(account: Account, bytes: &[u8]) {
        let identity = SessionIdentity { account: Arc::new(account), source: IpAddr::from([192, 0, 2, 7]) };
        assert_eq!(identity.to_bytes(), bytes);
        let read = SessionIdentity::from_bytes("ada", bytes).unwrap();
        assert_eq!((read.account, read.source), (identity.account, identity.source));
    }

    #[test]
    fn a_stored_user_takes_twelve_bytes() {
        is_stored_as(Account::stored_user("ada", Role::Operator), &[1, 2, 1, 0, 0, 192, 0, 2, 7, 0, 0, 0]);
    }

    #[test]
    fn a_user_that_was_created_again_is_stored_with_the_deletion_before_it() {
        let created_after = Some(ClusterTime(300));
        let account = Account { created_after, ..Account::stored_user("ada", Role::Operator) };
        is_stored_as(account, &[1, 2, 1, 0, 0, 192, 0, 2, 7, 0, 0, 0, 0xac, 2]);
    }

    #[test]
    fn the_rules_of_a_token_and_the_fields_of_a_certificate_are_kept() {
        let policy = Policy {
            name: "p".into(),
            effect: Effect::Deny,
            actions: vec![Action::Sub],
            resources: vec!["t".into()],
            client_id: None,
            username: None,
            ip: None,
            qos: vec![1],
            retain: RetainCondition::Both,
        };

        let account = Account {
            superuser: true,
            own_rules: Some(Arc::new(CredentialRules::compile(&[policy]).unwrap())),
            certificate: Some(Arc::new(CertificateFields { common_name: Some("c".into()), ..Default::default() })),
            registered_certificate: Some([9; FINGERPRINT_BYTES]),
            ..Account::new("ada", Role::Client)
        };

        let rules = [1, 1, 1, b'p', 1, 1, 2, 1, 1, b't', 0, 0, 0, 1, 1, 3];
        let certificate = [1, 1, 1, b'c', 0, 0, 0, 0, 0];
        is_stored_as(account, &[&[1, 0, 2, 1, 0, 192, 0, 2, 7][..], &rules, &certificate, &[1], &[9; 32]].concat());
    }

    #[test]
    fn the_rules_of_a_backend_are_stored_last() {
        let policy =
            Policy { name: "p".into(), effect: Effect::Deny, actions: vec![Action::Sub], ..Policy::default_policy() };
        let own_rules = Some(Arc::new(CredentialRules::compile(&[policy]).unwrap().of_backend()));
        let without_rules: &[u8] = &[1, 0, 2, 0, 0, 192, 0, 2, 7, 0, 0, 0];
        let rules: &[u8] = &[1, 1, b'p', 1, 1, 2, 0, 0, 0, 0, 3, 0, 1, 2, 3];
        for (created_after, time) in [(None, Vec::new()), (Some(ClusterTime(300)), vec![0xac_u8, 2])] {
            let account = Account { own_rules: own_rules.clone(), created_after, ..Account::new("ada", Role::Client) };
            is_stored_as(account, &[without_rules, time.as_slice(), &[0xff; 10], rules].concat());
        }
    }

    #[test]
    fn the_backend_of_a_login_is_stored() {
        for (origin, byte) in [(AccountOrigin::Database, 4), (AccountOrigin::Service, 5)] {
            let account = Account { origin, ..Account::new("ada", Role::Client) };
            is_stored_as(account, &[1, 0, byte, 0, 0, 192, 0, 2, 7, 0, 0, 0]);
        }
    }

    #[test]
    fn truncated_or_newer_bytes_decode_to_no_identity() {
        for bytes in [&[][..], &[1, 2, 1], &[2, 2, 1, 0, 0, 192, 0, 2, 7, 0, 0, 0]] {
            assert!(SessionIdentity::from_bytes("ada", bytes).is_none());
        }
    }
}
