//! The parts of the gRPC package `apache.rocketmq.v2` that the sink and the source use. Other fields are ignored.

use bytes::Bytes;
use std::{collections::BTreeMap, time::Duration};

pub(super) const CLIENT_PRODUCER: i32 = 1;
pub(super) const CLIENT_SIMPLE_CONSUMER: i32 = 3;
pub(super) const TYPE_UNSPECIFIED: i32 = 0;
pub(super) const TYPE_NORMAL: i32 = 1;
pub(super) const TYPE_FIFO: i32 = 2;
pub(super) const ENCODING_IDENTITY: i32 = 1;
pub(super) const ENCODING_COMPRESSED: i32 = 2;
pub(super) const SCHEME_IPV4: i32 = 1;
pub(super) const SCHEME_IPV6: i32 = 2;
pub(super) const SCHEME_DOMAIN_NAME: i32 = 3;
const FILTER_BY_TAG: i32 = 1;

/// The values of [`Status::code`].
pub(super) mod code {
    pub(in crate::rocketmq) const OK: i32 = 20_000;
    pub(in crate::rocketmq) const ILLEGAL_TOPIC: i32 = 40_002;
    pub(in crate::rocketmq) const ILLEGAL_KEY: i32 = 40_005;
    pub(in crate::rocketmq) const ILLEGAL_MESSAGE_GROUP: i32 = 40_006;
    pub(in crate::rocketmq) const ILLEGAL_PROPERTY: i32 = 40_007;
    pub(in crate::rocketmq) const TYPE_CONFLICT: i32 = 40_014;
    pub(in crate::rocketmq) const UNAUTHORIZED: i32 = 40_100;
    pub(in crate::rocketmq) const FORBIDDEN: i32 = 40_300;
    pub(in crate::rocketmq) const NO_MESSAGE: i32 = 40_401;
    pub(in crate::rocketmq) const TOPIC_NOT_FOUND: i32 = 40_402;
    pub(in crate::rocketmq) const PAYLOAD_TOO_LARGE: i32 = 41_300;
    pub(in crate::rocketmq) const BODY_TOO_LARGE: i32 = 41_301;
    pub(in crate::rocketmq) const TOO_MANY_REQUESTS: i32 = 42_900;
    pub(in crate::rocketmq) const PROPERTIES_TOO_LARGE: i32 = 43_101;
    pub(in crate::rocketmq) const INTERNAL_SERVER_ERROR: i32 = 50_001;
}

/// A `Timestamp` or a `Duration`. Both are encoded in the same way.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Time {
    #[prost(int64, tag = "1")]
    pub(super) seconds: i64,
    #[prost(int32, tag = "2")]
    pub(super) nanos: i32,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Status {
    #[prost(int32, tag = "1")]
    pub(super) code: i32,
    #[prost(string, tag = "2")]
    pub(super) message: String,
}

