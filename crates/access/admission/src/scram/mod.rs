//! SCRAM-SHA-256 (RFC 5802, RFC 7677) for MQTT 5 enhanced authentication. Both sides authenticate each other, and the
//! password is never sent. Channel binding is not supported.
//!
//! Keys are derived when a password is set on a node that has SCRAM enabled. A user whose password was set earlier has
//! no keys and cannot use SCRAM. Such users and unknown users receive a dummy challenge, with the same salt on every
//! node, and fail as if the password were wrong. An unanswered challenge counts as a failed authentication.

mod messages;

use crate::scram_keys::{ITERATIONS, SALT_BYTES, hmac};
use crate::{Admission, accounts::contract_role, credentials::guess_limit::Caller, metrics::AuthenticatorMetrics};
use async_trait::async_trait;
use messages::{ClientFinal, ClientFirst};
use metrics::{Counter, counter, describe_counter};
use rand::Rng;
use rollcall_cluster::{PasswordId, SCRAM_KEY_BYTES, ScramKeys};
use rollcall_contracts::{
    Account, AuthError, AuthenticatingClient, AuthenticationExchange, AuthenticationStep, Credential,
    EnhancedAuthenticator, attempted_name,
};
use sha2::{Digest, Sha256};
use std::sync::Arc;
use subtle::ConstantTimeEq;

/// The value of the MQTT Authentication Method property.
const METHOD: &str = "SCRAM-SHA-256";
/// The maximum size of a client message.
const MESSAGE_BYTES_MAX: usize = 4096;
/// The length of the server's part of the nonce, before Base64 encoding.
const NONCE_BYTES: usize = 18;
/// A label hashed into the fake salts of users without SCRAM keys, so that they differ from all other values derived
/// from the cluster id.
const DUMMY_SALT_LABEL: &[u8] = b"rollcall: salts of users without keys for SCRAM-SHA-256";
/// Counts attempts by users without SCRAM keys, whose password must be set again.
const WITHOUT_KEYS_TOTAL: &str = "rollcall_scram_without_keys_total";

/// Authenticates stored users with SCRAM-SHA-256.
pub struct ScramSha256 {
    shared: Arc<Shared>,
}

struct Shared {
    admission: Arc<Admission>,
    /// A random per-process key that is used for users without SCRAM keys.
    dummy_key: [u8; SCRAM_KEY_BYTES],
    metrics: AuthenticatorMetrics,
    without_keys: Counter,
}

struct Exchange {
    shared: Arc<Shared>,
    client: AuthenticatingClient,
    /// The name under which failed attempts are counted.
    name: String,
    expected: ExpectedMessage,
}

enum ExpectedMessage {
    First,
    Final(Box<Challenge>),
    Nothing,
}

/// The state needed to verify the client-final message.
struct Challenge {
    username: String,
    /// The keys of the user's valid passwords. Without any, authentication always fails.
    keys: Vec<ScramKeys>,
    gs2_header: String,
    nonce: String,
    /// The client-first (bare) and server-first messages, which form the start of the signed `AuthMessage`.
    auth_message_prefix: String,
}

impl ScramSha256 {
    /// Creates the authenticator for the users of `admission`. The metrics recorder must already be installed.
    #[must_use]
    pub fn new(admission: Arc<Admission>) -> Self {
        describe_counter!(
            WITHOUT_KEYS_TOTAL,
            "SCRAM exchanges of users whose password was set before SCRAM was enabled"
        );

        let mut dummy_key = [0; SCRAM_KEY_BYTES];
        rand::rng().fill_bytes(&mut dummy_key);

        let metrics = AuthenticatorMetrics::new("scram");
        let without_keys = counter!(WITHOUT_KEYS_TOTAL);
        ScramSha256 { shared: Arc::new(Shared { admission, dummy_key, metrics, without_keys }) }
    }
}

impl EnhancedAuthenticator for ScramSha256 {
    fn method(&self) -> &str {
        METHOD
    }

