//! The admission metrics. The metrics recorder must be installed before they are created.

use metrics::{Counter, counter, describe_counter};
use rollcall_contracts::RateLimitedPacket;

/// Refused because a limit was reached, by kind of limit (`messages`, those of [`RateLimitedPacket`], `auth_failures`).
pub(crate) const QUOTA_LIMITED_TOTAL: &str = "rollcall_quota_limited_total";
/// Credentials checked, by result (`ok`, `rejected`, `unavailable`); those the cache knew are not counted.
pub(crate) const AUTHENTICATIONS_TOTAL: &str = "rollcall_authentications_total";
/// Authenticator decisions, by authenticator and result (`accepted`, `refused`, `ignored`, `unavailable`).
pub(crate) const AUTHENTICATOR_RESULTS_TOTAL: &str = "rollcall_authenticator_results_total";
/// Password hashes computed.
pub(crate) const PASSWORD_HASHES_TOTAL: &str = "rollcall_password_hashes_total";
const VERIFIER_LOGINS_TOTAL: &str = "rollcall_password_verifier_logins_total";
const LOGINS_SHED_TOTAL: &str = "rollcall_logins_shed_total";

pub(crate) struct AdmissionMetrics {
    pub(crate) limited_messages: Counter,
    /// In the order of [`RateLimitedPacket::ALL`].
    pub(crate) limited_packets: [Counter; 4],
    pub(crate) limited_auth_failures: Counter,
    pub(crate) auth_ok: Counter,
    pub(crate) auth_rejected: Counter,
    pub(crate) auth_unavailable: Counter,
    pub(crate) password_hashes: Counter,
    pub(crate) verifier_logins: Counter,
    pub(crate) shed_for_hashing: Counter,
    pub(crate) shed_for_service: Counter,
}

impl AdmissionMetrics {
    pub(crate) fn new() -> Self {
        describe_counter!(QUOTA_LIMITED_TOTAL, "refused because a limit was reached, by kind of limit");
        describe_counter!(AUTHENTICATIONS_TOTAL, "credentials checked, by result; cached ones are not counted");
        describe_counter!(AUTHENTICATOR_RESULTS_TOTAL, "authenticator decisions, by authenticator and result");
        describe_counter!(PASSWORD_HASHES_TOTAL, "password hashes computed");
        describe_counter!(VERIFIER_LOGINS_TOTAL, "logins accepted by a password verifier, without a password hash");
        describe_counter!(LOGINS_SHED_TOTAL, "logins rejected as busy, by the resource that was short");

        AdmissionMetrics {
            limited_messages: counter!(QUOTA_LIMITED_TOTAL, "kind" => "messages"),
            limited_packets: RateLimitedPacket::ALL
                .map(|packet| counter!(QUOTA_LIMITED_TOTAL, "kind" => packet.name())),
            limited_auth_failures: counter!(QUOTA_LIMITED_TOTAL, "kind" => "auth_failures"),
            auth_ok: counter!(AUTHENTICATIONS_TOTAL, "result" => "ok"),
            auth_rejected: counter!(AUTHENTICATIONS_TOTAL, "result" => "rejected"),
            auth_unavailable: counter!(AUTHENTICATIONS_TOTAL, "result" => "unavailable"),
            password_hashes: counter!(PASSWORD_HASHES_TOTAL),
            verifier_logins: counter!(VERIFIER_LOGINS_TOTAL),
            shed_for_hashing: counter!(LOGINS_SHED_TOTAL, "resource" => "password_hashing"),
            shed_for_service: counter!(LOGINS_SHED_TOTAL, "resource" => "authentication_service"),
        }
    }
}

/// Counts the decisions of one authenticator.
pub(crate) struct AuthenticatorMetrics {
    pub(crate) accepted: Counter,
    pub(crate) refused: Counter,
    pub(crate) ignored: Counter,
    pub(crate) unavailable: Counter,
}

impl AuthenticatorMetrics {
    pub(crate) fn new(authenticator: &'static str) -> Self {
        let of = |result: &'static str| counter!(AUTHENTICATOR_RESULTS_TOTAL, "authenticator" => authenticator, "result" => result);
        AuthenticatorMetrics {
            accepted: of("accepted"),
            refused: of("refused"),
            ignored: of("ignored"),
            unavailable: of("unavailable"),
        }
    }
}
