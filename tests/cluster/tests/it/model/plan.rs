//! The clients and operations of a run.

use super::condition::Condition;
use rollcall_test_cluster::mqtt::Version;

/// `limits.client_queue_messages` at the start. It is low, so that small bursts reach it.
pub(super) const QUEUE_LIMIT: u32 = 300;
/// How many messages the inbox of a connected client takes beyond the limit.
pub(super) const CONNECTED_EXTRA: u32 = 4_096;

/// An index into [`CLIENTS`].
pub(super) type ClientId = usize;

#[derive(Clone, Copy, Debug)]
pub(super) struct Profile {
    pub(super) version: Version,
    pub(super) persistent: bool,
    /// Logs in as the user that [`Operation::RecreateUser`] deletes.
    pub(super) tenant: bool,
}

pub(super) const CLIENTS: [Profile; 9] = [
    Profile { version: Version::V5, persistent: true, tenant: false },
    Profile { version: Version::V311, persistent: true, tenant: false },
    Profile { version: Version::V5, persistent: true, tenant: false },
    Profile { version: Version::V311, persistent: true, tenant: false },
    Profile { version: Version::V5, persistent: true, tenant: true },
    Profile { version: Version::V311, persistent: true, tenant: true },
    Profile { version: Version::V5, persistent: false, tenant: false },
    Profile { version: Version::V311, persistent: false, tenant: false },
    Profile { version: Version::V5, persistent: false, tenant: true },
];

/// The MQTT client id.
pub(super) fn name(client: ClientId) -> String {
    format!("client-{client}")
}

/// `limits.queue_full`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum QueueFull {
    DropNewest,
    DropOldest,
    Reject,
}

/// How a client acknowledges what it receives.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Acks {
    Prompt,
    Late,
    /// Never for the next message, promptly for all others.
    AllButOne,
    Stalled,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Style {
    /// As fast as the window allows.
    Burst,
    /// A few milliseconds apart, so that the messages overlap the next operation.
    Paced,
    /// Each to a subtopic of its own, with RETAIN.
    Retained,
    /// With an expiry of one second, if the publisher speaks MQTT 5.
    Expiring,
    /// With the fields that conditions read. Like `Paced` or like `Burst`.
    Readings { paced: bool },
}

/// A node is an index into the current members, modulo their number. An offline client connects when it has to.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Action {
    /// Takes over the current connection, if there is one.
    Connect {
        node: usize,
        clean_start: bool,
    },
    /// Connects with a will, takes that connection over, and publishes to the will's topic at once.
    Takeover {
        from: usize,
        to: usize,
        will_qos: u8,
        qos: u8,
    },
    Disconnect {
        graceful: bool,
    },
    Subscribe {
        filter: &'static str,
        qos: u8,
    },
    /// Only for MQTT 5. Without a condition, it is the same as `Subscribe`.
    SubscribeWhere {
        filter: &'static str,
        qos: u8,
        condition: Option<Condition>,
    },
    Unsubscribe {
        filter: &'static str,
    },
    /// Continues in the background.
    Publish {
        topic: &'static str,
        qos: u8,
        count: u32,
        style: Style,
    },
    Acknowledge(Acks),
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Operation {
    Client(ClientId, Action),
    /// Waits until the publishers have finished or are blocked.
    AwaitPublishers,
    /// Waits until the queue lengths are stable, which gives background work and expiries their time.
    Idle,
    /// Lets the next operation hit background work at another point.
    Pause {
        millis: u64,
    },
    /// Denies subscriptions that overlap the topic, until the next checkpoint.
    Deny(&'static str),
    /// Deletes the tenants' user and creates it again.
    RecreateUser,
    /// A limit changes as it does in production: with the restart of a node.
    Restart {
        node: usize,
        kill: bool,
        queue_limit: Option<u32>,
    },
    Join,
    Leave {
        node: usize,
    },
    /// Ends a round: all clients connect and drain their queues, and the model accounts for every message.
    Checkpoint,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Plan {
    pub(super) queue_full: QueueFull,
    pub(super) operations: Vec<Operation>,
}
