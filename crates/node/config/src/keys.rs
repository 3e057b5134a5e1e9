//! Lists every configuration key with its path, value type and description. The example file and the reference page are
//! generated from this table and the defaults of the structs.
//!
//! `[]` in a path stands for any index in a list of tables. `validate.rs` checks the relations between keys.

use crate::{
    nearest::{nearest, suggestion},
    sections::listeners::OFF,
};
use std::net::SocketAddr;
use toml::Value;

/// The type of a configuration value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ValueKind {
    Text,
    /// A string that is never displayed.
    Secret,
    /// A file path. A relative path is resolved against the working directory.
    Path,
    /// One of the given strings.
    Choice(&'static [&'static str]),
    /// A list whose items are among the given strings.
    ChoiceList(&'static [&'static str]),
    /// An integer from 0 to the given maximum.
    Integer(u64),
    /// A list of integers from 0 to the given maximum.
    IntegerList(u64),
    Boolean,
    /// A socket address.
    Address,
    /// A socket address, or `off`.
    Listener,
    TextList,
    /// A list of tables. Their keys follow this key in [`KEYS`].
    Tables,
}

/// The definition of one configuration key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Key {
    /// The section and key name, joined by dots.
    pub path: &'static str,
    pub kind: ValueKind,
    /// The text shown in the example file and the reference page.
    pub description: &'static str,
}

const U16: ValueKind = ValueKind::Integer(u16::MAX as u64);
const U32: ValueKind = ValueKind::Integer(u32::MAX as u64);
/// TOML integers are signed 64-bit values.
const U63: ValueKind = ValueKind::Integer(i64::MAX as u64);
const ROLE: ValueKind = ValueKind::Choice(&["admin", "operator", "viewer", "client"]);
const STRATEGY: ValueKind = ValueKind::Choice(&["round_robin", "random", "hash_of_client"]);
const AUTHENTICATORS: ValueKind =
    ValueKind::ChoiceList(&["users", "jwt", "jwks", "scram", "http", "x509", "device_secret", "postgres"]);
const TOKEN_FROM: ValueKind = ValueKind::Choice(&["password", "username"]);
const EFFECT: ValueKind = ValueKind::Choice(&["allow", "deny"]);

const fn key(path: &'static str, kind: ValueKind, description: &'static str) -> Key {
    Key { path, kind, description }
}

