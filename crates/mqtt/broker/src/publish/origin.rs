//! The information about a publisher that the publish path needs after authorization.

use crate::{client_session::backpressure::source_hash, connection::Connection, inboxes::pending_writes::PendingWrite};
use parking_lot::Mutex;
use rollcall_contracts::{Account, RetainedPublisher, WritePosition};
use rollcall_export::PlannedExports;
use rollcall_inbox::{Recipients, RecordSequence};
use rollcall_routing::hash_of_client;
use rollcall_session::Receipt;
use rollcall_types::{ClientId, Epoch, InboxGroup, Incarnation, Message, MessageId, QoS, RetainedVersion};
use std::{net::IpAddr, num::NonZeroU16, sync::Arc};

/// The publisher of a message, with or without an MQTT connection.
pub(crate) trait Origin: Clone + Send + Sync + 'static {
    /// Returns the publisher's connection, which is needed for the No Local option.
    fn connection(&self) -> Option<&Arc<Connection>>;

    /// Returns the incarnation under which the message is dispatched. Acknowledgements from other nodes count only
    /// while its lease is valid.
    fn incarnation(&self) -> Incarnation;

    fn client_id(&self) -> &ClientId;

    fn is_source(&self) -> bool {
        false
    }

    /// Returns true if the message is the will of a connection that was taken over.
    fn is_will(&self) -> bool {
        self.will_id().is_some()
    }

    /// Returns true if the publisher can be sent an error, or be disconnected, for a message with this QoS.
    fn sees_rejection(&self, qos: QoS) -> bool {
        !self.is_will() && self.connection().is_none_or(|_| qos > QoS::AtMostOnce)
    }

    fn will(&self) -> Option<TakeoverWill> {
        None
    }

    fn will_id(&self) -> Option<u64> {
        self.will().map(|will| will.id)
    }

    fn retained_publisher(&self) -> RetainedPublisher<'_> {
        let position = match self.connection() {
            Some(connection) => Some(WritePosition::of_publish(connection.epoch)),
            None => self.will().map(|will| WritePosition::of_will(will.epoch)),
        };
        RetainedPublisher { client_id: self.client_id().as_str(), position }
    }

    /// Returns the version of a message that was received earlier, and must not replace newer retained state.
    fn retained_version(&self) -> Option<RetainedVersion> {
        None
    }

    /// Returns the record of a republish sink. Such a sink has already stored its retained message.
    fn republished(&self) -> Option<&Republished> {
        None
    }

    fn republished_id(&self) -> Option<u64> {
        self.republished()?.id
    }

    /// Returns the hash of the client id, for shared subscriptions that choose a member by publisher.
    fn client_hash(&self) -> u64 {
        if self.is_source() { source_hash(self.client_id()) } else { hash_of_client(self.client_id().as_str()) }
    }

    /// Returns the packet identifier of a QoS 2 message if the publisher's inbox must record it.
    fn packet_id_to_record(&self) -> Option<NonZeroU16> {
        None
    }

    /// Returns the records that the rules made of the message.
    fn exports(&self) -> Option<&Arc<PlannedExports>> {
        None
    }

    /// Returns the client id and epoch by which inbox groups identify the publisher's connection.
    fn connection_id(&self) -> Option<(ClientId, Epoch)> {
        self.connection().map(|connection| (connection.client_id.clone(), connection.epoch))
    }
}

/// An MQTT publisher: its connection and the record that identifies its received PUBLISH packet.
#[derive(Clone)]
pub(crate) struct MqttOrigin(pub(crate) Arc<Connection>, pub(crate) Option<Receipt>);

impl Origin for MqttOrigin {
    fn connection(&self) -> Option<&Arc<Connection>> {
        Some(&self.0)
    }

    fn incarnation(&self) -> Incarnation {
        self.0.incarnation
    }

    fn client_id(&self) -> &ClientId {
        &self.0.client_id
    }

    fn packet_id_to_record(&self) -> Option<NonZeroU16> {
        self.1.filter(|receipt| receipt.exactly_once && self.0.session.has_inbox()).map(|receipt| receipt.packet_id)
    }
}

/// A publisher that has no MQTT connection.
#[derive(Clone)]
pub(crate) struct ConnectionlessOrigin {
    pub(crate) incarnation: Incarnation,
    pub(crate) client_id: ClientId,
    pub(crate) will: Option<TakeoverWill>,
}

/// Identifies the will of a connection that was taken over.
#[derive(Clone, Copy)]
pub(crate) struct TakeoverWill {
    /// The deduplication id.
    pub(crate) id: u64,
    pub(crate) epoch: Epoch,
}

impl Origin for ConnectionlessOrigin {
    fn will(&self) -> Option<TakeoverWill> {
        self.will
    }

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

/// A source or a republish sink. Both pace themselves, and repeat what has failed.
#[derive(Clone)]
pub(crate) struct SourceOrigin {
    pub(crate) incarnation: Incarnation,
    pub(crate) client_id: ClientId,
    pub(crate) retained_version: Option<RetainedVersion>,
    pub(crate) republished: Option<Arc<Republished>>,
}

/// One attempt to republish a record.
pub(crate) struct Republished {
    pub(crate) record: RecordSequence,
    /// The deduplication id of every copy, if the message is delivered exactly once.
    pub(crate) id: Option<u64>,
    /// Routing leaves such a message for inboxes here, because its sink commits it after all other deliveries.
    pub(crate) inbox_write: Mutex<Option<InboxWrite>>,
}

pub(crate) struct InboxWrite {
    pub(crate) message: Arc<Message>,
    pub(crate) groups: Vec<(InboxGroup, Recipients)>,
    pub(crate) pending: PendingWrite,
}

impl Origin for SourceOrigin {
    fn connection(&self) -> Option<&Arc<Connection>> {
        None
    }

    fn incarnation(&self) -> Incarnation {
        self.incarnation
    }

    fn client_id(&self) -> &ClientId {
        &self.client_id
    }

    fn is_source(&self) -> bool {
        true
    }

    fn retained_version(&self) -> Option<RetainedVersion> {
        self.retained_version
    }

    fn republished(&self) -> Option<&Republished> {
        self.republished.as_deref()
    }
}

/// A publisher whose message also goes to spools.
#[derive(Clone)]
pub(crate) struct Exporting<O>(pub(crate) O, pub(crate) Arc<PlannedExports>);

impl<O: Origin> Origin for Exporting<O> {
    fn connection(&self) -> Option<&Arc<Connection>> {
        self.0.connection()
    }

    fn incarnation(&self) -> Incarnation {
        self.0.incarnation()
    }

    fn client_id(&self) -> &ClientId {
        self.0.client_id()
    }

    fn is_source(&self) -> bool {
        self.0.is_source()
    }

    fn will(&self) -> Option<TakeoverWill> {
        self.0.will()
    }

    fn retained_version(&self) -> Option<RetainedVersion> {
        self.0.retained_version()
    }

    fn republished(&self) -> Option<&Republished> {
        self.0.republished()
    }

    fn packet_id_to_record(&self) -> Option<NonZeroU16> {
        self.0.packet_id_to_record()
    }

    fn exports(&self) -> Option<&Arc<PlannedExports>> {
        Some(&self.1)
    }
}

/// What only the rules need to know about a publish.
pub(crate) struct Sender<'a> {
    pub(crate) account: &'a Account,
    pub(crate) address: Option<IpAddr>,
    /// Set if the message already has an id.
    pub(crate) id: Option<MessageId>,
    /// The endpoint of the external system from which a source received the message.
    pub(crate) source: Option<&'a Arc<str>>,
}
