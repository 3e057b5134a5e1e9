//! Counts connections that end before they are admitted, and records rejections for operators.

use crate::metrics::{Unanswered, unanswered};
use rollcall_broker::{Broker, Refused};
use rollcall_session::{Authenticating, ConnectRequest};
use std::net::SocketAddr;

/// The identity that a connecting client presented.
#[derive(Debug)]
pub(crate) struct Asking {
    client_id: String,
    username: Option<String>,
}

impl From<&ConnectRequest> for Asking {
    fn from(request: &ConnectRequest) -> Self {
        Asking { client_id: request.client_id.as_str().to_owned(), username: request.username.clone() }
    }
}

impl From<&Authenticating> for Asking {
    fn from(asked: &Authenticating) -> Self {
        Asking { client_id: asked.client_id.as_str().to_owned(), username: asked.username.clone() }
    }
}

/// Describes a connection that ended before it was admitted.
#[derive(Debug)]
pub(crate) struct NotOpened {
    pub(crate) cause: Unanswered,
    /// Empty if the description of `cause` is sufficient.
    pub(crate) why: String,
    pub(crate) address: SocketAddr,
}

pub(crate) fn record(broker: &Broker, ended: NotOpened, asking: Option<Asking>) {
    let NotOpened { cause, why, address } = ended;
    unanswered(cause);
    // Do not record these: load balancers constantly open and close connections as health checks.
    if matches!(cause, Unanswered::PeerGone | Unanswered::Closing) {
        return;
    }
    let (client_id, username) = asking.map_or((None, None), |asking| (Some(asking.client_id), asking.username));
    let why = if why.is_empty() { cause.text().to_owned() } else { why };
    broker.refusals.note_refused(Refused {
        address: address.to_string(),
        client_id,
        username,
        cause: cause.name(),
        why,
    });
}
