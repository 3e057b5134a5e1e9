//! Command-line options of `rollcall bench`.

use crate::{fleet::FleetArguments, target::TlsArguments};
use clap::{Args, Subcommand, ValueEnum};
use rollcall_terminal::{account::AccountArguments, duration};
use serde::Serialize;
use std::{num::NonZeroU32, path::PathBuf};

#[derive(Args, Debug)]
pub struct BenchArguments {
    #[command(subcommand)]
    pub(crate) command: BenchCommand,
}

/// Zero needs no unit.
fn parse_keep_alive(text: &str) -> Result<u16, &'static str> {
    let seconds = if text == "0" { 0 } else { duration::parse_seconds(text)? };
    u16::try_from(seconds).map_err(|_| "must be from 0s to 65535s")
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
pub(crate) fn parse(line: &str) -> BenchCommand {
    let matches = BenchArguments::augment_args(clap::Command::new("bench")).get_matches_from(line.split_whitespace());
    clap::FromArgMatches::from_arg_matches(&matches).unwrap()
}

#[derive(Subcommand, Debug)]
pub(crate) enum BenchCommand {
    /// Query the status of random clients, at the maximum or a fixed rate.
    Status(BenchStatusArguments),
    /// Open MQTT connections and hold them.
    Connect(BenchConnectArguments),
    /// Send messages from publishers to subscribers, at the maximum or a fixed rate.
    Publish(BenchPublishArguments),
    /// Drop many connections at once and measure the time until all have reconnected.
    ///
    /// Connects the clients, resets their connections simultaneously, and reconnects them. A client retries after a
    /// pause if the broker is busy or does not respond. Exits with 1 if not all reconnect before the timeout.
    Storm(BenchStormArguments),
    /// Create persistent sessions, queue messages while they are offline, or resume them.
    ///
    /// Run the steps in order, with the same ids. Clients use MQTT 3.1.1 at QoS 1. Exits with 1 if the step fails or
    /// times out for any session.
    Sessions(BenchSessionsArguments),
    /// Run a fleet of devices while you kill or restart nodes, then check every status and every message.
    ///
    /// Each device has its own user, a will and a reconnect backoff, and sends numbered QoS 1 messages to a backend
    /// with a persistent session. The run deletes what it has created. Exits with 1 if a device does not return, a
    /// status is wrong, or an acknowledged message is lost or out of order.
    Fleet(Box<FleetArguments>),
    /// Run a share of the devices of `bench fleet`, which starts this command.
    #[command(hide = true)]
    FleetWorker,
    /// Start clusters on this machine, measure them beside the other brokers in PATH, and print a Markdown table.
    ///
    /// Finds flashmq, mosquitto, nats-server, rabbitmq-server, and the example bare_server. All servers listen on
    /// loopback, and only one system runs at a time. A cell has the median and the range of the rounds. Exits with 1 if
    /// a measurement of this program fails.
    Suite(BenchSuiteArguments),
}

/// The step that `rollcall bench sessions` runs for each session.
#[derive(Clone, Copy, Debug, ValueEnum, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Step {
    /// Each client subscribes to `bench/ID` and disconnects.
    Subscribe,
    /// Numbered messages are published to that topic.
    Queue,
    /// Each client reconnects, receives every message once and in order, and disconnects.
    Resume,
    /// Each client connects with a clean session and disconnects.
    Delete,
}

/// The topology of publishers and subscribers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Shape {
    /// Each publisher has its own subscriber.
    Pairs,
    /// One publisher, every client subscribes to its topic.
    FanOut,
    /// Every client publishes, and one subscriber receives all through a shared subscription.
    FanIn,
}

