//! Basic types shared across Rollcall: identifiers, log positions, times, messages and connection attributes.
//!
//! A type and its validation belong here if at least two state machine crates use it. This crate has no I/O, clocks or
//! randomness. Add variants to stored enums only at the end, because the encoding identifies variants by position.

#![forbid(unsafe_code)]

mod client;
mod destination;
mod envelope;
mod expiry_extension;
pub mod formats;
mod id_pattern;
mod ids;
mod message;
mod message_id;
mod node_size;
mod queue_policy;
mod real_time;
mod reason;
mod subscription;
mod time;
mod topic;

pub use client::{CLIENT_ID_BYTES_MAX, ClientId, ClientIdError, Protocol, SESSION_NEVER_EXPIRES_S, partition_of};
pub use destination::{Destination, SILENT_MEMBER_WAIT_MS};
pub use envelope::{EncodedRecord, Envelope, Record};
pub use expiry_extension::ExpiryExtension;
pub use id_pattern::IdPattern;
pub use ids::{
    BackupId, Epoch, FeedPosition, GroupId, InboxGroup, Incarnation, LogIndex, NodeId, NodeName, OperationNumber,
    Owner, PartitionId,
};
pub use message::{Message, MessageProperties, QoS, RetainedVersion, Will};
pub use message_id::MessageId;
pub use node_size::NodeSize;
pub use queue_policy::QueuePolicy;
pub use real_time::RealTime;
pub use reason::DisconnectReason;
pub use subscription::{ConditionId, Subscription, join_condition, share_key, split_condition, split_share_key};
pub use time::{BootTime, ClusterTime, WallTime};
pub use topic::{
    SHARE_PREFIX, TOPIC_BYTES_MAX, TopicFilterError, TopicNameError, check_topic_filter, check_topic_name,
    is_disallowed_in_mqtt, split_shared, topic_levels,
};