    fn begin(&self, client: AuthenticatingClient) -> Box<dyn AuthenticationExchange> {
        let name = attempted_name(client.username.as_deref(), &client.client_id).to_owned();
        Box::new(Exchange { shared: self.shared.clone(), client, name, expected: ExpectedMessage::First })
    }
}

#[async_trait]
impl AuthenticationExchange for Exchange {
    async fn step(&mut self, data: &[u8]) -> AuthenticationStep {
        let text = Some(data).filter(|data| data.len() <= MESSAGE_BYTES_MAX);
        let text = text.and_then(|data| std::str::from_utf8(data).ok()).unwrap_or_default();
        let step = match std::mem::replace(&mut self.expected, ExpectedMessage::Nothing) {
            // The client speaks first in SCRAM (RFC 5802). If it sent no data, an empty challenge prompts it to.
            ExpectedMessage::First if data.is_empty() => {
                self.expected = ExpectedMessage::First;
                return AuthenticationStep::Continue(Vec::new());
            }
            ExpectedMessage::First => self.handle_client_first(text),
            ExpectedMessage::Final(challenge) => self.handle_client_final(&challenge, text),
            ExpectedMessage::Nothing => Err(self.record_rejection()),
        };

        let metrics = &self.shared.metrics;
        step.unwrap_or_else(|error| {
            match error {
                AuthError::Unavailable | AuthError::Busy => metrics.unavailable.increment(1),
                AuthError::Rejected | AuthError::Expired => metrics.refused.increment(1),
                AuthError::TooManyFailures { .. } => {}
            }
            AuthenticationStep::Refused(error)
        })
    }
}

/// Returns a salt for a user without keys. It looks random, but is the same on every node and across restarts.
fn dummy_salt(cluster_id: &str, username: &str) -> Vec<u8> {
    let key = hmac(DUMMY_SALT_LABEL, cluster_id.as_bytes());
    hmac(&key, username.as_bytes())[..SALT_BYTES].to_vec()
}

/// The keys of one valid password.
struct ValidKeys {
    keys: ScramKeys,
    id: PasswordId,
    is_previous: bool,
}

/// Returns the keys of the current password first.
fn valid_keys(admission: &Admission, username: &str) -> Vec<ValidKeys> {
    // In this order, a concurrent change pairs new keys with the old id, and the connection is then closed.
    let Some(passwords) = admission.passwords.valid_passwords(username) else { return Vec::new() };
    let current = admission.users.scram_keys(username);

    let mut valid =
        Vec::from_iter(current.map(|keys| ValidKeys { keys, id: passwords.current_id(), is_previous: false }));
    if let Some((_, id)) = passwords.with_previous()
        && let Some(keys) = passwords.previous.and_then(|(previous, _)| previous.scram_keys)
    {
        valid.push(ValidKeys { keys, id, is_previous: true });
    }

    valid
}

fn is_proof_of(keys: &ScramKeys, signed: &str, proof: &[u8]) -> bool {
    let mut client_key = hmac(&keys.stored_key, signed.as_bytes());
    client_key.iter_mut().zip(proof).for_each(|(byte, proof)| *byte ^= proof);

    Sha256::digest(client_key).as_slice().ct_eq(&keys.stored_key).into()
}

impl Drop for Exchange {
    fn drop(&mut self) {
        if let ExpectedMessage::Final(_) = self.expected {
            let _counted = self.record_rejection();
        }
    }
}