impl Shape {
    /// Returns the name used on the command line.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Shape::Pairs => "pairs",
            Shape::FanOut => "fan-out",
            Shape::FanIn => "fan-in",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
#[value(rename_all = "UPPER")]
pub(crate) enum Method {
    /// GET
    Get,
    /// POST
    Post,
}

#[derive(Args, Debug)]
pub(crate) struct BenchStatusArguments {
    /// URLs to query, distributed over the connections.
    #[arg(long, value_name = "URL", default_value = "http://127.0.0.1:8080")]
    pub(crate) url: Vec<String>,
    #[command(flatten)]
    pub(crate) account: AccountArguments,
    /// Send no Authorization header, even if the environment has credentials.
    #[arg(long)]
    pub(crate) no_auth: bool,
    /// Number of connections, each with one query in flight.
    #[arg(long, value_name = "N", default_value_t = 64, value_parser = clap::value_parser!(u32).range(1..=20_000))]
    pub(crate) connections: u32,
    /// How long to measure.
    #[arg(long = "duration", value_name = "DURATION", default_value = "10s")]
    #[arg(value_parser = duration::seconds::<u32>(1..=86_400))]
    pub(crate) duration_s: u32,
    /// Warm-up time before the measurement.
    #[arg(long = "warm-up", value_name = "DURATION", default_value = "1s")]
    #[arg(value_parser = duration::millis::<u32>(0..=600_000))]
    pub(crate) warm_up_ms: u32,
    /// Queries per second over all connections. Latency then counts from each query's scheduled time, so a stall shows
    /// in every delayed query. By default a connection sends its next query as soon as it has a response.
    #[arg(long, value_name = "N")]
    pub(crate) rate: Option<NonZeroU32>,
    #[command(flatten)]
    pub(crate) ids: IdArguments,
    /// Number of client ids; each query picks one at random.
    #[arg(long = "ids", value_name = "N", default_value = "15000")]
    pub(crate) count: NonZeroU32,
    /// Random seed, to repeat the same queries.
    #[arg(long, value_name = "N", default_value_t = 1)]
    pub(crate) seed: u64,
    /// Query this many consecutive ids per request, from a random start, with `POST /client-ids/status`.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=1_000))]
    #[arg(conflicts_with_all = ["path_template", "method", "body_template"])]
    pub(crate) batch: Option<u16>,
    /// Request path: `{id}` is the URL-encoded id, `{id_base64}` its Base64 encoding.
    #[arg(long, value_name = "PATH", default_value = "/client-id/{id}/status")]
    pub(crate) path_template: String,
    /// HTTP method.
    #[arg(long, value_enum, value_name = "METHOD", default_value = "GET")]
    pub(crate) method: Method,
    /// Request body: `{id}` is the JSON-escaped id without quotes, `{id_base64}` its Base64 encoding.
    #[arg(long, value_name = "BODY")]
    pub(crate) body_template: Option<String>,
    /// Timeout for one query.
    #[arg(long = "timeout", value_name = "DURATION", default_value = "5s")]
    #[arg(value_parser = duration::millis::<u64>(1..=600_000))]
    pub(crate) timeout_ms: u64,
    #[command(flatten)]
    pub(crate) tls: TlsArguments,
    #[command(flatten)]
    pub(crate) measured: MeasurementArguments,
}

#[derive(Args, Debug)]
pub(crate) struct BenchConnectArguments {
    /// Broker addresses, used round-robin.
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:1883")]
    pub(crate) target: Vec<String>,
    /// How many connections to open.
    #[arg(long, value_name = "N", default_value = "1000")]
    pub(crate) count: NonZeroU32,
    /// Maximum connects in flight.
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    pub(crate) inflight: u32,
    /// Connect one at a time; the same as `--inflight 1`.
    #[arg(long, conflicts_with_all = ["inflight", "rate"])]
    pub(crate) serial: bool,
    /// Connects per second; latency then counts from each connect's scheduled time.
    #[arg(long, value_name = "N")]
    pub(crate) rate: Option<NonZeroU32>,
    /// How long to hold the connections after the last CONNACK.
    #[arg(long = "hold", value_name = "DURATION", default_value = "0s")]
    #[arg(value_parser = duration::seconds::<u32>(0..=86_400))]
    pub(crate) hold_s: u32,
    /// Subscribe to this filter after CONNACK; `{id}` is the client id. A client counts as connected after its SUBACK.
    #[arg(long, value_name = "FILTER")]
    pub(crate) subscribe: Option<String>,
    /// QoS of that subscription.
    #[arg(long, value_name = "QOS", default_value_t = 0, value_parser = clap::value_parser!(u8).range(0..=2))]
    #[arg(requires = "subscribe")]
    pub(crate) subscribe_qos: u8,
    #[command(flatten)]
    pub(crate) ids: IdArguments,
    #[command(flatten)]
    pub(crate) device: DeviceArguments,
    #[command(flatten)]
    pub(crate) tls: TlsArguments,
    #[command(flatten)]
    pub(crate) measured: MeasurementArguments,
}

#[derive(Args, Debug)]
pub(crate) struct BenchPublishArguments {
    /// Broker that the publishers connect to.
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:1883")]
    pub(crate) target: String,
    /// Broker that the subscribers connect to, if different from the publishers'.
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) subscribe_target: Option<String>,
    /// Topology of publishers and subscribers.
    #[arg(long, value_enum, value_name = "SHAPE", default_value = "pairs")]
    pub(crate) shape: Shape,
    /// Number of pairs, of subscribers (fan-out), or of publishers (fan-in).
    #[arg(long, value_name = "N", default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub(crate) clients: u32,
    /// QoS of publishes and subscriptions.
    #[arg(long, value_name = "QOS", default_value_t = 0, value_parser = clap::value_parser!(u8).range(0..=2))]
    pub(crate) qos: u8,
    /// Give publishers and subscribers persistent sessions, which are deleted afterwards.
    #[arg(long)]
    pub(crate) persistent: bool,
    /// Bytes of each payload, at least 12.
    #[arg(long, value_name = "N", default_value_t = 64, value_parser = clap::value_parser!(u32).range(1..=1_048_576))]
    pub(crate) payload_bytes: u32,
    /// Send JSON payloads of the same size, at least 47 bytes, in which the field `temp` is 35.
    #[arg(long)]
    pub(crate) json_payload: bool,
    /// MQTT protocol level of the subscribers; 4 is 3.1.1, which publishers always use.
    #[arg(long, value_name = "VERSION", default_value_t = 4, value_parser = clap::value_parser!(u8).range(4..=5))]
    pub(crate) subscriber_mqtt_version: u8,
    /// Subscribe with MQTT 5 and this `$where` condition. A message that does not pass it counts as missing.
    #[arg(long = "where", value_name = "CONDITION", conflicts_with = "subscriber_mqtt_version")]
    pub(crate) condition: Option<String>,
    /// Maximum messages in flight per publisher, unless `--rate` is set.
    #[arg(long, value_name = "N", default_value_t = 16, value_parser = clap::value_parser!(u32).range(1..=60_000))]
    pub(crate) window: u32,
    /// Messages per second over all publishers; latency then counts from each message's scheduled time.
    #[arg(long, value_name = "N")]
    pub(crate) rate: Option<NonZeroU32>,
    /// How long to measure.
    #[arg(long = "duration", value_name = "DURATION", default_value = "10s")]
    #[arg(value_parser = duration::seconds::<u32>(1..=86_400))]
    pub(crate) duration_s: u32,
    /// Warm-up time before the measurement.
    #[arg(long = "warm-up", value_name = "DURATION", default_value = "1s")]
    #[arg(value_parser = duration::millis::<u32>(0..=600_000))]
    pub(crate) warm_up_ms: u32,
    /// Prefix of every topic and client id; a number follows.
    #[arg(long, value_name = "TEXT", default_value = "bench")]
    pub(crate) topic_prefix: String,
    /// MQTT user name.
    #[arg(long, value_name = "NAME")]
    pub(crate) username: Option<String>,
    /// MQTT password.
    #[arg(long, value_name = "PASSWORD", env = "ROLLCALL_PASSWORD", hide_env_values = true)]
    pub(crate) password: Option<String>,
    #[command(flatten)]
    pub(crate) tls: TlsArguments,
    #[command(flatten)]
    pub(crate) measured: MeasurementArguments,
}