/// All configuration keys, in the order of the example file.
#[rustfmt::skip]
pub const KEYS: &[Key] = &[
    key("node.name", ValueKind::Text, "Stable and unique in the cluster, e.g. the pod name: 1 to 64 of A-Z a-z 0-9 . _ - and starting with a letter or digit."),
    key("node.data_dir", ValueKind::Path, "Where this node keeps its logs and snapshots. A directory belongs to one node of one cluster."),
    key("node.advertise_host", ValueKind::Text, "The host name or address at which other nodes and clients reach this node, without a port. It is resolved again for each connection attempt."),
    key("node.console_url", ValueKind::Text, "The address at which users open the console, such as `https://rollcall.example.com`, for the links in alerts. Empty: the address of this node's admin listener."),
    key("node.zone", ValueKind::Text, "This node's failure domain, e.g. its availability zone. Replicas and voters are spread across zones. Empty: the node is its own failure domain."),
    key("node.drain_timeout_s", U32, "Maximum time over which `rollcall drain` and `rollcall leave` move this node's clients, 1 to 86400."),
    key("node.stop_timeout_s", U32, "How long the service manager waits after SIGTERM before it kills the node, 1 to 86400. The clients are moved within two thirds of it."),
    key("node.profile", ValueKind::Choice(&["default", "conformance"]), "`conformance` configures the node for third-party MQTT test suites: it accepts any credentials or none, and ignores policies. Loopback only."),

    key("cluster.name", ValueKind::Text, "The same on all nodes of a cluster; same characters as node.name."),
    key("cluster.seeds", ValueKind::TextList, "Mesh addresses (`host:port`) of the nodes to contact at the first start, and when a member is unreachable."),
    key("cluster.expect_nodes", U32, "Number of nodes that bootstrap the cluster."),
    key("cluster.partitions", U16, "Number of partitions of the client id space, 1 to 1024. A node can hold 255 of their replicas. Fixed at bootstrap."),
    key("cluster.replicas", U32, "Replicas of each partition, 1 to 7; at most one per node. After bootstrap, change it with `rollcall replicas`."),
    key("cluster.lease_ms", U63, "How long a node may serve clients after its last acknowledged heartbeat, 1000 to 25000. A dead node's clients are reported offline within this time plus 1 s and at most one election. A change takes effect when all nodes have it."),
    key("cluster.pause_ms", U63, "How long a node whose lease has expired keeps its connections open and silent, 0 to 25000. With 0 it closes them at once. The lease and the pause together last at most 25 s."),
    key("cluster.status_deadline_ms", U63, "Timeout after which an authenticated status query returns 503; at least 10 and less than lease_ms."),
    key("cluster.offline_record_keep_s", U63, "How long the record of an offline client without a session, an identity or a fleet is kept; at least lease_ms. Fixed at bootstrap."),
    key("cluster.feed_entries_max", U32, "Number of recent connects and disconnects that each partition keeps for event consumers, 1000 to 10000000; about 250 bytes of memory each. Use the same value on all nodes. It can be changed with a restart."),
    key("cluster.route_summaries", ValueKind::TextList, "Up to 64 topic filters, such as `cmd/+`, that this node announces in place of the subscriptions they cover. Those subscriptions then cost other nodes nothing, but every message on such a topic goes to this node; see Capacity."),
    key("cluster.filtered_feeds", ValueKind::Boolean, "Receive only the connects, disconnects and wills that this node needs. It takes effect in a cluster with more nodes than replicas."),
    key("cluster.pattern_routes", ValueKind::Boolean, "Announce subscriptions that contain the client id, such as `devices/ID/#`, as one pattern; publishers then look up the client's node. It takes effect in a cluster with more nodes than replicas."),
    key("cluster.keep_way_back", ValueKind::Boolean, "Write only formats of the release that the cluster came from, to allow a rollback; see Upgrade."),
    key("cluster.await_restore", ValueKind::Boolean, "Serve no clients until a backup is restored into the new cluster. It has no effect afterwards."),
    key("cluster.secret", ValueKind::Secret, "Shared secret from which nodes derive mutual TLS. Required for several nodes unless cluster.tls is set. A single node generates one in its data directory, as `cluster-secret`."),
    key("cluster.secret_file", ValueKind::Path, "File that contains the secret, in place of cluster.secret."),
    key("cluster.accepted_secrets", ValueKind::TextList, "Up to 4 other secrets that this node also accepts, while cluster.secret is being rotated; see Rotate the cluster secret."),
    key("cluster.accepted_secrets_file", ValueKind::Path, "File that contains one accepted secret, in place of cluster.accepted_secrets."),
    key("cluster.tls.ca_file", ValueKind::Path, "Own CA for TLS between nodes: PEM file with the CAs that sign the nodes' certificates."),
    key("cluster.tls.cert_file", ValueKind::Path, "Own CA for TLS between nodes: PEM file with this node's certificate chain."),
    key("cluster.tls.key_file", ValueKind::Path, "Own CA for TLS between nodes: PEM file with this node's private key."),

    key("listeners.mqtt", ValueKind::Listener, "MQTT over TCP."),
    key("listeners.mqtts", ValueKind::Listener, "MQTT over TLS."),
    key("listeners.ws", ValueKind::Listener, "MQTT over WebSocket, on any path."),
    key("listeners.wss", ValueKind::Listener, "MQTT over WebSocket over TLS, on any path."),
    key("listeners.quic", ValueKind::Listener, "MQTT over QUIC, on UDP. The usual port is 14567."),
    key("listeners.http", ValueKind::Listener, "The HTTP data plane: the status query."),
    key("listeners.https", ValueKind::Listener, "The HTTP data plane over TLS."),
    key("listeners.admin", ValueKind::Listener, "Management, metrics and health."),
    key("listeners.admin_tls", ValueKind::Boolean, "Whether the admin listener uses TLS, with the certificates of listeners.tls. It requests no client certificate. Probes and scrapers must then use HTTPS."),
    key("listeners.mesh", ValueKind::Address, "Traffic between nodes."),
    key("listeners.proxy_protocol", ValueKind::Boolean, "Whether all MQTT listeners on TCP require a PROXY protocol header (version 1 or 2). Any peer may send it, so only the load balancer should be able to reach them. Prefer listeners.proxy_protocol_listeners."),
    key("listeners.proxy_protocol_listeners", ValueKind::TextList, "The listeners, out of mqtt, mqtts, ws and wss, that require a PROXY protocol header and accept connections only from listeners.trusted_proxies."),
    key("listeners.proxy_certificate_name", ValueKind::Boolean, "Whether mqtt and ws take the common name of a verified client certificate from a version 2 PROXY protocol header. Only listeners.trusted_proxies may then send a header."),
    key("listeners.trusted_proxies", ValueKind::TextList, "Addresses or CIDR blocks of proxies. On http, https, admin, ws and wss, their `X-Forwarded-For` gives the client address. Only they may connect to listeners.proxy_protocol_listeners."),
    key("listeners.tls_record_bytes_max", U32, "Maximum data in a TLS record that mqtts and wss send, 512 to 16384. A client can request less in its handshake."),
    key("listeners.transport_timeouts", ValueKind::Boolean, "Whether TCP keepalive probes and the node's fixed timeouts also apply to clients that have an MQTT keep-alive. The probes hold a NAT open and detect a lost client within 90 seconds, but disconnect a device that sleeps."),
    key("listeners.tls", ValueKind::Tables, "Certificates for mqtts, wss, quic, https and admin_tls, chosen by server name and by what the client supports, reloaded when their files change."),
    key("listeners.tls[].cert_file", ValueKind::Path, "PEM file with the certificate chain."),
    key("listeners.tls[].key_file", ValueKind::Path, "PEM file with its private key."),
    key("listeners.tls[].server_names", ValueKind::TextList, "Server names (SNI) for this certificate; empty for the default certificate."),
    key("listeners.tls[].client_ca_file", ValueKind::Path, "PEM file with client CAs. If set, clients of these server names must present a certificate signed by one of them."),

    key("listeners.tls[].client_ca_registered", ValueKind::Boolean, "Whether CAs registered through the management API are also trusted."),
    key("listeners.tls[].client_certificate_optional", ValueKind::Boolean, "Whether clients of these server names may omit the certificate and authenticate another way."),
    key("listeners.tls[].client_certificate_v1", ValueKind::Boolean, "Whether clients of these server names may present an X.509 version 1 certificate that a trusted CA signed directly."),

    key("limits.preset", ValueKind::Choice(&["none", "tdmq"]), "`tdmq` derives unset limits from limits.connections, as Tencent Cloud's TDMQ for MQTT does."),
    key("limits.messages_per_second", U32, "Cluster-wide quota for incoming messages, outgoing messages and queries. Off, or between the number of nodes and 100000000."),
    key("limits.burst_percent", U32, "Allowed burst above messages_per_second within one second, 0 to 1000."),
    key("limits.connections", U32, "Maximum connections in the cluster. Nodes share the limit according to demand. Further connects are rejected with 0x97."),
    key("limits.subscriptions", U32, "Maximum subscriptions in the cluster. Nodes share the limit according to demand. Further subscriptions are rejected with 0x97."),
    key("limits.connects_per_second", U32, "Cluster-wide CONNECT rate, at most 100000000. Nodes share the limit according to demand. Excess packets are rejected with 0x9F."),
    key("limits.subscribes_per_second", U32, "Cluster-wide SUBSCRIBE rate, at most 100000000. Nodes share the limit according to demand. All filters of an excess packet are rejected with 0x97."),
    key("limits.unsubscribes_per_second", U32, "Cluster-wide UNSUBSCRIBE rate, at most 100000000. Nodes share the limit according to demand. Excess packets are rejected with 0x83. For MQTT 3, the packet waits until the rate allows it."),
    key("limits.will_connects_per_second", U32, "Cluster-wide rate of CONNECT packets with a will, at most 100000000. Nodes share the limit according to demand. Excess packets are rejected with 0x9F."),
    key("limits.client_messages_per_second", U32, "Publish rate per client. Excess QoS 0 messages are dropped, and QoS 1 and 2 messages are rejected with 0x97. For MQTT 3, they wait."),
    key("limits.client_filters", U32, "Maximum topic filters per client."),
    key("limits.client_queue_messages", U32, "Maximum queued messages per client. If unset, a queue is limited only by bytes; one in memory holds 1000 if it has no byte limit."),
    key("limits.client_queue_bytes", U32, "Maximum bytes of queued messages per client. If unset, a persistent session's queue follows the free storage, and a queue in memory holds 64 MiB."),
    key("limits.queue_full", ValueKind::Choice(&["wait", "reject", "drop_newest", "drop_oldest"]), "What happens to a QoS 1 or 2 message for a full queue: its publisher waits or is rejected, or the session loses the new message or its oldest one. Use the same value on all nodes."),
    key("limits.queue_qos0", ValueKind::Boolean, "Whether QoS 0 messages are queued for offline persistent sessions. Use the same value on all nodes."),
    key("limits.client_inflight", U32, "Maximum unacknowledged messages to one client; its Receive Maximum also applies. Values from 1024 to 65535 mean 1024, as does 0 for MQTT 5. For MQTT 3, 0 means 16, growing to 1024 at QoS 1 while the client acknowledges promptly."),
    key("limits.client_connects_per_minute", U32, "Connect rate per client id."),
    key("limits.client_takeovers_per_minute", U32, "Takeover rate per client id and node. Further takeovers are rejected for a while, and the existing connection stays open."),
    key("limits.session_expiry_max_s", U32, "Maximum session expiry. 0 means whatever the client requests; an MQTT 3 session then lasts until the client connects with a clean session."),
    key("limits.keep_alive_max_s", U32, "Maximum keep-alive of MQTT 5 clients, at most 65535. MQTT 3 clients keep their own value."),
    key("limits.packet_bytes_max", U32, "Maximum MQTT packet size, 128 to 16000000. 0 means 16000000, the most that nodes can forward to each other."),
    key("limits.payload_bytes_max", U32, "Maximum payload size; at most packet_bytes_max."),
    key("limits.topic_bytes_max", U32, "Maximum length of a topic or filter, at most 65535. 0 means 65535."),
    key("limits.topic_levels_max", U32, "Maximum levels in a topic or filter."),
    key("limits.client_id_bytes_max", U32, "Maximum length of a client id, 23 to 65535. 0 means 65535."),
    key("limits.topic_alias_max", U32, "Maximum topic aliases per MQTT 5 client, at most 65535."),
    key("limits.connect_timeout_ms", U32, "Timeout from the TCP connection to the complete CONNECT, at least 100. It restarts when the node begins a TLS handshake. It cannot be disabled, because silent connections would never close."),
    key("limits.auth_failures_per_minute", U32, "Different wrong passwords that one source address may try over HTTP and MQTT. If many users log in from one address, such as a load balancer's, their names are divided into groups and the limit applies to each group."),
    key("limits.retained_messages", U32, "Maximum retained messages in the cluster, divided equally among the partitions. If unset, one for every 256 bytes of the default of retained_bytes, so 1048576 or more."),
    key("limits.retained_bytes", U63, "Maximum bytes of retained messages in the cluster, including topics and properties, divided equally among the partitions. If unset, 1/6 of the smallest node's memory or 1/16 of its disk, whichever is less, but at least 256 MiB."),
    key("limits.inbox_bytes", U63, "Maximum bytes of persistent sessions and their queued messages in the cluster. If unset, a quarter of the smallest node's disk, without its spools and other programs' files."),
    key("limits.event_streams", U32, "Maximum open presence event streams per node."),
    key("limits.long_polls", U32, "Maximum concurrent long polls (status queries with `wait`) per node."),
key("limits.pending_calls", U32, "Maximum pending calls to devices per node, counted where the caller waits."),

    key("broker.shared_strategy", STRATEGY, "How a shared subscription's member is chosen across the cluster: in turn, randomly, or by the publishing client, which keeps its member while the membership is unchanged. Use the same value on all nodes."),
    key("broker.queue_memory_bytes", U63, "Maximum bytes of messages and write buffers in this node's memory for offline or slow clients. The queues of clients that have stopped reading count as full from half of it, and all long queues at the limit. `limits.queue_full` then applies, and `rollcall_quota_limited_total{kind=\"queue_memory_bytes\"}` increases. 0 means a quarter of the memory available to the node."),

    key("auth.anonymous", ValueKind::Boolean, "Whether clients without credentials are accepted. Loopback only, unless `auth.anonymous_outside_loopback` is set."),
    key("auth.anonymous_outside_loopback", ValueKind::Boolean, "Whether `auth.anonymous` is permitted with listeners outside loopback. Anonymous clients then get only what policies with the user name `${Anonymous}` allow, and no HTTP access."),
    key("auth.anonymous_unknown_users", ValueKind::Boolean, "Whether `auth.anonymous` also accepts MQTT clients with an empty or unknown user name. They become anonymous clients."),
    key("auth.authenticators", AUTHENTICATORS, "Authenticators for MQTT clients, tried in this order; the first that recognizes the credentials decides. `scram` handles MQTT 5 clients that request it, regardless of its position. HTTP credentials are checked against users; a client certificate alone on https is checked by all authenticators."),
    key("auth.policy_default_effect", EFFECT, "The effect if no policy matches."),
    key("auth.deny_action", ValueKind::Choice(&["disconnect", "ignore"]), "What a denied MQTT 3 publish at QoS 1 or 2 does: it closes the connection, or it is acknowledged and dropped."),
    key("auth.filter_at_delivery", ValueKind::Boolean, "Whether to grant every non-shared subscription, and check the permission for each message instead. Use the same value on all nodes."),
    key("auth.password_verifiers", ValueKind::Boolean, "Whether users with role `client` get a replicated verifier, so that their logins need no password hash. Needs a cluster.secret of at least 16 bytes. Use the same value on all nodes: `false` deletes the verifiers."),
    key("auth.isolate_clients", ValueKind::Boolean, "Whether every user with role `client` can query, watch and call only its own clients over HTTP, even if no policy gives it topics of its own. Use the same value on all nodes."),
    key("auth.protect_metrics", ValueKind::Boolean, "Whether `/metrics` rejects a request without credentials, instead of hiding names."),
    key("auth.metrics_token", ValueKind::Secret, "A bearer token that can only read `/metrics`, with all names: at least 32 random characters."),
    key("auth.metrics_token_file", ValueKind::Path, "File that contains the token, in place of auth.metrics_token."),
    key("auth.bind_account", ValueKind::Boolean, "Whether to reject a client id whose device identity names another user, or for which another user has a connection or a stored session."),
    key("auth.bind_client_id", ValueKind::Choice(&["free", "username", "common_name"]), "What a client id must equal: anything, the user name, or the common name of the client's certificate. Other clients are rejected."),
    key("auth.backup_token", ValueKind::Secret, "A bearer token that can only download and confirm backups: at least 32 random characters."),
    key("auth.backup_token_file", ValueKind::Path, "File that contains the token, in place of auth.backup_token."),
    key("auth.bootstrap_users", ValueKind::Tables, "Users created once, when the cluster is bootstrapped."),
    key("auth.bootstrap_users[].username", ValueKind::Text, "1 to 256 bytes, no colon, no control characters."),
    key("auth.bootstrap_users[].password", ValueKind::Secret, "The password. Set this or password_file."),
    key("auth.bootstrap_users[].password_file", ValueKind::Path, "File that contains the password."),
    key("auth.bootstrap_users[].role", ROLE, "The user's role in the management API; `client` is for devices and backends."),
    key("auth.bootstrap_policies", ValueKind::Tables, "Policies created once, when the cluster is bootstrapped; the first match wins. Without any, `default_policy` lets every user that no allow policy names connect, publish and subscribe, except to `$events/#` and `$SYS/#`."),
    key("auth.bootstrap_policies[].name", ValueKind::Text, "Unique; same characters as node.name."),
    key("auth.bootstrap_policies[].effect", EFFECT, "Whether matching requests are allowed or denied."),
    key("auth.bootstrap_policies[].actions", ValueKind::ChoiceList(&["connect", "pub", "sub"]), "The actions that the policy matches; at least one."),
    key("auth.bootstrap_policies[].resources", ValueKind::TextList, "Topic patterns with `*`, for `pub` and `sub`; absent: any."),
    key("auth.bootstrap_policies[].client_id", ValueKind::Text, "Pattern of client ids with `*`; absent: any."),
    key("auth.bootstrap_policies[].username", ValueKind::Text, "Pattern of user names with `*`; absent: any."),
    key("auth.bootstrap_policies[].ip", ValueKind::Text, "Address or CIDR block of the client; absent: any."),
    key("auth.bootstrap_policies[].qos", ValueKind::IntegerList(2), "The QoS levels that the policy matches."),
    key("auth.bootstrap_policies[].retain", ValueKind::Integer(3), "1: retained messages only, 2: others only, 3: both."),

    key("auth.jwt.algorithm", ValueKind::Choice(&["hmac", "public_key"]), "How tokens are signed: `hmac` with a secret (HS256, HS384, HS512), `public_key` with a key of RSA (RS256 to PS512), P-256 or P-384 (ES256, ES384) or Ed25519 (EdDSA)."),
    key("auth.jwt.secret", ValueKind::Secret, "The secret of `hmac`, at least 32 bytes."),
    key("auth.jwt.secret_file", ValueKind::Path, "File that contains the secret, in place of auth.jwt.secret."),
    key("auth.jwt.secret_base64", ValueKind::Boolean, "Whether the secret is Base64-encoded."),
    key("auth.jwt.public_key_file", ValueKind::Path, "PEM file with the public key of `public_key`."),
    key("auth.jwt.from", TOKEN_FROM, "Which field of CONNECT holds the token."),
    key("auth.jwt.claims", ValueKind::TextList, "Required claims, each as `name=value`. A value may contain `${ClientId}` and `${Username}`."),
    key("auth.jwt.username_claim", ValueKind::Text, "The claim that contains the user name. Tokens without it are rejected, unless a required claim equal to `${Username}` verifies the name. Empty: the user name in CONNECT is used unverified."),
    key("auth.jwt.acl_claim", ValueKind::Text, "The claim with ACL rules for the connection, evaluated before the policies; empty for none."),
    key("auth.jwt.leeway_s", ValueKind::Integer(300), "Allowed clock skew between issuer and node, 0 to 300."),
    key("auth.jwks.url", ValueKind::Text, "URL of the key set (RFC 7517). If a fetch fails, the last valid set remains in use."),
    key("auth.jwks.inline", ValueKind::Secret, "The key set itself, instead of a URL."),
    key("auth.jwks.refresh_s", ValueKind::Integer(1_000), "Refresh interval, 60 to 1000. A token with an unknown key triggers an earlier refresh, at most once in 10 s."),
    key("auth.jwks.ca_file", ValueKind::Path, "PEM file with the CAs trusted for the server's certificate; by default the public CAs."),
    key("auth.jwks.from", TOKEN_FROM, "As in auth.jwt."),
    key("auth.jwks.claims", ValueKind::TextList, "As in auth.jwt."),
    key("auth.jwks.username_claim", ValueKind::Text, "As in auth.jwt; required if the token is in the user name field."),
    key("auth.jwks.acl_claim", ValueKind::Text, "As in auth.jwt."),
    key("auth.jwks.leeway_s", ValueKind::Integer(300), "As in auth.jwt, 0 to 300."),

    key("auth.http.method", ValueKind::Choice(&["post", "get"]), "HTTP method. With `get`, the body fields are sent in the query string."),
    key("auth.http.url", ValueKind::Text, "URL of the service. After the host it may contain `${ClientId}`, `${Username}`, `${Password}`, `${PeerHost}`, `${Certificate.CommonName}` and `${Certificate.SerialNumber}`."),
    key("auth.http.ca_file", ValueKind::Path, "As in auth.jwks."),
    key("auth.http.headers", ValueKind::TextList, "Headers, each as `name=value`, with the same placeholders."),
    key("auth.http.body_format", ValueKind::Choice(&["json", "form"]), "Encoding of the request body."),
    key("auth.http.body", ValueKind::TextList, "Body fields, each as `name=value`, with the same placeholders. A field is omitted if the client has no value for it."),
    key("auth.http.user_properties", ValueKind::Boolean, "Whether each user property of CONNECT (MQTT 5) becomes a header `Mqtt-User-Property-NAME`. With more than 32 of them, or 8 KiB in all, a client is refused."),
    key("auth.http.connect_timeout_s", ValueKind::Integer(30), "Connect timeout, 1 to 30."),
    key("auth.http.read_timeout_s", ValueKind::Integer(30), "Response timeout, 1 to 30."),
    key("auth.http.requests_max", ValueKind::Integer(1_000), "Maximum requests in flight, 1 to 1000; further requests are queued."),
    key("auth.http.when_down", ValueKind::Choice(&["refuse", "ignore"]), "What happens if the service returns 5xx or an invalid response, times out or is unreachable: reject the client with a retryable code, or try the next authenticator."),

    key("auth.postgres.url", ValueKind::Text, "`postgres://USER@HOST[:PORT]/DATABASE`. TLS is required and verified, except on loopback or with `?sslmode=disable`."),
    key("auth.postgres.password", ValueKind::Secret, "Password of the database user."),
    key("auth.postgres.password_file", ValueKind::Path, "File that contains the password, in place of auth.postgres.password. It is read for each new connection."),
    key("auth.postgres.ca_file", ValueKind::Path, "As in auth.jwks."),
    key("auth.postgres.cert_file", ValueKind::Path, "PEM file with a client certificate for the database."),
    key("auth.postgres.key_file", ValueKind::Path, "PEM file with the key of that certificate."),
    key("auth.postgres.layout", ValueKind::Choice(&["emqx5", "emqx4", "vernemq", "go_auth"]), "The broker whose tables the database has. It selects the default queries, and how placeholders and rows are read."),
    key("auth.postgres.mountpoint", ValueKind::Text, "The VerneMQ mountpoint that this cluster serves. Rows of other mountpoints cannot log in."),
    key("auth.postgres.login_query", ValueKind::Text, "Query for a client's password hash. If empty, the layout's default."),
    key("auth.postgres.superuser_query", ValueKind::Text, "Query that returns true or a positive number for a superuser. If empty, the login query's column `is_superuser` decides. With `none`, no client is a superuser."),
    key("auth.postgres.acl_query", ValueKind::Text, "Query for a client's permissions, or `none`. If empty, the layout's default."),
    key("auth.postgres.password_hash", ValueKind::Text, "Format of the stored passwords: `auto`, `plain`, or a form such as `salt,sha256` or `pbkdf2,sha256,4096`."),
    key("auth.postgres.deny_unmatched", ValueKind::Boolean, "Whether to deny the topics that no row of an EMQX layout matches. Otherwise the policies decide them, except for `default_policy`."),
    key("auth.postgres.connections_max", ValueKind::Integer(1_000), "Maximum database connections per node, 1 to 1000; further logins are queued."),
    key("auth.postgres.timeout_s", ValueKind::Integer(30), "Timeout for the queries of a login, including the connect, 1 to 30."),
    key("auth.x509.username_from", ValueKind::Choice(&["common_name", "distinguished_name", "alternative_name"]), "Which part of a client's certificate is the user name."),
    key("auth.x509.devices", ValueKind::Choice(&["any", "registered", "just_in_time", "just_in_time_active"]), "Which certificates are accepted. `any`: all signed by a CA of the listener, unless revoked or inactive. `registered`: those registered and active in the management API. `just_in_time` also registers unknown certificates of a registered CA at their first connect, pending activation; `just_in_time_active` activates them immediately."),

    key("auth.device_secret.username_from", ValueKind::Choice(&["client_id", "connect"]), "The user name of a device: its client id, or the user name in CONNECT. The token does not cover the latter, so a device can claim any name."),
    key("auth.device_secret.leeway_s", ValueKind::Integer(300), "As in auth.jwt, 0 to 300."),
    key("auth.device_secret.reserve_client_ids", ValueKind::Boolean, "Whether only a device token can log in with a client id whose device identity has keys. Disable it while such devices still use passwords or certificates."),

    key("integration.spool_bytes", U63, "Maximum size of the spools of all sinks and of the history together. A lower limit applies while a node's disk cannot hold this much. Use the same value on every node."),
    key("integration.secrets_dir", ValueKind::Path, "The directory of the files that sinks and sources name with `file:NAME`. It must have the same files on every node."),
    key("integration.trace_steps", U32, "Number of steps of message traces that this node keeps in memory, at 64 bytes each; 0 on all nodes turns traces off. There are up to three per message and recipient. Only messages in the history are traced."),

    key("outbound.use_proxy", ValueKind::Boolean, "Whether HTTP sinks, webhooks, single sign-on, auth.jwks and auth.http follow the variables HTTPS_PROXY, HTTP_PROXY and NO_PROXY. Otherwise they connect directly."),

    key("telemetry.backup_age_max_s", U32, "Age of the last scheduled backup above which the alarm `backup_old` is raised; 0 turns it off. A cluster that never stored one has no alarm."),
    key("telemetry.log_format", ValueKind::Choice(&["text", "json"]), "Format of log lines."),
    key("telemetry.log_level", ValueKind::Text, "A level, or directives such as `info,rollcall_raft=debug`."),
    key("telemetry.otlp_endpoint", ValueKind::Text, "Trace collector (OTLP over gRPC), e.g. `http://collector:4317`; empty for none."),
    key("telemetry.trace_one_in", U32, "Trace one in this many CONNECTs and status queries, plus up to 100 per second whose `traceparent` header requests it. 0 traces only the latter."),
    key("telemetry.sys_interval_s", U32, "Interval at which `$SYS/broker/` values are sent to subscribers. 0 sends them only on subscribe."),
];

