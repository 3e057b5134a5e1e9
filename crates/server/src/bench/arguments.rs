//! The options of `rollcall bench`.

use crate::account::AccountArguments;
use clap::{Args, Subcommand, ValueEnum};
use serde::Serialize;
use std::num::NonZeroU32;

#[derive(Subcommand, Debug)]
pub(crate) enum BenchCommand {
    /// Ask for the status of random clients, as fast as answers come or at a fixed rate.
    Status(BenchStatusArguments),
    /// Open MQTT connections and hold them.
    Connect(BenchConnectArguments),
    /// Send messages from publishers to subscribers, as fast as they are delivered or at a fixed rate.
    Publish(BenchPublishArguments),
    /// Drop many connections at once, and see how long it takes until all are back.
    ///
    /// Clients connect and are held; then they are reset, all in one moment, and connect again. Who is refused because the
    /// broker is busy, or not answered, tries again after a pause. Ends with 1 when not all are back in time.
    Storm(BenchStormArguments),
    /// Make persistent sessions, queue messages for them while they are away, or resume them.
    ///
    /// Run the steps in their order, with the same ids. Clients speak MQTT 3.1.1 at QoS 1. Ends with 1 when a session's step
    /// fails or is not done in time.
    Sessions(BenchSessionsArguments),
}

/// What happens to each session.
#[derive(Clone, Copy, Debug, ValueEnum, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Step {
    /// Its client subscribes to `bench/ID` and leaves.
    Subscribe,
    /// Numbered messages are published to that topic.
    Queue,
    /// Its client comes back, gets each of them once and in order, and leaves.
    Resume,
    /// Its client connects with a clean session and leaves.
    Delete,
}

/// Who sends to whom.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Shape {
    /// Each publisher has a subscriber of its own.
    Pairs,
    /// One publisher, every client subscribes to its topic.
    FanOut,
    /// Every client publishes, one subscriber takes all through a shared subscription.
    FanIn,
}

impl Shape {
    /// Its name on the command line.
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
    /// Where to ask; several are spread over the connections. Plain http only.
    #[arg(long, value_name = "URL", default_value = "http://127.0.0.1:8080")]
    pub(crate) url: Vec<String>,
    #[command(flatten)]
    pub(crate) account: AccountArguments,
    /// Send no Authorization header, whatever the environment says.
    #[arg(long)]
    pub(crate) no_auth: bool,
    /// Connections, each with one question under way.
    #[arg(long, value_name = "N", default_value_t = 64, value_parser = clap::value_parser!(u32).range(1..=20_000))]
    pub(crate) connections: u32,
    /// How long to measure, in seconds.
    #[arg(long, value_name = "S", default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=86_400))]
    pub(crate) duration_s: u32,
    /// How long to ask before that without measuring, in milliseconds.
    #[arg(long, value_name = "MS", default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(0..=600_000))]
    pub(crate) warm_up_ms: u32,
    /// Questions per second over all connections; each latency then counts from the moment the question was due, so
    /// that a stall is seen by all that had to wait. Without it, every connection asks as soon as it has its answer.
    #[arg(long, value_name = "N")]
    pub(crate) rate: Option<NonZeroU32>,
    #[command(flatten)]
    pub(crate) ids: IdArguments,
    /// How many ids there are; each question takes one of them at random.
    #[arg(long = "ids", value_name = "N", default_value = "15000")]
    pub(crate) count: NonZeroU32,
    /// Seed of the random choice, to ask the same questions again.
    #[arg(long, value_name = "N", default_value_t = 1)]
    pub(crate) seed: u64,
    /// Ask for so many ids in one question, by `POST /client-ids/status`: those from a random one on.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=1_000))]
    #[arg(conflicts_with_all = ["path_template", "method", "body_template"])]
    pub(crate) batch: Option<u16>,
    /// Path asked: `{id}` is the id URL-encoded, `{id_base64}` its Base64.
    #[arg(long, value_name = "PATH", default_value = "/client-id/{id}/status")]
    pub(crate) path_template: String,
    /// Method.
    #[arg(long, value_enum, value_name = "METHOD", default_value = "GET")]
    pub(crate) method: Method,
    /// Body sent: `{id}` is the id as JSON writes it inside quotes, `{id_base64}` its Base64.
    #[arg(long, value_name = "BODY")]
    pub(crate) body_template: Option<String>,
    /// How long one question may take, in milliseconds.
    #[arg(long, value_name = "MS", default_value_t = 5_000, value_parser = clap::value_parser!(u64).range(1..=600_000))]
    pub(crate) timeout_ms: u64,
    #[command(flatten)]
    pub(crate) measured: MeasuredArguments,
}

