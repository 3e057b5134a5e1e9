//! Whose message it is, as far as that matters once it is admitted.

use crate::connection::Connection;
use rollcall_routing::hash_of_client;
use rollcall_session::Receipt;
use rollcall_types::{ClientId, Epoch, Incarnation};
use std::{num::NonZeroU16, sync::Arc};

/// A publisher.
pub(crate) trait Origin: Clone + Send + Sync + 'static {
    /// Its connection, whose session may not want its own messages.
    fn connection(&self) -> Option<&Arc<Connection>>;

    /// What the message is handed on under: what the other nodes say counts only while its lease is valid.
    fn incarnation(&self) -> Incarnation;

    fn client_id(&self) -> &ClientId;

    /// Hash of its client id, for shared subscriptions that go by it.
    fn client_hash(&self) -> u64 {
        hash_of_client(self.client_id().as_str())
    }

    /// The identifier of a QoS 2 message, where the publisher's inbox has to note it.
    fn to_note(&self) -> Option<NonZeroU16> {
        None
    }

    /// Its connection, as inbox groups name it.
    fn publisher(&self) -> Option<(ClientId, Epoch)> {
        self.connection().map(|connection| (connection.client_id.clone(), connection.epoch))
    }
}

/// A client, with the packet that it sent.
#[derive(Clone)]
pub(crate) struct Client(pub(crate) Arc<Connection>, pub(crate) Option<Receipt>);

impl Origin for Client {
    fn connection(&self) -> Option<&Arc<Connection>> {
        Some(&self.0)
    }

    fn incarnation(&self) -> Incarnation {
        self.0.incarnation
    }

    fn client_id(&self) -> &ClientId {
        &self.0.client_id
    }

    fn to_note(&self) -> Option<NonZeroU16> {
        self.1.filter(|receipt| receipt.exactly_once && self.0.session.has_inbox()).map(|receipt| receipt.packet_id)
    }
}

/// A publisher that has no MQTT connection.
#[derive(Clone)]
pub(crate) struct WithoutConnection {
    pub(crate) incarnation: Incarnation,
    pub(crate) client_id: ClientId,
}

impl Origin for WithoutConnection {
    fn connection(&self) -> Option<&Arc<Connection>> {
        None
    }

    fn incarnation(&self) -> Incarnation {
        self.incarnation
    }

    fn client_id(&self) -> &ClientId {
        &self.client_id
    }
}