pub(crate) fn find(path: &str) -> Option<&'static Key> {
    KEYS.iter().find(|key| key.path == path)
}

/// Returns true if `path` names a table, meaning that some key starts with `path` and a dot.
pub(crate) fn is_table(path: &str) -> bool {
    KEYS.iter().any(|key| key.path.strip_prefix(path).is_some_and(|rest| rest.starts_with('.')))
}

/// Suggests a known path for an unknown one. It prefers the same name in another section, then a similar name in the
/// same section, then the most similar path overall.
pub(crate) fn nearest_path(unknown: &str) -> Option<&'static str> {
    let paths = || KEYS.iter().map(|key| key.path);
    let (section, name) = unknown.rsplit_once('.').unwrap_or(("", unknown));
    let name_of = |path: &'static str| path.rsplit_once('.').map_or(path, |(_, name)| name);
    if let Some(elsewhere) = paths().find(|path| name_of(path) == name) {
        return Some(elsewhere);
    }

    let beside = || paths().filter(|path| path.rsplit_once('.').is_some_and(|(parent, _)| parent == section));
    if let Some(similar) = nearest(name, beside().map(name_of)) {
        return beside().find(|path| name_of(path) == similar);
    }

    let sections = paths().filter_map(|path| Some(path.split_once('.')?.0));
    section.is_empty().then(|| nearest(unknown, sections)).flatten().or_else(|| nearest(unknown, paths()))
}

