//! The per-client limits that the connection state machine enforces, and their configuration names.

/// A limit that a client has reached.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ClientLimit {
    /// The client requested a longer session expiry and was given the maximum.
    SessionExpiry,
    /// The client requested a longer keep-alive, or none, and was given the maximum.
    KeepAlive,
    PacketBytes,
    PayloadBytes,
    /// The length of a topic name or filter.
    TopicBytes,
    /// The number of levels in a topic name or filter.
    TopicLevels,
    ClientIdBytes,
    TopicAliases,
    /// The number of in-flight messages from the client.
    ReceiveMaximum,
}

impl ClientLimit {
    pub const ALL: [ClientLimit; 9] = [
        ClientLimit::SessionExpiry,
        ClientLimit::KeepAlive,
        ClientLimit::PacketBytes,
        ClientLimit::PayloadBytes,
        ClientLimit::TopicBytes,
        ClientLimit::TopicLevels,
        ClientLimit::ClientIdBytes,
        ClientLimit::TopicAliases,
        ClientLimit::ReceiveMaximum,
    ];

    /// Returns the limit's name, which is its key in `[limits]` if it has one.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            ClientLimit::SessionExpiry => "session_expiry_max_s",
            ClientLimit::KeepAlive => "keep_alive_max_s",
            ClientLimit::PacketBytes => "packet_bytes_max",
            ClientLimit::PayloadBytes => "payload_bytes_max",
            ClientLimit::TopicBytes => "topic_bytes_max",
            ClientLimit::TopicLevels => "topic_levels_max",
            ClientLimit::ClientIdBytes => "client_id_bytes_max",
            ClientLimit::TopicAliases => "topic_alias_max",
            ClientLimit::ReceiveMaximum => "receive_maximum",
        }
    }
}
