//! Authentication, authorization and quota interfaces for the MQTT broker and the HTTP gateway.

pub(crate) mod account;
pub(crate) mod authenticator;
pub(crate) mod certificate;
pub(crate) mod client_id;
pub(crate) mod control;
pub(crate) mod device_registry;
pub(crate) mod enhanced;
pub(crate) mod identities;
pub(crate) mod overlap;
pub(crate) mod refresh;
pub(crate) mod refusals;

use crate::{
    Account, AccountOrigin, AuthenticatorUnavailable, ClientCertificate, ClientIdRules, OverlapLogin,
    PresentedCredentials, ReloadedLogin, SavedLogin,
};
use async_trait::async_trait;
use rollcall_cluster::{Action, Policy};
use rollcall_types::{ClusterTime, QoS};
use std::{net::IpAddr, sync::Arc};

/// The IP address that a request came from.
pub type SourceAddress = IpAddr;

/// Returns the name that a login attempt is counted under: the username, or the client id if there is no username.
#[must_use]
pub fn attempted_name<'a>(username: Option<&'a str>, client_id: &'a str) -> &'a str {
    username.filter(|username| !username.is_empty()).unwrap_or(client_id)
}

/// Why credentials were not accepted.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum AuthError {
    /// The credentials are missing, malformed or wrong.
    #[error("wrong username or password")]
    Rejected,
    #[error("the credentials have expired")]
    Expired,
    /// Authentication failed too often from this source address.
    #[error("too many failed authentications; wait {retry_after_s} s")]
    TooManyFailures {
        /// Seconds to wait before the next attempt; at least 1.
        retry_after_s: u32,
    },
    /// The user data cannot be read at the moment.
    #[error("user data is temporarily unavailable")]
    Unavailable,
    /// The credentials were not checked, because the result would have come too late.
    #[error("too many logins are waiting")]
    Busy,
}

/// The result of the permission check for a CONNECT.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ConnectPermission {
    Allowed,
    /// A policy denies the connection, or no policy allows it.
    Denied,
    /// Denied by a block rule.
    Blocked,
}

/// Why the instance's quota rejects a query or a message.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum QuotaRefusal {
    OverQuota {
        /// Milliseconds to wait before retrying; at least 1.
        retry_after_ms: u64,
    },
    /// The leader has not assigned this node a share of the cluster-wide quota, or that share is no longer valid.
    NoGrant,
}

/// The packet types that have their own instance-wide rate limit, separate from the message rate.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Hash)]
pub enum RateLimitedPacket {
    Connects,
    /// CONNECT packets that carry a will. Each also counts towards [`RateLimitedPacket::Connects`].
    WillConnects,
    Subscribes,
    Unsubscribes,
}

impl RateLimitedPacket {
    pub const ALL: [RateLimitedPacket; 4] = [
        RateLimitedPacket::Connects,
        RateLimitedPacket::WillConnects,
        RateLimitedPacket::Subscribes,
        RateLimitedPacket::Unsubscribes,
    ];

    /// Returns the label value that metrics use for this limit.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            RateLimitedPacket::Connects => "connects",
            RateLimitedPacket::WillConnects => "will_connects",
            RateLimitedPacket::Subscribes => "subscribes",
            RateLimitedPacket::Unsubscribes => "unsubscribes",
        }
    }
}

/// An action to be authorized.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PermissionRequest<'a> {
    pub action: Action,
    /// The client id. It may be `None` only for a connect request, and then stands for any client id.
    pub client_id: Option<&'a str>,
    /// The topic of a publish, or the filter of a subscription without its `$share/group/` prefix. Empty for a connect.
    pub resource: &'a str,
    /// True for a shared subscription.
    pub is_shared: bool,
    /// QoS of the publish or subscription.
    pub qos: QoS,
    /// RETAIN flag of the publish.
    pub retain: bool,
    /// Payload size of the publish.
    pub payload_bytes: usize,
    pub source: SourceAddress,
}

impl<'a> PermissionRequest<'a> {
    #[must_use]
    pub fn connect(client_id: Option<&'a str>, source: SourceAddress) -> Self {
        PermissionRequest {
            action: Action::Connect,
            client_id,
            resource: "",
            is_shared: false,
            qos: QoS::AtMostOnce,
            retain: false,
            payload_bytes: 0,
            source,
        }
    }

