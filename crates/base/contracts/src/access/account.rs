//! An authenticated user: its name, its role and the other attributes that came with its credentials.

use crate::{ClientCertificate, FINGERPRINT_BYTES, SavedLogin};
use rollcall_cluster::{ApiToken, CertificateFields, CredentialRules, PasswordId, Restriction};
use rollcall_identities::Properties;
use rollcall_types::ClusterTime;
use std::{fmt, sync::Arc};

/// A user's permission level on the management API. `Client` may only use the data plane.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Hash)]
pub enum Role {
    /// The role of devices and back ends, which may use MQTT and the status query as the policies allow.
    Client,
    /// May read the management API.
    Viewer,
    /// May read the management API, kick clients and drain nodes.
    Operator,
    /// May use the whole management API.
    Admin,
}

/// How a user was authenticated.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
pub enum AccountOrigin {
    /// The client presented no credentials.
    Anonymous,
    /// A user stored in the cluster. Deleting the user closes its connections.
    StoredUser,
    /// Authenticated by a certificate or a signed token.
    External,
    /// Authenticated by a management API token.
    ApiToken,
    /// Authenticated by a database whose queries need only what a session stores, so any node can refresh it.
    Database,
    /// Authenticated by a backend that needs the client's credentials for a refresh.
    Service,
}

/// The secret behind a login, if it can be replaced while the user stays.
#[derive(Clone, PartialEq, Eq)]
pub enum Credential {
    /// A password of a stored user.
    Password(PasswordId),
    /// The key of a device identity that signed the token.
    DeviceKey(Box<[u8]>),
    /// The tag of the key in a fetched key set that signed the token.
    SigningKey(u64),
}

impl fmt::Debug for Credential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Credential(…)")
    }
}

/// An authenticated user. Its `Debug` output contains no secrets.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Account {
    /// The user name, which is empty for an anonymous client.
    pub username: String,
    pub role: Role,
    pub origin: AccountOrigin,
    /// For a user stored in the cluster, when a user with this name was last deleted before this login
    /// ([`crate::Admission::last_deletion`]). A later deletion invalidates this `Account`, even if a user with the same
    /// name is created again.
    pub created_after: Option<ClusterTime>,
    /// The connection closes when this credential is replaced. Sessions do not store it, because they belong to the user.
    pub credential: Option<Credential>,
    /// A superuser bypasses policies, but not the restrictions that apply to every client.
    pub superuser: bool,
    /// Precompiled rules from the credentials (a token's ACL claim). They are evaluated before the cluster's policies,
    /// and the first match decides.
    pub own_rules: Option<Arc<CredentialRules>>,
    /// Fields of the verified client certificate, used for policy variables and client id binding.
    pub certificate: Option<Arc<CertificateFields>>,
    /// Fingerprint of the registered certificate that authenticated the user, if any. The connection is closed when
    /// that certificate is no longer active.
    pub registered_certificate: Option<[u8; FINGERPRINT_BYTES]>,
    /// The certificate of the connection, even beside a password. The account ends if it is revoked or deactivated.
    /// Sessions do not store it.
    pub revocable_certificate: Option<Arc<ClientCertificate>>,
    /// When the credentials expire, in wall-clock milliseconds since the Unix epoch; `None` for never. At that time the
    /// connection is closed with `authentication_expired`.
    pub expires_at_ms: Option<u64>,
    /// Set if a device identity authenticated the client. These user properties are added to its messages.
    pub device_properties: Option<Properties>,
    /// Set if a refresh can replace `superuser` and `own_rules`. Sessions do not store it.
    pub login: Option<Arc<SavedLogin>>,
    /// Only HTTP credentials can be restricted, so sessions do not store it.
    pub restriction: Restriction,
    /// The stored API token or single sign-on session that authenticated the caller.
    pub api_token: Option<Arc<ApiToken>>,
}

impl Account {
    /// The user name recorded for changes made by a caller that authenticated with the cluster secret.
    pub const SECRET_HOLDER: &str = "cluster-secret";

    /// Creates an externally authenticated user with no optional attributes.
    #[must_use]
    pub fn new(username: impl Into<String>, role: Role) -> Self {
        Account {
            username: username.into(),
            role,
            origin: AccountOrigin::External,
            created_after: None,
            credential: None,
            superuser: false,
            own_rules: None,
            certificate: None,
            registered_certificate: None,
            revocable_certificate: None,
            expires_at_ms: None,
            device_properties: None,
            login: None,
            restriction: Restriction::default(),
            api_token: None,
        }
    }

    #[must_use]
    pub fn stored_user(username: impl Into<String>, role: Role) -> Self {
        Account { origin: AccountOrigin::StoredUser, ..Account::new(username, role) }
    }

    /// Returns true if the client logged in with a key that its device identity no longer has.
    #[must_use]
    pub fn has_lost_device_key(&self, identity: Option<&rollcall_identities::Identity>) -> bool {
        let Some(Credential::DeviceKey(key)) = &self.credential else { return false };

        identity.is_none_or(|identity| identity.keys().all(|valid| *valid != **key))
    }

    /// Creates the administrator that a caller becomes by proving a cluster secret.
    #[must_use]
    pub fn secret_holder() -> Self {
        Account { origin: AccountOrigin::ApiToken, ..Account::new(Self::SECRET_HOLDER, Role::Admin) }
    }

    /// The names of all other accounts with this origin have a prefix, such as `token:`.
    #[must_use]
    pub fn is_secret_holder(&self) -> bool {
        self.origin == AccountOrigin::ApiToken && self.username == Self::SECRET_HOLDER
    }

    /// Returns the account that replaces this one, if a refresh has changed the permissions since the login.
    #[must_use]
    pub fn refreshed(&self) -> Option<Arc<Account>> {
        self.login.as_ref()?.refreshed()
    }

    /// Adds the client certificate, unless the user already has certificate fields.
    #[must_use]
    pub fn with_certificate(self: Arc<Self>, certificate: Option<&Arc<ClientCertificate>>) -> Arc<Self> {
        match certificate {
            Some(shown) if self.certificate.is_none() => Arc::new(Account {
                certificate: Some(Arc::clone(&shown.fields)),
                revocable_certificate: Some(Arc::clone(shown)),
                ..Account::clone(&self)
            }),
            _ => self,
        }
    }

    #[must_use]
    pub fn anonymous() -> Self {
        Account { origin: AccountOrigin::Anonymous, ..Account::new("", Role::Client) }
    }
}
