//! The certificate that a client showed on a connection of the data plane, and the account that it stands for. That is found
//! out by the authenticators of MQTT clients, and remembered for the connection while nothing changes.

use crate::{config::Dependencies, in_runtime::InRuntime};
use actix_http::Extensions;
use actix_tls::accept::rustls_0_23::TlsStream;
use actix_web::rt::net::TcpStream;
use parking_lot::Mutex;
use rollcall_contracts::{Account, AuthError, ClientCertificate, Presented, SourceAddress};
use rollcall_tls::Certificates;
use rollcall_types::ClientId;
use std::{
    any::Any,
    pin::pin,
    sync::Arc,
    time::{SystemTime, UNIX_EPOCH},
};

/// See the module.
pub(crate) struct ShownCertificate {
    /// `None`: the server name that the client asked for demands another one than it showed, or one at all.
    certificate: Option<Arc<ClientCertificate>>,
    found: Mutex<Option<Found>>,
}

/// The account that was found last.
struct Found {
    client_id: String,
    /// Of users, policies and certificates.
    version: u64,
    account: Arc<Account>,
}

/// Looks at a connection whose handshake is done, and keeps what the client showed.
pub(crate) fn keep(certificates: &Certificates, connection: &dyn Any, of_connection: &mut Extensions) {
    let Some(stream) = connection.downcast_ref::<TlsStream<TcpStream>>() else { return };
    let (_, session) = stream.get_ref();
    let certificate = match certificates.admit(session.server_name(), session.peer_certificates()) {
        Ok(admitted) if admitted.certificate.is_none() => return,
        Ok(admitted) => admitted.certificate,
        Err(_) => None,
    };
    of_connection.insert(Arc::new(ShownCertificate { certificate, found: Mutex::default() }));
}

impl ShownCertificate {
    /// The certificate.
    ///
    /// # Errors
    /// When the client should have shown another one.
    pub(crate) fn admitted(&self) -> Result<&Arc<ClientCertificate>, AuthError> {
        self.certificate.as_ref().ok_or(AuthError::Rejected)
    }

    /// The common name of its subject: the client id of one device with one certificate.
    pub(crate) fn common_name(&self) -> Option<&str> {
        self.certificate.as_ref()?.fields.common_name.as_deref()
    }

    /// The account that it stands for by itself, of a client of this id or, without one, of its common name.
    pub(crate) async fn account(
        &self,
        parts: &Dependencies,
        client_id: Option<&ClientId>,
        source: SourceAddress,
    ) -> Result<Arc<Account>, AuthError> {
        let client_id = client_id.map(ClientId::as_str).or(self.common_name()).unwrap_or_default();
        // Read first: what changes meanwhile leaves a memory that is old already.
        let version = parts.admission.access_version();
        let is_this = |found: &&Found| found.version == version && found.client_id == client_id;
        let remembered = self.found.lock().as_ref().filter(is_this).map(|found| Arc::clone(&found.account));
        let account = match remembered {
            Some(account) => account,
            None => {
                let certificate = Some(self.admitted()?);
                let (username, password, user_properties) = (None, None, &[][..]);
                let presented = Presented { client_id, username, password, source, certificate, user_properties };
                let future = pin!(parts.admission.authenticate_mqtt(&presented));
                let account = InRuntime { runtime: &parts.runtime, future }.await?;
                let found = Found { client_id: client_id.to_owned(), version, account: Arc::clone(&account) };
                *self.found.lock() = Some(found);
                account
            }
        };
        // The handshake was done while it counted.
        let now_ms = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
        match account.expires_at_ms.is_some_and(|at| now_ms >= u128::from(at)) {
            true => Err(AuthError::Rejected),
            false => Ok(account),
        }
    }
}