/// Checks that a value has the key's type. The error message names `place`, the key or variable as the user wrote it.
pub(crate) fn check(key: &Key, place: &str, value: &Value) -> Result<(), String> {
    match (key.kind, value) {
        (ValueKind::Text | ValueKind::Secret | ValueKind::Path, Value::String(_))
        | (ValueKind::Boolean, Value::Boolean(_)) => Ok(()),
        (ValueKind::Choice(words), Value::String(word)) => check_choice(words, place, word),
        (ValueKind::ChoiceList(words), Value::Array(items)) => {
            items.iter().enumerate().try_for_each(|(index, item)| match item {
                Value::String(word) => check_choice(words, &format!("{place}[{index}]"), word),
                _ => Err(wrong_type_message(key, place)),
            })
        }
        (ValueKind::Integer(max), Value::Integer(number)) => check_range(place, *number, max),
        (ValueKind::IntegerList(max), Value::Array(items)) => items.iter().try_for_each(|item| match item {
            Value::Integer(number) => check_range(place, *number, max),
            _ => Err(wrong_type_message(key, place)),
        }),
        (ValueKind::TextList, Value::Array(items)) if items.iter().all(Value::is_str) => Ok(()),
        (ValueKind::Listener, Value::String(text)) if text == OFF => Ok(()),
        (ValueKind::Listener | ValueKind::Address, Value::String(text)) if text.parse::<SocketAddr>().is_ok() => Ok(()),
        _ => Err(wrong_type_message(key, place)),
    }
}

