//! The size limits, queue limits and timeouts of the mesh.

use std::time::Duration;

/// The maximum size of a gRPC message on a link. The decoder rejects larger messages before allocating memory.
pub(crate) const MESSAGE_BYTES_MAX: usize = 32 * 1024 * 1024;
/// The maximum payload of a call or response. It leaves space for the other fields of the gRPC message that carries the
/// payload.
pub const PAYLOAD_BYTES_MAX: usize = MESSAGE_BYTES_MAX - 64 * 1024;
pub const STREAM_ITEM_BYTES_MAX: usize = PAYLOAD_BYTES_MAX / 2;
/// The maximum total payload of a batch that has more than one frame.
pub(crate) const BATCH_BYTES: usize = 256 * 1024;
/// Responses and calls to inbox groups that are larger than this have a lower send priority: other frames may overtake
/// them.
pub(crate) const BULK_BYTES: usize = 64 * 1024;
pub(crate) const BATCH_FRAMES_MAX: usize = 512;
/// The maximum payload bytes in the send queue of one link.
pub(crate) const QUEUE_BYTES_MAX: usize = 2 * MESSAGE_BYTES_MAX;
/// The default for `call_queue_max`, the number of queued or unanswered calls per link.
pub const CALL_QUEUE_MAX_DEFAULT: usize = 8192;
/// The largest valid value of `call_queue_max`.
pub(crate) const CALL_QUEUE_MAX_MAX: usize = 1_000_000;
/// Longer call deadlines are reduced to this value.
pub const CALL_DEADLINE_MAX: Duration = Duration::from_secs(600);
/// The error text of a rejected call is truncated to this many bytes.
pub(crate) const REFUSAL_BYTES_MAX: usize = 1024;

/// The maximum number of calls without an ordering requirement that are handled concurrently per link. Further calls
/// are rejected.
pub(crate) const IN_FLIGHT_PER_LINK_MAX: usize = 16_384;
/// The maximum number of ordered call queues per link. A call that would need another queue is rejected.
pub const LANES_PER_LINK_MAX: usize = 4096;
/// The maximum number of calls in one ordered call queue; further calls are rejected. It equals a peer's default limit
/// of calls in flight.
pub const LANE_QUEUE_MAX: usize = CALL_QUEUE_MAX_DEFAULT;
/// The maximum number of unsent responses per link. When the queue is full, handlers wait until their call's deadline.
pub(crate) const REPLY_QUEUE_MAX: usize = 1024;
/// How long a peer's new link waits for the handlers of its previous link to stop.
pub(crate) const PREVIOUS_LINK_TIMEOUT: Duration = Duration::from_secs(1);

/// The maximum size of a message on a connection that is not yet authenticated.
pub(crate) const HELLO_REQUEST_BYTES_MAX: usize = 8 * 1024;
/// The maximum size of the self-description that a node sends in its hello message.
pub const HELLO_BYTES_MAX: usize = 256 * 1024;
pub(crate) const HELLO_REPLY_BYTES_MAX: usize = HELLO_BYTES_MAX + 8 * 1024;
/// The maximum length of a cluster name or cluster id.
pub(crate) const CLUSTER_NAME_BYTES_MAX: usize = 255;
/// The time that a new connection has to authenticate.
pub(crate) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a rejection of this node's secrets is reported. It is longer than the time between two dials.
pub(crate) const SECRET_REJECTION_AGE_MAX: Duration = Duration::from_secs(5);
/// The default limit of open inbound connections.
pub(crate) const CONNECTIONS_MAX_DEFAULT: usize = 1024;
/// The minimum age at which an unauthenticated connection may be closed to admit a new one.
pub(crate) const EVICTION_GRACE_PERIOD: Duration = Duration::from_millis(250);
/// The maximum number of concurrent HTTP/2 streams per connection.
pub(crate) const STREAMS_PER_CONNECTION_MAX: u32 = 16;
/// The maximum size of a request's HTTP/2 header list.
pub(crate) const HEADER_BYTES_MAX: u32 = 16 * 1024;
/// The delay before the listener retries after an accept error.
pub(crate) const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);

