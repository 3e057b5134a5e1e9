//! The options of `rollcall pub` and `rollcall sub`.

use crate::context::LoginArguments;
use clap::{Args, ValueEnum};
use rollcall_terminal::duration;
use std::{ffi::OsString, path::PathBuf};

/// The limit for a string or binary field of a packet (MQTT 5.0, 1.5.4).
pub(super) const FIELD_BYTES_MAX: usize = 65_535;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Protocol {
    #[value(name = "5")]
    V5,
    #[value(name = "3.1.1")]
    V311,
}

#[derive(Args, Debug)]
pub(crate) struct ConnectArguments {
    /// Any node's MQTT address, with mqtt:// or mqtts://. By default the context's, or mqtt://127.0.0.1:1883.
    #[arg(long, value_name = "URL", env = "ROLLCALL_MQTT_URL")]
    pub(super) url: Option<String>,
    #[command(flatten)]
    pub(super) login: LoginArguments,
    /// Client id; random by default. A device's id disconnects that device and discards its session.
    #[arg(long, short = 'i', value_name = "ID", value_parser = field)]
    pub(super) client_id: Option<String>,
    /// MQTT version.
    #[arg(long, value_enum, value_name = "VERSION", default_value = "5")]
    pub(super) protocol: Protocol,
    /// PEM file with the certificate authorities to trust for mqtts://, instead of the public ones. By default
    /// `ROLLCALL_CA_FILE`, or the context's.
    #[arg(long, value_name = "FILE", env = "ROLLCALL_MQTT_CA_FILE")]
    pub(super) ca_file: Option<PathBuf>,
}

#[derive(Args, Debug)]
pub struct PubArguments {
    /// The topic.
    #[arg(value_name = "TOPIC", value_parser = topic)]
    pub(super) topic: String,
    /// The payload. An empty one with `--retain` removes the retained message.
    #[arg(value_name = "PAYLOAD", required_unless_present = "file", allow_negative_numbers = true)]
    pub(super) payload: Option<OsString>,
    /// Read the payload from this file, unchanged; `-` is standard input.
    #[arg(long, short, value_name = "FILE", conflicts_with = "payload")]
    pub(super) file: Option<PathBuf>,
    /// QoS of the message.
    #[arg(long, short, value_name = "QOS", default_value_t = 1, value_parser = clap::value_parser!(u8).range(0..=2))]
    pub(super) qos: u8,
    /// Set the RETAIN flag.
    #[arg(long, short)]
    pub(super) retain: bool,
    /// Timeout for connecting, and again for the acknowledgement.
    #[arg(long = "timeout", value_name = "DURATION", default_value = "10s")]
    #[arg(value_parser = duration::seconds::<u64>(1..=86_400))]
    pub(super) timeout_s: u64,
    /// Print the result as JSON.
    #[arg(long)]
    pub(super) json: bool,
    #[command(flatten)]
    pub(super) connect: ConnectArguments,
    #[command(flatten)]
    pub(super) properties: PropertyArguments,
}

#[derive(Args, Debug)]
#[command(next_help_heading = "MQTT 5 properties")]
pub(crate) struct PropertyArguments {
    /// User property; can be repeated.
    #[arg(long, value_name = "NAME=VALUE", value_parser = user_property)]
    pub(super) user_property: Vec<(String, String)>,
    /// Content type.
    #[arg(long, value_name = "TYPE", value_parser = field)]
    pub(super) content_type: Option<String>,
    /// Response topic.
    #[arg(long, value_name = "TOPIC", value_parser = topic)]
    pub(super) response_topic: Option<String>,
    /// Correlation data.
    #[arg(long, value_name = "TEXT", value_parser = field)]
    pub(super) correlation_data: Option<String>,
    /// Message expiry interval.
    #[arg(long = "expiry", value_name = "DURATION")]
    #[arg(value_parser = duration::seconds::<u32>(0..=u64::from(u32::MAX)))]
    pub(super) expiry_s: Option<u32>,
    /// Mark the payload as UTF-8 (payload format indicator 1).
    #[arg(long)]
    pub(super) utf8: bool,
}

#[derive(Args, Debug)]
pub struct SubArguments {
    /// Topic filters.
    #[arg(value_name = "FILTER", required = true, value_parser = filter)]
    pub(super) filters: Vec<String>,
    /// Maximum QoS of the subscriptions.
    #[arg(long, short, value_name = "QOS", default_value_t = 1, value_parser = clap::value_parser!(u8).range(0..=2))]
    pub(super) qos: u8,
    /// Only messages that pass this condition, such as `payload.temp > 30`. Requires MQTT 5.
    #[arg(long = "where", value_name = "CONDITION", value_parser = field)]
    pub(super) condition: Option<String>,
    /// Exit after this many messages.
    #[arg(long, short = 'n', value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub(super) count: Option<u64>,
    /// Exit after this time: with 1 if `--count` is not reached, otherwise with 0.
    #[arg(long = "timeout", value_name = "DURATION")]
    #[arg(value_parser = duration::seconds::<u32>(1..=u64::from(u32::MAX)))]
    pub(super) timeout_s: Option<u32>,
    /// Print one JSON object per message, with its exact payload, QoS, RETAIN flag and properties.
    #[arg(long)]
    pub(super) json: bool,
    #[command(flatten)]
    pub(super) connect: ConnectArguments,
}

fn field(text: &str) -> Result<String, String> {
    match text.len() {
        ..=FIELD_BYTES_MAX => Ok(text.to_owned()),
        _ => Err(format!("must not be longer than {FIELD_BYTES_MAX} bytes")),
    }
}

pub(crate) fn topic(text: &str) -> Result<String, String> {
    if text.is_empty() || text.contains(['+', '#']) {
        return Err("a topic must not be empty or contain the wildcards + and #".to_owned());
    }
    field(text)
}

pub(super) fn filter(text: &str) -> Result<String, String> {
    if !rollcall_mqtt_codec::valid_filter(text) {
        return Err("a filter must not be empty, a wildcard must be a whole level, and # must be last".to_owned());
    }
    field(text)
}

pub(crate) fn user_property(text: &str) -> Result<(String, String), String> {
    let (name, value) = text.split_once('=').ok_or("expected NAME=VALUE")?;
    Ok((field(name)?, field(value)?))
}
