//! Command-line options of `rollcall bench fleet`.

use super::plan::RunId;
use crate::target::TlsArguments;
use clap::{Args, value_parser};
use rollcall_terminal::{account::AccountArguments, duration};
use std::net::IpAddr;

#[derive(Args, Debug)]
pub(crate) struct FleetArguments {
    /// MQTT addresses of the nodes or their load balancer. Each connect picks one at random.
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',', default_value = "127.0.0.1:1883")]
    pub(super) target: Vec<String>,
    /// URLs for status queries. If one fails, the next is used.
    #[arg(long, value_name = "URL", value_delimiter = ',', default_value = "http://127.0.0.1:8080")]
    pub(super) status_url: Vec<String>,
    /// URLs of the management API, where `--user` creates and deletes the devices' users.
    #[arg(long, value_name = "URL", value_delimiter = ',', default_value = "http://127.0.0.1:8081")]
    pub(super) admin_url: Vec<String>,
    #[command(flatten)]
    pub(super) account: AccountArguments,
    #[command(flatten)]
    pub(super) tls: TlsArguments,
    /// Create no users: all devices log in as `--user`, which then does not need the role admin.
    #[arg(long)]
    pub(super) shared_user: bool,
    /// Number of devices.
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = value_parser!(u32).range(1..=1_000_000))]
    pub(super) devices: u32,
    /// How long to run after all devices have connected. Ctrl-C skips to the verdict.
    #[arg(long = "duration", value_name = "DURATION", default_value = "1m")]
    #[arg(value_parser = duration::seconds::<u32>(1..=604_800))]
    pub(super) duration_s: u32,
    /// Devices that start per second. Reconnects are not paced.
    #[arg(long, value_name = "N", default_value_t = 500, value_parser = value_parser!(u32).range(1..))]
    pub(super) connect_rate: u32,
    /// Average time between the messages of one device.
    #[arg(long = "interval", value_name = "DURATION", default_value = "10s")]
    #[arg(value_parser = duration::millis::<u32>(10..=86_400_000))]
    pub(super) interval_ms: u32,
    /// Bytes of each payload, at least 8.
    #[arg(long, value_name = "N", default_value_t = 200, value_parser = value_parser!(u32).range(8..=262_144))]
    pub(super) payload_bytes: u32,
    /// Each device disconnects and reconnects after this time on average, half of the time without DISCONNECT.
    #[arg(long = "churn", value_name = "DURATION")]
    #[arg(value_parser = duration::seconds::<u32>(1..=604_800))]
    pub(super) churn_s: Option<u32>,
    /// Percentage of devices that must be reported offline in the verdict. They do not reconnect after losing their
    /// connection, or else drop it at the end.
    #[arg(long, value_name = "PERCENT", default_value_t = 5, value_parser = value_parser!(u8).range(0..=50))]
    pub(super) offline_percent: u8,
    /// Give the devices clean sessions instead of persistent ones.
    #[arg(long)]
    pub(super) clean_session: bool,
    /// MQTT protocol level of the devices; 4 is 3.1.1, which the backend always uses.
    #[arg(long, value_name = "VERSION", default_value_t = 4, value_parser = value_parser!(u8).range(4..=5))]
    pub(super) mqtt_version: u8,
    /// Keep-alive of the devices.
    #[arg(long = "keep-alive", value_name = "DURATION", default_value = "1m")]
    #[arg(value_parser = duration::seconds::<u16>(1..=u64::from(u16::MAX)))]
    pub(super) keep_alive: u16,
    /// How long a client waits for a response before it reconnects.
    #[arg(long = "response-timeout", value_name = "DURATION", default_value = "10s")]
    #[arg(value_parser = duration::seconds::<u32>(1..=600))]
    pub(super) response_timeout_s: u32,
    /// Timeout, both for connecting after the last device has started and for the final check.
    #[arg(long = "timeout", value_name = "DURATION", default_value = "2m")]
    #[arg(value_parser = duration::seconds::<u32>(1..=86_400))]
    pub(super) timeout_s: u32,
    /// Generator processes. By default, as many as the limit of open files requires.
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..=i64::from(super::workers::PROCESSES_MAX)))]
    pub(super) processes: Option<u32>,
    /// Local addresses to connect from; one is enough for about 25 000 devices. Automatic for IPv4 loopback targets.
    #[arg(long, value_name = "IP", value_delimiter = ',')]
    pub(super) source_address: Vec<IpAddr>,
    /// Leave the run's users, sessions and retained messages in the cluster.
    #[arg(long)]
    pub(super) keep: bool,
    /// Only delete the users, sessions and retained messages of this earlier run.
    #[arg(long, value_name = "RUN", conflicts_with_all = ["keep", "shared_user"])]
    pub(super) clean_up: Option<RunId>,
    /// Print the report as JSON. Progress goes to standard error in either case.
    #[arg(long)]
    pub(super) json: bool,
}