#[derive(Args, Debug)]
pub(crate) struct BenchStormArguments {
    /// Broker addresses, used round-robin.
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:1883")]
    pub(crate) target: Vec<String>,
    /// Number of clients.
    #[arg(long, value_name = "N", default_value = "3000")]
    pub(crate) count: NonZeroU32,
    /// Percentage of clients to drop; the others should be unaffected.
    #[arg(long, value_name = "PERCENT", default_value_t = 100, value_parser = clap::value_parser!(u8).range(1..=100))]
    pub(crate) share: u8,
    /// Maximum connects in flight.
    #[arg(long, value_name = "N", default_value_t = 500, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    pub(crate) inflight: u32,
    /// Maximum retry delay. Each delay is random, between 20 % and 100 % of this.
    #[arg(long = "pause", value_name = "DURATION", default_value = "500ms")]
    #[arg(value_parser = duration::millis::<u32>(1..=600_000))]
    pub(crate) pause_ms: u32,
    /// Timeout, both for the initial connects and for the recovery after the drop.
    #[arg(long = "within", value_name = "DURATION", default_value = "1m")]
    #[arg(value_parser = duration::seconds::<u32>(1..=3_600))]
    pub(crate) within_s: u32,
    /// Do not reconnect; measure the time until `--status-url` reports every dropped client offline.
    #[arg(long = "stay-offline", requires = "status_url")]
    pub(crate) stay_away: bool,
    /// URLs for status queries during the storm, distributed over the connections. The clients are queried in turn,
    /// with their own user.
    #[arg(long, value_name = "URL")]
    pub(crate) status_url: Vec<String>,
    /// Status queries per second, starting two seconds before the drop.
    #[arg(long, value_name = "N", default_value = "1000", requires = "status_url")]
    pub(crate) status_rate: NonZeroU32,
    /// Number of connections for status queries.
    #[arg(long, value_name = "N", default_value_t = 32, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    #[arg(requires = "status_url")]
    pub(crate) status_connections: u32,
    /// Request path: `{id}` is the URL-encoded id.
    #[arg(long, value_name = "PATH", default_value = "/client-id/{id}/status", requires = "status_url")]
    pub(crate) path_template: String,
    #[command(flatten)]
    pub(crate) ids: IdArguments,
    #[command(flatten)]
    pub(crate) device: DeviceArguments,
    #[command(flatten)]
    pub(crate) tls: TlsArguments,
    #[command(flatten)]
    pub(crate) measured: MeasurementArguments,
}