/// A topic or a consumer group.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Resource {
    #[prost(string, tag = "1")]
    pub(super) namespace: String,
    #[prost(string, tag = "2")]
    pub(super) name: String,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Address {
    #[prost(string, tag = "1")]
    pub(super) host: String,
    #[prost(int32, tag = "2")]
    pub(super) port: i32,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Endpoints {
    #[prost(int32, tag = "1")]
    pub(super) scheme: i32,
    #[prost(message, repeated, tag = "2")]
    pub(super) addresses: Vec<Address>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Broker {
    #[prost(string, tag = "1")]
    pub(super) name: String,
    #[prost(int32, tag = "2")]
    pub(super) id: i32,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct MessageQueue {
    #[prost(message, optional, tag = "1")]
    pub(super) topic: Option<Resource>,
    #[prost(message, optional, tag = "4")]
    pub(super) broker: Option<Broker>,
    #[prost(int32, repeated, tag = "5")]
    pub(super) accepted_types: Vec<i32>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Filter {
    #[prost(int32, tag = "1")]
    pub(super) kind: i32,
    #[prost(string, tag = "2")]
    pub(super) expression: String,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct SystemProperties {
    #[prost(string, repeated, tag = "2")]
    pub(super) keys: Vec<String>,
    #[prost(string, tag = "3")]
    pub(super) message_id: String,
    #[prost(int32, tag = "5")]
    pub(super) body_encoding: i32,
    #[prost(int32, tag = "6")]
    pub(super) message_type: i32,
    #[prost(message, optional, tag = "7")]
    pub(super) born_at: Option<Time>,
    #[prost(string, tag = "12")]
    pub(super) receipt_handle: String,
    #[prost(string, tag = "17")]
    pub(super) message_group: String,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Message {
    #[prost(message, optional, tag = "1")]
    pub(super) topic: Option<Resource>,
    #[prost(btree_map = "string, string", tag = "2")]
    pub(super) properties: BTreeMap<String, String>,
    #[prost(message, optional, tag = "3")]
    pub(super) system: Option<SystemProperties>,
    #[prost(bytes = "bytes", tag = "4")]
    pub(super) body: Bytes,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Publishing {
    #[prost(int32, tag = "2")]
    pub(super) body_bytes_max: i32,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct SubscribedTopic {
    #[prost(message, optional, tag = "1")]
    pub(super) topic: Option<Resource>,
    #[prost(message, optional, tag = "2")]
    pub(super) filter: Option<Filter>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Subscription {
    #[prost(message, optional, tag = "1")]
    pub(super) group: Option<Resource>,
    #[prost(message, repeated, tag = "2")]
    pub(super) topics: Vec<SubscribedTopic>,
    #[prost(message, optional, tag = "5")]
    pub(super) polling_timeout: Option<Time>,
}

/// Has either `publishing` or `subscription`.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Settings {
    #[prost(int32, tag = "1")]
    pub(super) client_type: i32,
    #[prost(message, optional, tag = "2")]
    pub(super) access_point: Option<Endpoints>,
    #[prost(message, optional, tag = "4")]
    pub(super) request_timeout: Option<Time>,
    #[prost(message, optional, tag = "5")]
    pub(super) publishing: Option<Publishing>,
    #[prost(message, optional, tag = "6")]
    pub(super) subscription: Option<Subscription>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Telemetry {
    #[prost(message, optional, tag = "1")]
    pub(super) status: Option<Status>,
    #[prost(message, optional, tag = "2")]
    pub(super) settings: Option<Settings>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct HeartbeatRequest {
    #[prost(message, optional, tag = "1")]
    pub(super) group: Option<Resource>,
    #[prost(int32, tag = "2")]
    pub(super) client_type: i32,
}

/// Any response of which only the overall status is needed.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct StatusResponse {
    #[prost(message, optional, tag = "1")]
    pub(super) status: Option<Status>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct RouteRequest {
    #[prost(message, optional, tag = "1")]
    pub(super) topic: Option<Resource>,
    #[prost(message, optional, tag = "2")]
    pub(super) endpoints: Option<Endpoints>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct RouteResponse {
    #[prost(message, optional, tag = "1")]
    pub(super) status: Option<Status>,
    #[prost(message, repeated, tag = "2")]
    pub(super) queues: Vec<MessageQueue>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct SendRequest {
    #[prost(message, repeated, tag = "1")]
    pub(super) messages: Vec<Message>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct ReceiveRequest {
    #[prost(message, optional, tag = "1")]
    pub(super) group: Option<Resource>,
    #[prost(message, optional, tag = "2")]
    pub(super) queue: Option<MessageQueue>,
    #[prost(message, optional, tag = "3")]
    pub(super) filter: Option<Filter>,
    #[prost(int32, tag = "4")]
    pub(super) batch_size: i32,
    #[prost(message, optional, tag = "5")]
    pub(super) invisible_for: Option<Time>,
    #[prost(message, optional, tag = "7")]
    pub(super) polling_timeout: Option<Time>,
}

/// Has at most one of its fields.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct ReceiveResponse {
    #[prost(message, optional, tag = "1")]
    pub(super) status: Option<Status>,
    #[prost(message, optional, tag = "2")]
    pub(super) message: Option<Message>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct AckEntry {
    #[prost(string, tag = "1")]
    pub(super) message_id: String,
    #[prost(string, tag = "2")]
    pub(super) receipt_handle: String,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct AckRequest {
    #[prost(message, optional, tag = "1")]
    pub(super) group: Option<Resource>,
    #[prost(message, optional, tag = "2")]
    pub(super) topic: Option<Resource>,
    #[prost(message, repeated, tag = "3")]
    pub(super) entries: Vec<AckEntry>,
}

/// The request of `ChangeInvisibleDuration`.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct RenewRequest {
    #[prost(message, optional, tag = "1")]
    pub(super) group: Option<Resource>,
    #[prost(message, optional, tag = "2")]
    pub(super) topic: Option<Resource>,
    #[prost(string, tag = "3")]
    pub(super) receipt_handle: String,
    #[prost(message, optional, tag = "4")]
    pub(super) invisible_for: Option<Time>,
    #[prost(string, tag = "5")]
    pub(super) message_id: String,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct RenewResponse {
    #[prost(message, optional, tag = "1")]
    pub(super) status: Option<Status>,
    #[prost(string, tag = "2")]
    pub(super) receipt_handle: String,
}

impl From<Duration> for Time {
    fn from(duration: Duration) -> Self {
        Time { seconds: duration.as_secs() as i64, nanos: duration.subsec_nanos() as i32 }
    }
}

impl Filter {
    pub(super) fn all() -> Self {
        Filter { kind: FILTER_BY_TAG, expression: "*".to_owned() }
    }
}
