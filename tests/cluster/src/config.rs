//! The configuration that each node of a test cluster gets.

use std::fmt::Write;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

/// The account of nearly all scenarios: it may connect, publish, subscribe and ask.
pub const USER: (&str, &str) = ("user0", "secret0");
/// An account that a policy forbids to connect, and so to ask.
pub const FORBIDDEN_USER: (&str, &str) = ("nobody", "secret1");
/// An account that may change the cluster's members, and read events.
pub const OPERATOR: (&str, &str) = ("operator0", "secret2");
/// An account that may change users, policies and tokens.
pub const ADMIN: (&str, &str) = ("admin0", "secret3");

/// Keeps an upgraded cluster at the stored format of the release that it came from.
pub const KEEP_WAY_BACK: (&str, &str) = ("ROLLCALL_CLUSTER__KEEP_WAY_BACK", "true");

/// What a scenario wants of its cluster. Everything else is a default of the server.
#[derive(Clone, Debug)]
pub struct Options {
    /// How many nodes.
    pub nodes: usize,
    /// How many partitions.
    pub partitions: u16,
    /// Replicas of each partition.
    pub replicas: u16,
    /// Node lease in milliseconds.
    pub lease_ms: u64,
    /// The instance's quota; 0 = off.
    pub messages_per_second: u32,
    /// From TCP open to CONNECT, in milliseconds.
    pub connect_timeout_ms: u64,
    /// How members of shared subscriptions are chosen.
    pub shared_strategy: &'static str,
    /// More limits, a line each.
    pub limits: &'static [(&'static str, u32)],
    /// More lines of the section of listeners.
    pub listeners: String,
    /// Adds a QUIC listener on the port number of `mqtt`, with [`crate::mqtt::SERVER_CERTIFICATE`].
    pub quic: bool,
    /// More sections.
    pub more: String,
    /// Variables that each node begins with.
    pub variables: &'static [(&'static str, &'static str)],
    /// What the nodes run, in place of the program under test.
    pub program: Option<PathBuf>,
    /// The reason why no other cluster may run meanwhile, if there is one.
    pub alone: Option<&'static str>,
    /// Omits the settings from `partitions` to `shared_strategy`, so that the server's defaults apply.
    pub server_defaults: bool,
    /// Whether the configuration has `cluster.secret`.
    pub has_secret: bool,
}

impl Options {
    /// A cluster with the server's default settings, beside others.
    #[must_use]
    pub fn server_defaults() -> Self {
        Options { server_defaults: true, ..Options::beside_others() }
    }

    /// The usual ones, for a scenario that measures no times and may have company.
    #[must_use]
    pub fn beside_others() -> Self {
        Options::default()
    }

    /// The usual options, for a scenario that needs the whole machine for this reason.
    #[must_use]
    pub fn alone(reason: &'static str) -> Self {
        Options { alone: Some(reason), ..Options::default() }
    }
}

impl Default for Options {
    fn default() -> Self {
        Options {
            nodes: 3,
            partitions: 3,
            replicas: 3,
            lease_ms: 3_000,
            messages_per_second: 100_000,
            connect_timeout_ms: 10_000,
            shared_strategy: "round_robin",
            limits: &[],
            listeners: String::new(),
            quic: false,
            more: String::new(),
            variables: &[],
            program: None,
            alone: None,
            server_defaults: false,
            has_secret: true,
        }
    }
}

/// Where one node listens.
#[derive(Clone, Copy, Debug)]
pub struct Addresses {
    /// MQTT over TCP.
    pub mqtt: SocketAddr,
    /// MQTT over WebSocket.
    pub ws: SocketAddr,
    /// The data plane.
    pub http: SocketAddr,
    /// Health, readiness, metrics.
    pub admin: SocketAddr,
    /// Other nodes.
    pub mesh: SocketAddr,
}

/// The TOML of one node.
#[must_use]
pub fn toml(options: &Options, name: &str, data_dir: &Path, own: &Addresses, seeds: &[SocketAddr]) -> String {
    let seeds: Vec<String> = seeds.iter().map(|seed| format!("\"{seed}\"")).collect();
    let Options { nodes, partitions, replicas, lease_ms, messages_per_second, connect_timeout_ms, .. } = options;
    let limits: String = options.limits.iter().map(|(key, limit)| format!("{key} = {limit}\n")).collect();
    let [cluster_settings, limit_settings, broker_settings] = [
        format!("partitions = {partitions}\nreplicas = {replicas}\nlease_ms = {lease_ms}"),
        format!("messages_per_second = {messages_per_second}\nconnect_timeout_ms = {connect_timeout_ms}"),
        format!("shared_strategy = \"{}\"", options.shared_strategy),
    ]
    .map(|lines| if options.server_defaults { String::new() } else { lines });

    let secret = if options.has_secret { r#"secret = "a secret of the scenarios""# } else { "" };

    let mut text = String::new();
    write!(
        text,
        r##"[node]
name = "{name}"
data_dir = "{data_dir}"
advertise_host = "{host}"

[cluster]
name = "scenarios"
seeds = [{seeds}]
expect_nodes = {nodes}
{cluster_settings}
{secret}

[listeners]
mqtt = "{mqtt}"
ws = "{ws}"
http = "{http}"
admin = "{admin}"
mesh = "{mesh}"
{quic}{listeners}
[limits]
{limit_settings}
{limits}
[broker]
{broker_settings}

[[auth.bootstrap_users]]
username = "{user}"
password = "{password}"
role = "client"

[[auth.bootstrap_users]]
username = "{forbidden}"
password = "{forbidden_password}"
role = "client"

[[auth.bootstrap_users]]
username = "{operator}"
password = "{operator_password}"
role = "operator"

[[auth.bootstrap_users]]
username = "{admin_user}"
password = "{admin_password}"
role = "admin"

[[auth.bootstrap_policies]]
name = "nobody-connects"
effect = "deny"
actions = ["connect"]
username = "{forbidden}"

[[auth.bootstrap_policies]]
name = "all-others-may"
effect = "allow"
actions = ["connect", "pub", "sub"]
resources = ["#"]

[[auth.bootstrap_policies]]
name = "operators-read-events"
effect = "allow"
actions = ["sub"]
resources = ["$events/#", "$SYS/#"]
username = "{operator}"

{more}"##,
        quic = if options.quic { format!("quic = \"{}\"\n", own.mqtt) } else { String::new() },
        listeners = options.listeners,
        more = options.more,
        data_dir = data_dir.display(),
        host = own.mesh.ip(),
        seeds = seeds.join(", "),
        mqtt = own.mqtt,
        ws = own.ws,
        http = own.http,
        admin = own.admin,
        mesh = own.mesh,
        user = USER.0,
        password = USER.1,
        operator = OPERATOR.0,
        operator_password = OPERATOR.1,
        admin_user = ADMIN.0,
        admin_password = ADMIN.1,
        forbidden = FORBIDDEN_USER.0,
        forbidden_password = FORBIDDEN_USER.1,
    )
    .expect("writing to a string");

    text
}