#[derive(Args, Debug)]
pub(crate) struct BenchSessionsArguments {
    /// The step to run for each session.
    #[arg(value_enum)]
    pub(crate) step: Step,
    /// Broker addresses; connections are distributed over them, and fail over to the next.
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:1883")]
    pub(crate) target: Vec<String>,
    /// Number of sessions.
    #[arg(long, value_name = "N", default_value = "1000")]
    pub(crate) count: NonZeroU32,
    /// Maximum sessions in progress at once.
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=2_000))]
    pub(crate) inflight: u32,
    /// Messages for each session.
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u16).range(1..))]
    pub(crate) messages: u16,
    /// Bytes of each payload, at least 2.
    #[arg(long, value_name = "N", default_value_t = 64, value_parser = clap::value_parser!(u32).range(2..=65_536))]
    pub(crate) payload_bytes: u32,
    /// Timeout for one session's step.
    #[arg(long = "timeout", value_name = "DURATION", default_value = "30s")]
    #[arg(value_parser = duration::millis::<u64>(1..=600_000))]
    pub(crate) timeout_ms: u64,
    /// MQTT user name.
    #[arg(long, value_name = "NAME")]
    pub(crate) username: Option<String>,
    /// MQTT password.
    #[arg(long, value_name = "PASSWORD", env = "ROLLCALL_PASSWORD", hide_env_values = true)]
    pub(crate) password: Option<String>,
    #[command(flatten)]
    pub(crate) ids: IdArguments,
    #[command(flatten)]
    pub(crate) tls: TlsArguments,
    #[command(flatten)]
    pub(crate) measured: MeasurementArguments,
}