fn check_choice(words: &[&'static str], place: &str, word: &str) -> Result<(), String> {
    if words.contains(&word) {
        return Ok(());
    }
    let known = words.iter().map(|word| format!("{word:?}")).collect::<Vec<_>>().join(" or ");
    Err(format!("{place} must be {known}, not {word:?}{}", suggestion(word, words.iter().copied())))
}

fn check_range(place: &str, number: i64, max: u64) -> Result<(), String> {
    match u64::try_from(number) {
        Ok(number) if number <= max => Ok(()),
        _ => Err(format!("{place} must be a whole number from 0 to {max}, not {number}")),
    }
}

fn wrong_type_message(key: &Key, place: &str) -> String {
    let expected = match key.kind {
        ValueKind::Text | ValueKind::Secret => "a quoted string",
        ValueKind::Path => "a quoted path",
        ValueKind::Choice(_) => "a quoted string",
        ValueKind::ChoiceList(_) => "a list of quoted strings",
        ValueKind::Integer(_) => "a whole number",
        ValueKind::IntegerList(_) => "a list of whole numbers",
        ValueKind::Boolean => "true or false",
        ValueKind::Address => "an IP address with a port, such as \"127.0.0.1:7400\" or \"[::1]:7400\"",
        ValueKind::Listener => "an IP address with a port, such as \"127.0.0.1:1883\" or \"[::1]:1883\", or \"off\"",
        ValueKind::TextList => "a list of quoted strings",
        ValueKind::Tables => "a list of tables, each under a heading in double brackets",
    };

    format!("{place} must be {expected}")
}
