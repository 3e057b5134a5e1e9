//! The replicated commands for retained messages, and their outcomes. These types are stored on disk: add variants and
//! fields only at the end, and only with a new format version.

use crate::{RetainedOrigin, WritePosition, WriterKey};
use rollcall_types::{Message, MessageProperties, Owner, RetainedVersion};
use serde::{Deserialize, Serialize};

/// The changes to retained messages in one log entry, as batches from any number of nodes.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct RetainedCommand {
    /// The leader's limits. They are part of the command so that all replicas apply the same limits.
    pub limits: RetainedLimits,
    pub batches: Vec<RetainedBatch>,
}

/// The limits on retained messages in one partition. A value of 0 means unlimited.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct RetainedLimits {
    /// The maximum number of topics with a retained message.
    pub messages: u64,
    /// The maximum total size of topics, payloads and properties.
    pub bytes: u64,
}

/// A batch of one incarnation's operations on this partition. A node sends the next batch only after it knows the
/// outcome of the previous one, so one number per batch is enough to detect a retry.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RetainedBatch {
    /// The node and incarnation that sent the batch.
    pub source: Owner,
    /// The batch's sequence number, which increases with each batch that the incarnation sends.
    pub number: u64,
    pub operations: Vec<RetainedOperation>,
}

/// A change to the retained message of one topic, or to the generation.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum RetainedOperation {
    /// Stores the message, replacing any retained message on its topic.
    Store(Box<Message>),
    /// Deletes the topic's retained message.
    Clear { topic: String },
    /// Stores the message, or clears its topic if the payload is empty, unless the topic may have a newer change.
    StoreDelayed(Box<Message>, RetainedVersion),
    /// Increments the generation.
    NextGeneration,
    /// Raises the generation to at least this one.
    AdvanceGeneration(u64),
    /// Stores the message, or clears its topic if the payload is empty, unless its writer has a later position.
    StoreOrdered(Box<Message>, WriterKey, WritePosition),
    /// Records the position of a write that another operation makes.
    AdvanceWriter(WriterKey, WritePosition),
}

impl RetainedOperation {
    /// Returns the operation for a PUBLISH with the RETAIN flag. An empty payload clears the topic (MQTT-3.3.1-6).
    #[must_use]
    pub fn from_message(message: &Message) -> RetainedOperation {
        if message.payload.is_empty() {
            RetainedOperation::Clear { topic: message.topic.clone() }
        } else {
            RetainedOperation::Store(Box::new(message.clone()))
        }
    }

    /// Like [`Self::from_message`], but keeps the order of the client's writes.
    #[must_use]
    pub fn ordered(message: &Message, client_id: &str, position: WritePosition) -> RetainedOperation {
        // The properties of a message that clears its topic must not count towards a limit.
        let mut message = Box::new(message.clone());
        if message.payload.is_empty() {
            message.properties = MessageProperties::default();
        }
        let writer = WriterKey::new(client_id, &message.topic);
        RetainedOperation::StoreOrdered(message, writer, position)
    }

    /// Records the Unix time and the publisher, if the operation stores a message.
    pub fn set_origin(&mut self, at_ms: u64, client_id: &str) {
        if let RetainedOperation::Store(message)
        | RetainedOperation::StoreDelayed(message, _)
        | RetainedOperation::StoreOrdered(message, ..) = self
        {
            RetainedOrigin::append(&mut message.properties, at_ms, client_id);
        }
    }

    /// Returns the topic, which is empty if the operation changes no message.
    #[must_use]
    pub fn topic(&self) -> &str {
        match self {
            RetainedOperation::Store(message)
            | RetainedOperation::StoreDelayed(message, _)
            | RetainedOperation::StoreOrdered(message, ..) => &message.topic,
            RetainedOperation::Clear { topic } => topic,
            RetainedOperation::NextGeneration
            | RetainedOperation::AdvanceGeneration(_)
            | RetainedOperation::AdvanceWriter(..) => "",
        }
    }
}

/// The result of one [`RetainedOperation`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum RetainedOutcome {
    Stored,
    /// The topic now has no retained message.
    Cleared,
    /// The operation was not applied because a limit is reached.
    Refused(RetainedRefusal),
    /// The operation was not applied because the incarnation that sent it has sent a later batch or has been fenced.
    Superseded,
    /// The message was not applied because its topic may have a newer change.
    Outdated,
    /// The generation after the operation.
    Generation(u64),
}

/// The limit that prevented a message from being retained.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum RetainedRefusal {
    /// The limit on the number of topics with a retained message.
    Messages,
    /// The limit on the total size of retained messages.
    Bytes,
}
