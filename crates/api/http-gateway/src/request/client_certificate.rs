//! Authenticates data plane connections by their TLS client certificate, using the same authenticators as MQTT. The
//! result is cached per connection until the access rules change or logins are refreshed.

use crate::{config::Dependencies, in_runtime::InRuntime};
use actix_http::Extensions;
use parking_lot::Mutex;
use rollcall_contracts::{Account, AccountOrigin, AuthError, ClientCertificate, PresentedCredentials, SourceAddress};
use rollcall_tls::{Certificates, ClientRefused};
use rollcall_types::ClientId;
use rustls::ServerConnection;
use std::{
    pin::pin,
    sync::Arc,
    time::{SystemTime, UNIX_EPOCH},
};

/// The client certificate of one connection, with its cached authentication result.
pub(crate) struct PeerCertificate {
    /// The client's certificate. `None` if the requested server name (SNI) requires one and the client presented no
    /// acceptable certificate.
    certificate: Option<Arc<ClientCertificate>>,
    cached: Mutex<Option<CachedAccount>>,
    /// The version of the access rules at the last check for revocation, and its result.
    blocked: Mutex<Option<(u64, bool)>>,
}

/// The result of the last successful authentication.
struct CachedAccount {
    client_id: String,
    /// The version of users, policies and certificates for which this result is valid.
    access_version: u64,
    account: Arc<Account>,
}

/// Stores the client certificate in the connection's extensions after the TLS handshake. After an error, no request
/// of the connection can authenticate.
pub(crate) fn store_for_connection(
    certificates: &Certificates,
    session: &ServerConnection,
    of_connection: &mut Extensions,
) -> Result<(), ClientRefused> {
    let (certificate, result) = match certificates.admit(session.server_name(), session.peer_certificates()) {
        Ok(admitted) if admitted.certificate.is_none() => return Ok(()),
        Ok(admitted) => (admitted.certificate, Ok(())),
        Err(refused) => (None, Err(refused)),
    };

    of_connection.insert(Arc::new(PeerCertificate {
        certificate,
        cached: Mutex::default(),
        blocked: Mutex::default(),
    }));

    result
}

impl PeerCertificate {
    /// Returns the certificate, or an error if the client did not present an acceptable one.
    pub(crate) fn accepted_certificate(&self) -> Result<&Arc<ClientCertificate>, AuthError> {
        self.certificate.as_ref().ok_or(AuthError::Rejected)
    }

    /// Fails if the certificate is revoked or inactive.
    pub(crate) fn check_revocation(&self, parts: &Dependencies) -> Result<(), AuthError> {
        let version = parts.admission.authentication_version();
        let mut last = self.blocked.lock();

        let is_blocked = match *last {
            Some((checked, false)) if checked == version => false,
            _ => parts.admission.is_certificate_blocked(self.accepted_certificate()?),
        };
        *last = Some((version, is_blocked));
        if is_blocked { Err(AuthError::Rejected) } else { Ok(()) }
    }

    /// Returns true if the last check for revocation failed. The connection must then close.
    pub(crate) fn was_blocked(&self) -> bool {
        matches!(*self.blocked.lock(), Some((_, true)))
    }

    /// Returns the subject's common name, which serves as the client id when each device has its own certificate.
    pub(crate) fn common_name(&self) -> Option<&str> {
        self.certificate.as_ref()?.fields.common_name.as_deref()
    }

    /// Authenticates with the certificate alone. The client id defaults to the certificate's common name.
    pub(crate) async fn authenticate(
        &self,
        parts: &Dependencies,
        client_id: Option<&ClientId>,
        source: SourceAddress,
    ) -> Result<Arc<Account>, AuthError> {
        let client_id = client_id.map(ClientId::as_str).or(self.common_name()).unwrap_or_default();

        // Read the version of the access rules before authenticating, so that a concurrent rule change invalidates the
        // cached result.
        let access_version = parts.admission.authentication_version();
        let is_this = |found: &&CachedAccount| found.access_version == access_version && found.client_id == client_id;
        let remembered = self.cached.lock().as_ref().filter(is_this).map(|found| Arc::clone(&found.account));
        let now_ms = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
        let is_expired = |account: &Account| account.expires_at_ms.is_some_and(|at| now_ms >= u128::from(at));

        // An authentication service may grant a later expiry than last time.
        let account = match remembered.filter(|account| !is_expired(account)) {
            Some(account) => account,
            None => {
                let certificate = Some(self.accepted_certificate()?);
                let username = None;
                let password = None;
                let user_properties = &[][..];
                let presented = PresentedCredentials {
                    client_id,
                    username,
                    password,
                    source,
                    certificate,
                    user_properties,
                    rejection: None,
                };

                let future = pin!(parts.admission.authenticate_mqtt(&presented));
                let account = InRuntime { runtime: &parts.runtime, future }.await?;

                // No authenticator accepted the certificate, so the rule for HTTP requests without credentials applies.
                if account.origin == AccountOrigin::Anonymous {
                    let future = pin!(parts.admission.authenticate_basic(None, source));
                    InRuntime { runtime: &parts.runtime, future }.await?;
                }

                let found =
                    CachedAccount { client_id: client_id.to_owned(), access_version, account: Arc::clone(&account) };
                *self.cached.lock() = Some(found);
                account
            }
        };

        // The certificate was valid during the handshake, but may have expired since.
        match is_expired(&account) {
            true => Err(AuthError::Rejected),
            false => Ok(account),
        }
    }
}
