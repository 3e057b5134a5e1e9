//! Reads the retained messages of another broker, for `rollcall import retained`.

use super::{
    arguments::{Protocol, filter},
    codec::{Incoming, PACKET_ID},
    connection::Connection,
    socket::{Advice, Socket},
    subscribe::{check_results, to_model},
};
use crate::mqtt_address::Address;
use clap::Args;
use rollcall_api_model::Message;
use rollcall_mqtt_codec::{self as wire, v5};
use rollcall_terminal::{duration, failure::Failure};
use rollcall_text_files::read_secret_file;
use std::{
    collections::BTreeMap,
    path::PathBuf,
    time::{Duration, Instant},
};

/// The timeout for connecting, and again for SUBACK.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
/// The messages are read into memory first, because a broker drops QoS 0 messages for a slow reader.
const TOTAL_BYTES_MAX: usize = 1 << 30;
const ADVICE: Advice = Advice {
    unreachable: "check --from, and that this broker is running",
    port: "--from needs the other broker's MQTT port",
    ca_option: "--from-ca-file",
    user_option: "--from-user",
};

#[derive(Args, Debug)]
pub(crate) struct OtherBrokerArguments {
    /// The other broker's address, with mqtt:// or mqtts://.
    #[arg(long, value_name = "URL")]
    from: String,
    /// A user of the other broker that may read all the topics.
    #[arg(long, value_name = "NAME")]
    from_user: Option<String>,
    /// File with that user's password.
    #[arg(long, value_name = "FILE", requires = "from_user")]
    from_password_file: Option<PathBuf>,
    /// PEM file with the certificate authorities to trust for mqtts://, instead of the public ones.
    #[arg(long, value_name = "FILE")]
    from_ca_file: Option<PathBuf>,
    /// MQTT version for the other broker. Only MQTT 5 carries properties and expiry.
    #[arg(long, value_enum, value_name = "VERSION", default_value = "5")]
    protocol: Protocol,
    /// Topic filter; can be repeated.
    #[arg(long, value_name = "FILTER", default_value = "#", value_parser = filter)]
    filter: Vec<String>,
    /// Stop reading when no retained message arrives for this long. MQTT does not mark the last one.
    #[arg(long = "idle", value_name = "DURATION", default_value = "3s")]
    #[arg(value_parser = duration::seconds::<u64>(1..=3600))]
    idle_s: u64,
}

fn connect(arguments: &OtherBrokerArguments) -> Result<Connection, Failure> {
    if arguments.from.contains('@') {
        return Err(Failure::new("--from must not contain credentials; use --from-user and --from-password-file"));
    }

    let address = Address::parse(&arguments.from).map_err(|why| format!("--from: {why}"))?;
    let password = arguments.from_password_file.as_deref().map(read_secret_file).transpose();
    let password = password.map_err(|why| format!("cannot read --from-password-file: {why}"))?;
    let login = arguments.from_user.as_ref().map(|user| v5::Login::new(user, password.unwrap_or_default()));
    Socket::open(&address, arguments.from_ca_file.as_deref(), ADVICE, RESPONSE_TIMEOUT)
        .and_then(|socket| Connection::over(socket, arguments.protocol, None, login, RESPONSE_TIMEOUT))
        .map_err(|why| Failure::new(format!("cannot connect to {}: {why}", arguments.from)))
}

/// Returns the retained messages in the format of the management API, sorted by topic. The subscription uses QoS 0,
/// because at higher levels the broker's queue limit can drop messages.
pub(crate) fn read(arguments: &OtherBrokerArguments) -> Result<Vec<Message>, Failure> {
    let mut connection = connect(arguments)?;
    let failed = |why| format!("cannot read from {}: {why}", arguments.from);
    let filters = arguments.filter.iter().map(|filter| v5::Filter::new(filter, wire::qos(0))).collect();
    connection.send_packet(v5::Packet::Subscribe(v5::Subscribe { pkid: PACKET_ID, filters, properties: None }))?;

    let mut messages = BTreeMap::new();
    let mut bytes = 0;
    let mut is_subscribed = false;
    let mut deadline = Instant::now() + RESPONSE_TIMEOUT;
    while let Some(packet) = connection.receive(Some(deadline)).map_err(failed)? {
        match packet {
            Incoming::SubAck(results) => {
                check_results(&arguments.filter, results)?;
                is_subscribed = true;
            }
            Incoming::Publish(message) if message.retain => {
                bytes += size_of::<v5::Publish>() + message.size();
                if bytes > TOTAL_BYTES_MAX {
                    return Err(Failure::new("the retained messages exceed 1 GiB; copy them in parts with --filter"));
                }
                messages.insert(message.topic.clone(), message);
            }
            _ => continue,
        }

        deadline = Instant::now() + Duration::from_secs(arguments.idle_s);
    }

    connection.close();
    if !is_subscribed {
        return Err(Failure::new("the subscription was not acknowledged in time"));
    }

    Ok(messages.into_values().map(|message| to_model(&message)).collect())
}