    /// Creates a request to publish with QoS 0 and without RETAIN.
    #[must_use]
    pub fn publish(client_id: &'a str, topic: &'a str, source: SourceAddress) -> Self {
        PermissionRequest {
            action: Action::Pub,
            resource: topic,
            ..PermissionRequest::connect(Some(client_id), source)
        }
    }

    /// Creates a request to subscribe with QoS 0. The filter may be that of a shared subscription.
    #[must_use]
    pub fn subscribe(client_id: &'a str, filter: &'a str, source: SourceAddress) -> Self {
        let shared = rollcall_types::split_shared(filter);

        PermissionRequest {
            action: Action::Sub,
            resource: shared.map_or(filter, |(_, topics)| topics),
            is_shared: shared.is_some(),
            ..PermissionRequest::connect(Some(client_id), source)
        }
    }
}

/// An authorization decision and its reason, for display to operators.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Explanation {
    pub allowed: bool,
    /// The kind of rule that decided: `block_rule`, `client_id_binding`, `conformance_profile`, or the name of a
    /// [`rollcall_cluster::DecidedBy`] value.
    pub decided_by: &'static str,
    /// The name of the deciding rule, if it has one.
    pub rule: Option<String>,
}

/// Returns true if the user may perform the action.
pub type PermissionCheck<'a> = Box<dyn Fn(&Account, &PermissionRequest<'_>) -> bool + Send + Sync + 'a>;

