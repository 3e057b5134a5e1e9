//! What the clients and the operator did and saw, in one order.
//!
//! A request is recorded before it is sent, and an answer after it has arrived. So if an answer precedes a request in the history,
//! it did so in the cluster. The model concludes nothing else about time.

use super::condition::Condition;
use super::plan::ClientId;
use std::collections::BTreeMap;
use std::sync::Mutex;

/// Messages are numbered in the order of their [`Event::Publishing`]. The payload is the number, or JSON that contains it.
pub(super) type MessageId = usize;

#[derive(Clone, Debug, Default)]
pub(super) struct Message {
    pub(super) publisher: ClientId,
    pub(super) topic: String,
    pub(super) qos: u8,
    pub(super) retain: bool,
    pub(super) expires: bool,
    pub(super) will: bool,
    /// A field of the JSON payload.
    pub(super) temp: Option<u32>,
    /// A user property.
    pub(super) color: Option<&'static str>,
}

/// The drop counters at a checkpoint.
#[derive(Clone, Debug, Default)]
pub(super) struct Counters {
    /// `rollcall_messages_dropped_total` of all nodes for `queue_full`, and for `no_member`: the name for a group's full queues.
    pub(super) full: usize,
    /// The same for `expired`.
    pub(super) expired: usize,
    /// `dropped_messages` of each persistent session. Earlier releases lack the field.
    pub(super) sessions: BTreeMap<ClientId, usize>,
}

#[derive(Clone, Debug)]
pub(super) enum Event {
    /// The driver begins the operation with this index.
    Operation(usize),
    /// CONNACK. `user` counts the recreations of the client's user. `uncertain`: a failed attempt may have created the session.
    Connected {
        client: ClientId,
        clean_start: bool,
        present: bool,
        user: u32,
        uncertain: bool,
    },
    /// The client is about to close or replace its connection.
    Leaving(ClientId),
    /// The broker has closed the connection, at an unknown earlier time.
    Lost(ClientId),
    Subscribing {
        client: ClientId,
        filter: &'static str,
        qos: u8,
        condition: Option<Condition>,
    },
    /// A SUBACK that grants the subscription.
    Subscribed {
        client: ClientId,
        filter: &'static str,
        qos: u8,
        condition: Option<Condition>,
    },
    Unsubscribing {
        client: ClientId,
        filter: &'static str,
    },
    Unsubscribed {
        client: ClientId,
        filter: &'static str,
    },
    Publishing(Message),
    Resending(MessageId),
    /// A successful PUBACK or PUBREC. For a will, the CONNACK of the takeover.
    Acknowledged(MessageId),
    /// `message` is the first of the connection that displaced the one with `will`.
    TookOver {
        will: MessageId,
        message: MessageId,
    },
    /// A message reaches the application. A repeated QoS 2 PUBLISH before PUBREL does not.
    Received {
        client: ClientId,
        message: MessageId,
        qos: u8,
        retain: bool,
    },
    /// A policy is about to deny subscriptions that overlap the topic. They resume at the next checkpoint.
    Denying(&'static str),
    /// The tenants' user is about to be deleted.
    DeletingUser,
    /// A node is about to stop, join or leave, or a group has a new leader.
    NodeChanging,
    /// A node is about to start with this `limits.client_queue_messages`.
    QueueLimit(u32),
    /// All clients are connected and acknowledge, and all inboxes are empty.
    Checkpoint(Counters),
}

#[derive(Default)]
pub(super) struct History {
    /// The events, and how many of them are [`Event::Publishing`].
    recorded: Mutex<(Vec<Event>, usize)>,
}

impl History {
    pub(super) fn record(&self, event: Event) {
        self.recorded.lock().unwrap().0.push(event);
    }

    pub(super) fn record_publishing(&self, message: Message) -> MessageId {
        let (events, messages) = &mut *self.recorded.lock().unwrap();
        events.push(Event::Publishing(message));
        *messages += 1;
        *messages - 1
    }

    pub(super) fn since(&self, start: usize) -> Vec<Event> {
        self.recorded.lock().unwrap().0[start..].to_vec()
    }
}