#[derive(Args, Debug)]
pub(crate) struct BenchSuiteArguments {
    /// Also measure this other Rollcall program, such as the previous release.
    #[arg(long, value_name = "PATH")]
    pub(crate) baseline: Option<PathBuf>,
    /// FlashMQ's program, if it is not in PATH.
    #[arg(long, value_name = "PATH", conflicts_with = "no_peers")]
    pub(crate) flashmq: Option<PathBuf>,
    /// Measure no other brokers.
    #[arg(long)]
    pub(crate) no_peers: bool,
    /// Run only the cases whose name contains this text; may be repeated.
    #[arg(long, value_name = "TEXT")]
    pub(crate) only: Vec<String>,
    /// Sizes of the clusters that are compared with three nodes.
    #[arg(long, value_name = "N", value_delimiter = ',', default_value = "9,27")]
    #[arg(value_parser = clap::value_parser!(u16).range(3..=64))]
    pub(crate) nodes: Vec<u16>,
    /// Number of rounds; each starts every system again.
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=100))]
    pub(crate) rounds: u32,
    /// How long to measure each rate.
    #[arg(long = "duration", value_name = "DURATION", default_value = "2s")]
    #[arg(value_parser = duration::seconds::<u32>(1..=600))]
    pub(crate) duration_s: u32,
    /// An existing directory for the servers' temporary files, on the disk to measure. Default: the system's temporary
    /// directory.
    #[arg(long, value_name = "DIR")]
    pub(crate) data_dir: Option<PathBuf>,
}

/// Options for MQTT clients that only connect and stay idle.
#[derive(Args, Debug)]
pub(crate) struct DeviceArguments {
    /// MQTT protocol level; 4 is 3.1.1.
    #[arg(long, value_name = "VERSION", default_value_t = 4, value_parser = clap::value_parser!(u8).range(4..=5))]
    pub(crate) mqtt_version: u8,
    /// Use persistent sessions. They remain until they expire: with MQTT 5, after two minutes.
    #[arg(long)]
    pub(crate) persistent: bool,
    /// Keep-alive; clients send pings to stay connected. 0 disables it.
    #[arg(long = "keep-alive", value_name = "DURATION", default_value = "1m", value_parser = parse_keep_alive)]
    pub(crate) keep_alive: u16,
    /// MQTT user name.
    #[arg(long, value_name = "NAME")]
    pub(crate) username: Option<String>,
    /// MQTT password.
    #[arg(long, value_name = "PASSWORD", env = "ROLLCALL_PASSWORD", hide_env_values = true)]
    pub(crate) password: Option<String>,
    /// Log in with the client id as the user name, and with the password followed by the client id.
    #[arg(long, requires = "password", conflicts_with = "device_key")]
    pub(crate) user_per_device: bool,
    /// Log in with device tokens instead of a password. All identities must have this Base64 key.
    #[arg(long, value_name = "KEY")]
    pub(crate) device_key: Option<String>,
    /// Timeout for the TCP connection and the CONNACK together.
    #[arg(long = "timeout", value_name = "DURATION", default_value = "30s")]
    #[arg(value_parser = duration::millis::<u64>(1..=600_000))]
    pub(crate) timeout_ms: u64,
}

#[derive(Args, Debug)]
pub(crate) struct IdArguments {
    /// Prefix of every client id; a number follows.
    #[arg(long, value_name = "TEXT", default_value = "VIN")]
    pub(crate) id_prefix: String,
    /// Width of the number, padded with zeros; 0 disables padding.
    #[arg(long, value_name = "N", default_value_t = 7, value_parser = clap::value_parser!(u8).range(0..=20))]
    pub(crate) id_digits: u8,
    /// The first number.
    #[arg(long, value_name = "N", default_value_t = 1)]
    pub(crate) id_start: u64,
}

#[derive(Args, Debug)]
pub(crate) struct MeasurementArguments {
    /// Process ids of local servers whose CPU time and memory are also reported.
    #[arg(long, value_name = "PID", num_args = 1.., value_delimiter = ',')]
    pub(crate) server_pid: Vec<u32>,
    /// Load generator threads; one thread uses at most one core.
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=256))]
    pub(crate) threads: u16,
    /// Print JSON.
    #[arg(long)]
    pub(crate) json: bool,
}