/// Checks credentials, permissions and quota. Implemented by the `admission` crate.
#[async_trait]
pub trait Admission: Send + Sync + 'static {
    /// Returns the user for an `Authorization` header value if its credentials were verified earlier and have not
    /// changed since. This fast path computes no password hash and never blocks. Unless the caller has just sent the
    /// same value, the result must be ignored while [`Self::is_guessed`] is true.
    fn cached_basic(&self, authorization: &[u8]) -> Option<Arc<Account>>;

    /// Verifies an `Authorization: Basic …` header value (the whole value, scheme included).
    async fn authenticate_basic(
        &self,
        authorization: Option<&[u8]>,
        source: SourceAddress,
    ) -> Result<Arc<Account>, AuthError>;

    /// Verifies the credentials of an MQTT CONNECT by trying the authenticators in order.
    async fn authenticate_mqtt(&self, presented: &PresentedCredentials<'_>) -> Result<Arc<Account>, AuthError>;

    /// Returns true if any configured authenticator can repeat its logins.
    fn can_reload_logins(&self) -> bool {
        false
    }

    /// Makes the HTTP connections of this node authenticate again, by changing [`Self::authentication_version`].
    fn invalidate_cached_logins(&self) {}

    /// Returns a number that changes with [`Self::access_version`] and with each refresh of logins. It is local to
    /// this node.
    fn authentication_version(&self) -> u64 {
        self.access_version()
    }

    /// Repeats a login at the authenticator that accepted it. A rejection does not count as a failed authentication.
    async fn reload_login(&self, _login: &SavedLogin) -> Result<ReloadedLogin, AuthenticatorUnavailable> {
        Err(AuthenticatorUnavailable)
    }

    /// Checks whether the user may connect with this client id from this address. Without a client id, a connect rule
    /// that matches the user and address must allow it, and no earlier rule that applies to all client ids may deny it.
    fn may_connect(&self, account: &Account, client_id: Option<&str>, source: SourceAddress) -> ConnectPermission;

    /// Verifies an `Authorization: Bearer …` header value (scheme included) that carries a management API token.
    fn authenticate_bearer(&self, authorization: &[u8], source: SourceAddress) -> Result<Arc<Account>, AuthError>;

    /// Returns true if policies and client id binding allow the action. Block rules also apply to a connect.
    fn is_action_allowed(&self, account: &Account, asked: &PermissionRequest<'_>) -> bool;

    /// Returns true if an ACL, or a policy with a variable in its topics, separates the user from others.
    fn has_own_topics(&self, _account: &Account, _source: SourceAddress) -> bool {
        false
    }

    /// Returns true if a publish of an account without an ACL gets the same decision for all topics that do not start
    /// with `$`.
    fn ignores_publish_topics(&self) -> bool {
        false
    }

    /// Returns the decision of [`Admission::is_action_allowed`] and the rule that made it.
    fn explain(&self, account: &Account, asked: &PermissionRequest<'_>) -> Explanation;

    /// Returns [`Admission::is_action_allowed`] as it would decide with these stored policies. The default suits an
    /// implementation that does not use policies.
    fn with_policies(&self, _policies: &[Policy]) -> PermissionCheck<'_> {
        Box::new(|account, request| self.is_action_allowed(account, request))
    }

    /// Returns false if the user no longer exists, such as a stored user that was deleted after it connected.
    fn account_exists(&self, account: &Account) -> bool;

    /// Returns true if the cluster stores a user with this name.
    fn has_user(&self, _username: &str) -> bool {
        false
    }

    /// Returns true if the password or signing key of the login is no longer valid. The user and its session stay.
    fn is_credential_replaced(&self, _account: &Account) -> bool {
        false
    }

    /// Returns true if the stored user now has a lower role than at this login.
    fn is_demoted(&self, _account: &Account) -> bool {
        false
    }

    /// Returns true if the login has a password that is valid only until an overlap ends.
    fn has_previous_password(&self, _account: &Account) -> bool {
        false
    }

    /// Returns this node's latest logins with the user's previous password.
    fn overlap_logins(&self, _username: &str) -> Vec<OverlapLogin> {
        Vec::new()
    }

    /// Returns true if the certificate is revoked or inactive. It then invalidates any credentials sent with it.
    fn is_certificate_blocked(&self, _certificate: &ClientCertificate) -> bool {
        false
    }

    /// Returns when a stored user with this name was last deleted, according to this node's state.
    fn last_deletion(&self, _username: &str) -> Option<ClusterTime> {
        None
    }

    /// Returns true if the user was stored in the cluster and its deletion has been recorded. Unlike
    /// [`Admission::account_exists`], this never mistakes a new user for a deleted one on a lagging node.
    fn is_deleted(&self, account: &Account) -> bool {
        account.origin == AccountOrigin::StoredUser && self.last_deletion(&account.username) > account.created_after
    }

    /// Returns a counter that increases after a change of users, policies, block rules or tokens takes effect on this
    /// node.
    fn access_version(&self) -> u64;

    /// Counts `n` operations against the cluster-wide rate limit. A query or a QoS 0 publish counts as one. Never
    /// blocks.
    fn charge(&self, n: u32) -> Result<(), QuotaRefusal>;

    /// Counts one operation that can wait without loss. It is refused early enough to leave quota for the others.
    fn charge_low_priority(&self) -> Result<(), QuotaRefusal> {
        self.charge(1)
    }

    /// Returns the largest `n` that one call of `charge` can currently accept. A larger value exceeds one second's
    /// quota and would never succeed.
    fn max_single_charge(&self) -> u32 {
        u32::MAX
    }

    /// Counts `n` operations against the cluster-wide rate limit, for work that was already accepted and cannot be
    /// rejected. Any excess is deducted from future quota, and no new work is admitted until it is made up. Never
    /// blocks.
    fn charge_with_debt(&self, n: u32);

    /// Returns how many operations the caller may admit by itself, if it passes them to [`Self::charge_with_debt`]
    /// before it next waits. Near the limit this is 0.
    fn credit(&self) -> u32 {
        0
    }

    /// Returns true if the source address must wait after too many failed authentications, for this name or in total.
    /// A login may still succeed, but costs little unless it does.
    fn is_blocked(&self, _source: SourceAddress, _name: &str) -> bool {
        false
    }

    /// Returns true if the source address has tried too many different passwords, so that it must not learn whether
    /// another one is right.
    fn is_guessed(&self, _source: SourceAddress, _name: &str) -> bool {
        false
    }

    /// Returns true if this client must wait before it starts an enhanced authentication.
    fn is_exchange_blocked(&self, source: SourceAddress, name: &str, _client_id: &str) -> bool {
        self.is_blocked(source, name)
    }

    /// Counts a failed authentication without a user name that the caller has checked itself.
    fn record_failure(&self, _source: SourceAddress) {}

    /// Charges one packet to the rate limit of its type. Never blocks.
    fn admit(&self, packet: RateLimitedPacket) -> Result<(), QuotaRefusal>;

    /// Returns the rules for a client id that another user or a device identity has.
    fn client_id_rules(&self) -> ClientIdRules;
}