#[derive(Args, Debug)]
pub(crate) struct BenchConnectArguments {
    /// Broker addresses; connections are spread over them in turn.
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:1883")]
    pub(crate) target: Vec<String>,
    /// How many connections to open.
    #[arg(long, value_name = "N", default_value = "1000")]
    pub(crate) count: NonZeroU32,
    /// How many may wait for their CONNACK at the same time.
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    pub(crate) inflight: u32,
    /// One after another: the same as `--inflight 1`.
    #[arg(long, conflicts_with_all = ["inflight", "rate"])]
    pub(crate) serial: bool,
    /// Connections opened per second; latencies then count from the moment each was due.
    #[arg(long, value_name = "N")]
    pub(crate) rate: Option<NonZeroU32>,
    /// How long to hold the connections after the last CONNACK, in seconds.
    #[arg(long, value_name = "S", default_value_t = 0, value_parser = clap::value_parser!(u32).range(0..=86_400))]
    pub(crate) hold_s: u32,
    #[command(flatten)]
    pub(crate) ids: IdArguments,
    #[command(flatten)]
    pub(crate) device: DeviceArguments,
    #[command(flatten)]
    pub(crate) measured: MeasuredArguments,
}

#[derive(Args, Debug)]
pub(crate) struct BenchPublishArguments {
    /// Broker that the publishers connect to.
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:1883")]
    pub(crate) target: String,
    /// Broker that the subscribers connect to, if it is another.
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) subscribe_target: Option<String>,
    /// Who sends to whom.
    #[arg(long, value_enum, value_name = "SHAPE", default_value = "pairs")]
    pub(crate) shape: Shape,
    /// How many pairs, subscribers of the one publisher, or publishers to the one subscriber.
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
    /// Without a rate: messages of a publisher under way at the same time.
    #[arg(long, value_name = "N", default_value_t = 16, value_parser = clap::value_parser!(u32).range(1..=60_000))]
    pub(crate) window: u32,
    /// Messages published per second over all publishers; latencies then count from the moment each was due.
    #[arg(long, value_name = "N")]
    pub(crate) rate: Option<NonZeroU32>,
    /// How long to measure, in seconds.
    #[arg(long, value_name = "S", default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=86_400))]
    pub(crate) duration_s: u32,
    /// How long to send before that without measuring, in milliseconds.
    #[arg(long, value_name = "MS", default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(0..=600_000))]
    pub(crate) warm_up_ms: u32,
    /// What every topic begins with, and every client id; a number follows.
    #[arg(long, value_name = "TEXT", default_value = "bench")]
    pub(crate) topic_prefix: String,
    /// MQTT user name.
    #[arg(long, value_name = "NAME")]
    pub(crate) username: Option<String>,
    /// MQTT password.
    #[arg(long, value_name = "PASSWORD", env = "ROLLCALL_PASSWORD", hide_env_values = true)]
    pub(crate) password: Option<String>,
    #[command(flatten)]
    pub(crate) measured: MeasuredArguments,
}

#[derive(Args, Debug)]
pub(crate) struct BenchStormArguments {
    /// Broker addresses; connections are spread over them in turn.
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:1883")]
    pub(crate) target: Vec<String>,
    /// How many clients there are.
    #[arg(long, value_name = "N", default_value = "3000")]
    pub(crate) count: NonZeroU32,
    /// How many of a hundred are dropped; the others are to notice nothing.
    #[arg(long, value_name = "PERCENT", default_value_t = 100, value_parser = clap::value_parser!(u8).range(1..=100))]
    pub(crate) share: u8,
    /// How many may wait for their CONNACK at the same time.
    #[arg(long, value_name = "N", default_value_t = 500, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    pub(crate) inflight: u32,
    /// Longest pause before a client tries again, in milliseconds. Each pause is drawn between a fifth of it and all of it.
    #[arg(long, value_name = "MS", default_value_t = 500, value_parser = clap::value_parser!(u32).range(1..=600_000))]
    pub(crate) pause_ms: u32,
    /// How long all of it may take from the drop on, and the connecting before it as well, in seconds.
    #[arg(long, value_name = "S", default_value_t = 60, value_parser = clap::value_parser!(u32).range(1..=3_600))]
    pub(crate) within_s: u32,
    /// Who was dropped stays away: measured is how long until `--status-url` says so of each.
    #[arg(long, requires = "status_url")]
    pub(crate) stay_away: bool,
    /// Ask here meanwhile whether the clients are online, one after the other; several are spread over the connections. Plain
    /// http only, with the clients' account.
    #[arg(long, value_name = "URL")]
    pub(crate) status_url: Vec<String>,
    /// Questions per second, from two seconds before the drop on.
    #[arg(long, value_name = "N", default_value = "1000", requires = "status_url")]
    pub(crate) status_rate: NonZeroU32,
    /// Connections that ask.
    #[arg(long, value_name = "N", default_value_t = 32, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    #[arg(requires = "status_url")]
    pub(crate) status_connections: u32,
    /// Path asked: `{id}` is the id URL-encoded.
    #[arg(long, value_name = "PATH", default_value = "/client-id/{id}/status", requires = "status_url")]
    pub(crate) path_template: String,
    #[command(flatten)]
    pub(crate) ids: IdArguments,
    #[command(flatten)]
    pub(crate) device: DeviceArguments,
    #[command(flatten)]
    pub(crate) measured: MeasuredArguments,
}

