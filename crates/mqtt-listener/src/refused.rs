//! Connections that ended before CONNACK: all are counted, and refusals are recorded for operators.

use crate::metrics::{Unanswered, unanswered};
use rollcall_broker::{Broker, Refused};
use rollcall_session::{Authenticating, ConnectRequest};
use std::net::SocketAddr;

/// Who asked to be let in.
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

/// Why a socket did not come as far as its first packet.
#[derive(Debug)]
pub(crate) struct NotOpened {
    pub(crate) cause: Unanswered,
    /// Empty where the cause says it all.
    pub(crate) why: String,
    pub(crate) address: SocketAddr,
}

pub(crate) fn record(broker: &Broker, ended: NotOpened, asking: Option<Asking>) {
    let NotOpened { cause, why, address } = ended;
    unanswered(cause);
    // Balancers open and close connections all the time to see whether somebody listens.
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