/// The size of a connection's read buffer.
pub(crate) const READ_BUFFER_BYTES: usize = 32 * 1024;
/// The connect timeout for each resolved address.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// The total time allowed to resolve, connect, authenticate and open a link.
pub(crate) const DIAL_TIMEOUT: Duration = Duration::from_secs(3);
/// The maximum number of resolved addresses that one dial attempt tries.
pub(crate) const ADDRESSES_PER_DIAL_MAX: usize = 8;
/// The maximum number of resolved addresses of one seed that are queried.
pub(crate) const ADDRESSES_PER_SEED_MAX: usize = 32;
/// The maximum length of an address that another node reports: a DNS name, a colon and a port.
pub(crate) const ADDRESS_BYTES_MAX: usize = 260;
/// The maximum number of reported addresses that a node keeps, or sends in one handshake.
pub(crate) const ADDRESS_HINTS_MAX: usize = 512;
/// How long a peer is unreachable before the seeds are queried for its address.
pub(crate) const SEED_QUERY_DELAY_INITIAL: Duration = Duration::from_millis(500);
/// The maximum delay between queries of the seeds while a peer stays unreachable.
pub(crate) const SEED_QUERY_DELAY_MAX: Duration = Duration::from_secs(5);
/// The delay after the first failed dial.
pub(crate) const BACKOFF_INITIAL: Duration = Duration::from_millis(10);
/// The maximum delay between dial attempts.
pub const BACKOFF_MAX: Duration = Duration::from_millis(500);
/// The minimum interval between warnings about an unreachable peer or rejected connections.
pub(crate) const NO_LINK_LOG_INTERVAL: Duration = Duration::from_secs(60);
/// The reconnect backoff is reset if a link stayed up for this long.
pub(crate) const BACKOFF_RESET_UPTIME: Duration = Duration::from_secs(1);
/// The interval between HTTP/2 keepalive pings.
pub(crate) const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(1);
/// A connection is closed if a keepalive ping is not acknowledged within this time.
pub(crate) const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(2);
/// The HTTP/2 receive window per stream. It is sized so that a large Raft append does not wait for window updates.
pub(crate) const STREAM_WINDOW_BYTES: u32 = 8 * 1024 * 1024;
/// The HTTP/2 receive window per connection.
pub(crate) const CONNECTION_WINDOW_BYTES: u32 = 16 * 1024 * 1024;

/// The interval at which a node may query each peer for the nodes it can reach. Applies only with three or more nodes.
pub(crate) const REACHABILITY_INTERVAL: Duration = Duration::from_millis(300);
/// While all links work, a peer is queried only after it has sent no response for this long.
pub(crate) const QUERY_IDLE_PEER_AFTER: Duration = Duration::from_millis(450);
/// Both links to a peer are probed after this long without a response. By then, a query to an idle peer has been sent.
pub(crate) const PROBE_BOTH_LINKS_AFTER: Duration = Duration::from_millis(800);
/// The timeout of a reachability query. A healthy link responds immediately.
pub(crate) const REACHABILITY_TIMEOUT: Duration = Duration::from_secs(3);
/// An open link that has delivered no response for this long is considered unresponsive. This spans several
/// reachability queries.
pub(crate) const UNRESPONSIVE_AFTER: Duration = Duration::from_millis(1200);
/// Calls switch to a relay, if one exists, after the direct link has been down or unresponsive for this long. This
/// allows several redial attempts first.
pub(crate) const RELAY_FAILOVER_DELAY: Duration = Duration::from_millis(300);
/// Calls switch back from a relay after the direct link has been responsive for this long.
pub(crate) const RELAY_FAILBACK_DELAY: Duration = Duration::from_secs(2);
/// The maximum number of nodes read from a reachability response.
pub(crate) const REACHABLE_NODES_MAX: usize = 4096;
/// The maximum payload bytes of in-flight calls that this node relays for one peer. A single call may exceed it.
pub(crate) const RELAY_BYTES_MAX: usize = 16 * 1024 * 1024;

/// The maximum size of a snapshot's header.
pub const SNAPSHOT_HEAD_BYTES_MAX: usize = 1024 * 1024;
pub const SNAPSHOT_CHUNK_BYTES_MAX: usize = 256 * 1024;
/// The number of chunks that the sender of a snapshot reads ahead.
pub(crate) const SNAPSHOT_READ_AHEAD_CHUNKS: usize = 2;
/// The receiver of a snapshot has one more second to install it for each this many bytes.
pub(crate) const SNAPSHOT_INSTALL_BYTES_PER_SECOND: u64 = 4 * 1024 * 1024;
/// The maximum number of snapshots received concurrently. Further snapshots are rejected.
pub(crate) const SNAPSHOT_RECEIVE_CONCURRENCY: usize = 4;
/// How long the receiver of a snapshot waits for the next chunk.
pub(crate) const SNAPSHOT_CHUNK_TIMEOUT: Duration = Duration::from_secs(10);

/// The capacity for unacknowledged stream items per peer, in KiB. Each item uses at least 1 KiB.
pub(crate) const STREAM_QUEUE_KIB_MAX: u32 = 64 * 1024;
pub(crate) const STREAM_BATCH_ITEMS_MAX: usize = 512;
/// The maximum total item size of a stream batch that has more than one item.
pub(crate) const STREAM_BATCH_BYTES: usize = 256 * 1024;
/// The maximum number of unacknowledged batches per stream.
pub(crate) const STREAM_BATCHES_IN_FLIGHT: usize = 8;
/// The maximum number of responses to stream items that the receiving node keeps until the sending node confirms that
/// it has them.
pub(crate) const STREAM_RESPONSES_MAX: usize = STREAM_BATCHES_IN_FLIGHT * STREAM_BATCH_ITEMS_MAX;
/// A stream batch is retransmitted if it is not acknowledged within this time.
pub(crate) const STREAM_ACK_TIMEOUT: Duration = Duration::from_secs(5);
/// The maximum time for which a slow consumer on the peer can hold back the sender of a stream item, as backpressure.
pub(crate) const STREAM_THROTTLE_MAX: Duration = Duration::from_millis(500);
/// The delay before unacknowledged stream items are retransmitted.
pub(crate) const STREAM_RETRY_DELAY: Duration = Duration::from_millis(10);

/// How long shutdown waits for tasks and connections to end.
pub(crate) const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);