#[derive(Args, Debug)]
pub(crate) struct BenchSessionsArguments {
    /// What happens to each session.
    #[arg(value_enum)]
    pub(crate) step: Step,
    /// Broker addresses; connections are spread over them, and go to the next where one cannot serve.
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:1883")]
    pub(crate) target: Vec<String>,
    /// How many sessions there are.
    #[arg(long, value_name = "N", default_value = "1000")]
    pub(crate) count: NonZeroU32,
    /// How many are worked on at the same time.
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=2_000))]
    pub(crate) inflight: u32,
    /// Messages for each session.
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u16).range(1..))]
    pub(crate) messages: u16,
    /// Bytes of each payload, at least 2.
    #[arg(long, value_name = "N", default_value_t = 64, value_parser = clap::value_parser!(u32).range(2..=65_536))]
    pub(crate) payload_bytes: u32,
    /// How long the step may take for one session, in milliseconds.
    #[arg(long, value_name = "MS", default_value_t = 30_000, value_parser = clap::value_parser!(u64).range(1..=600_000))]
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
    pub(crate) measured: MeasuredArguments,
}

/// The clients that only connect and stay.
#[derive(Args, Debug)]
pub(crate) struct DeviceArguments {
    /// MQTT as the clients speak it: 4 is 3.1.1.
    #[arg(long, value_name = "VERSION", default_value_t = 4, value_parser = clap::value_parser!(u8).range(4..=5))]
    pub(crate) mqtt_version: u8,
    /// Resume or begin persistent sessions. They stay until they expire: with MQTT 5 after two minutes.
    #[arg(long)]
    pub(crate) persistent: bool,
    /// Keep-alive announced, in seconds; pings keep the connections open. 0 is none.
    #[arg(long, value_name = "S", default_value_t = 60)]
    pub(crate) keep_alive: u16,
    /// MQTT user name.
    #[arg(long, value_name = "NAME")]
    pub(crate) username: Option<String>,
    /// MQTT password.
    #[arg(long, value_name = "PASSWORD", env = "ROLLCALL_PASSWORD", hide_env_values = true)]
    pub(crate) password: Option<String>,
    /// How long the TCP connection and the CONNACK may take together, in milliseconds.
    #[arg(long, value_name = "MS", default_value_t = 30_000, value_parser = clap::value_parser!(u64).range(1..=600_000))]
    pub(crate) timeout_ms: u64,
}

#[derive(Args, Debug)]
pub(crate) struct IdArguments {
    /// What every id begins with; a number follows.
    #[arg(long, value_name = "TEXT", default_value = "VIN")]
    pub(crate) id_prefix: String,
    /// Digits of the number, filled up with zeros; 0 fills nothing up.
    #[arg(long, value_name = "N", default_value_t = 7, value_parser = clap::value_parser!(u8).range(0..=20))]
    pub(crate) id_digits: u8,
    /// The first number.
    #[arg(long, value_name = "N", default_value_t = 1)]
    pub(crate) id_start: u64,
}

#[derive(Args, Debug)]
pub(crate) struct MeasuredArguments {
    /// Server processes on this machine whose processor time and memory are reported as well.
    #[arg(long, value_name = "PID", num_args = 1.., value_delimiter = ',')]
    pub(crate) server_pid: Vec<u32>,
    /// Threads of the load generator; with one it takes at most one core.
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=256))]
    pub(crate) threads: u16,
    /// Print JSON.
    #[arg(long)]
    pub(crate) json: bool,
}