impl Exchange {
    fn caller(&self) -> Caller<'_> {
        Caller { source: self.client.source, name: &self.name, client_id: Some(&self.client.client_id) }
    }

    fn check_limit(&self) -> Result<(), AuthError> {
        let admission = &self.shared.admission;

        admission.reject_if_waiting(admission.passwords.guesses.exchange_retry_after_s(self.caller()))
    }

    fn record_rejection(&self) -> AuthError {
        self.shared.admission.passwords.guesses.record_failed_exchange(self.caller());
        self.shared.admission.record_rejection(self.client.source, &self.name)
    }

    fn handle_client_first(&mut self, text: &str) -> Result<AuthenticationStep, AuthError> {
        let first = ClientFirst::parse(text);
        if let Some(first) = &first {
            self.name.clone_from(&first.username);
        }

        self.check_limit()?;

        let admission = &self.shared.admission;
        if !admission.users.is_available() {
            return Err(AuthError::Unavailable);
        }

        let first = first.ok_or_else(|| self.record_rejection())?;
        let keys: Vec<ScramKeys> = valid_keys(admission, &first.username).into_iter().map(|valid| valid.keys).collect();
        if keys.is_empty() && admission.users.user(&first.username).is_some() {
            self.shared.without_keys.increment(1);
            tracing::warn!(
                "a user without SCRAM-SHA-256 keys tried to authenticate with SCRAM: set the user's password \
                 again on a node that has \"scram\" in auth.authenticators"
            );
        }

        let mut random = [0; NONCE_BYTES];
        rand::rng().fill_bytes(&mut random);

        let nonce = first.nonce.clone() + &messages::base64(&random);
        let (salt, iterations) = match keys.first() {
            Some(keys) => (keys.salt.clone(), keys.iterations),
            None => (dummy_salt(&admission.users.cluster_id(), &first.username), ITERATIONS),
        };

        let answer = format!("r={nonce},s={},i={iterations}", messages::base64(&salt));
        let auth_message_prefix = format!("{},{answer}", first.bare);
        let ClientFirst { username, gs2_header, .. } = first;
        self.expected =
            ExpectedMessage::Final(Box::new(Challenge { username, keys, gs2_header, nonce, auth_message_prefix }));
        Ok(AuthenticationStep::Continue(answer.into_bytes()))
    }

    fn handle_client_final(&self, challenge: &Challenge, text: &str) -> Result<AuthenticationStep, AuthError> {
        // A guesser could otherwise collect challenges, and answer them all after it has reached the limit.
        self.check_limit()?;

        let last = ClientFinal::parse(text).ok_or_else(|| self.record_rejection())?;
        if last.gs2_header != challenge.gs2_header.as_bytes() || last.nonce != challenge.nonce {
            return Err(self.record_rejection());
        }

        let signed = format!("{},{}", challenge.auth_message_prefix, last.without_proof);

        // Use dummy keys for a user without keys, so that verification takes the same time.
        let dummy = ScramKeys {
            salt: Vec::new(),
            iterations: 0,
            stored_key: self.shared.dummy_key,
            server_key: self.shared.dummy_key,
        };
        let candidates = if challenge.keys.is_empty() { std::slice::from_ref(&dummy) } else { &challenge.keys };
        let proven = candidates.iter().find(|keys| is_proof_of(keys, &signed, &last.proof));

        // Read when this user name was last deleted before reading the user, so that a concurrent deletion invalidates
        // the result.
        let admission = &self.shared.admission;
        let created_after = admission.users.last_deletion(&challenge.username);

        // The password may have been changed, or the user deleted, since the challenge.
        let valid = valid_keys(admission, &challenge.username).into_iter().find(|valid| Some(&valid.keys) == proven);
        let (Some(valid), Some(user)) = (valid, admission.users.user(&challenge.username)) else {
            return Err(self.record_rejection());
        };

        let caller = self.caller();
        self.shared.metrics.accepted.increment(1);
        admission.record_success(caller.source, caller.name);
        admission.passwords.guesses.record_login(caller);
        if valid.is_previous {
            admission.passwords.overlap_logins.record(&user.username, valid.id.number, caller.client_id, caller.source);
        }

        let account = Account {
            created_after,
            credential: Some(Credential::Password(valid.id)),
            ..Account::stored_user(user.username, contract_role(user.role))
        };
        let proof = hmac(&valid.keys.server_key, signed.as_bytes());
        let data = format!("v={}", messages::base64(&proof)).into_bytes();

        Ok(AuthenticationStep::Success(Arc::new(account).with_certificate(self.client.certificate.as_ref()), data))
    }
}
