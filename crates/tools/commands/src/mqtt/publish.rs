//! Implements `rollcall pub`, which publishes one message and waits for its acknowledgement.

use super::{
    arguments::{PropertyArguments, Protocol, PubArguments},
    codec::{Incoming, PACKET_ID},
    connection::Connection,
};
use rollcall_mqtt_codec::{self as wire, Ack, PACKET_BYTES_MAX, v5};
use rollcall_terminal::{
    failure::Failure,
    output::{self, printable},
};
use serde_json::json;
use std::{
    ffi::OsStr,
    fs::File,
    io::{self, Read},
    os::unix::ffi::OsStrExt,
    path::Path,
    time::{Duration, Instant},
};

pub fn run(arguments: &PubArguments) -> Result<(), Failure> {
    let properties = properties(&arguments.properties);
    if properties.is_some() && arguments.connect.protocol == Protocol::V311 {
        return Err(Failure::new("properties require MQTT 5; remove them or --protocol 3.1.1"));
    }

    let payload = read_payload(arguments.payload.as_deref(), arguments.file.as_deref())?;
    let bytes = payload.len();
    let qos = arguments.qos;
    let topic = printable(&arguments.topic);

    let message = v5::Publish {
        retain: arguments.retain,
        pkid: if qos == 0 { 0 } else { PACKET_ID },
        ..v5::Publish::new(arguments.topic.as_str(), wire::qos(qos), payload, properties)
    };

    let timeout = Duration::from_secs(arguments.timeout_s);
    let mut connection = Connection::open(&arguments.connect, timeout)?;
    let client_id = connection.client_id.clone();
    let outcome = connection.send_packet(v5::Packet::Publish(message)).and_then(|()| match qos {
        0 => Ok(true),
        _ => await_acknowledgement(&mut connection, qos, Instant::now() + timeout)
            .map_err(|why| format!("{why}; see `rollcall clients show {}`", printable(&client_id))),
    });

    connection.close();
    let may_have_matched = outcome.map_err(|why| format!("publishing to {topic} failed: {why}"))?;
    let result = match (qos, may_have_matched) {
        (0, _) => "sent; QoS 0 has no acknowledgement",
        (_, true) => "acknowledged",
        (_, false) => "acknowledged, but no subscriber matched",
    };

    let object = json!({
        "client_id": client_id,
        "topic": arguments.topic,
        "qos": qos,
        "bytes": bytes,
        "acknowledged": qos > 0,
        "no_matching_subscribers": !may_have_matched,
    });

    output::print_result(arguments.json, &object, format_args!("{topic}: {result}"))
}

/// Completes the QoS 1 or 2 exchange. Returns false if the server reported that no subscriber matched.
fn await_acknowledgement(connection: &mut Connection, qos: u8, deadline: Instant) -> Result<bool, String> {
    let mut accepted = None;
    loop {
        match (connection.receive(Some(deadline))?, accepted) {
            (None, _) => {
                return Err("no acknowledgement in time, so the message may or may not be delivered".to_owned());
            }
            (Some(Incoming::Accepted(Err(why)) | Incoming::PubComp(Err(why))), _) => return Err(why),
            (Some(Incoming::Accepted(Ok(matched))), _) if qos == 1 => return Ok(matched),
            (Some(Incoming::Accepted(Ok(matched))), _) => {
                accepted = Some(matched);
                connection.send(&wire::ack(Ack::Release, PACKET_ID))?;
            }
            (Some(Incoming::PubComp(Ok(()))), Some(matched)) => return Ok(matched),
            // An auto-subscription can deliver messages to this client.
            _ => {}
        }
    }
}

pub(crate) fn read_payload(text: Option<&OsStr>, file: Option<&Path>) -> Result<Vec<u8>, Failure> {
    let Some(path) = file else { return Ok(text.unwrap_or_default().as_bytes().to_vec()) };

    let mut bytes = Vec::new();
    let limit = u64::from(PACKET_BYTES_MAX);
    let read = match path.as_os_str() == "-" {
        true => io::stdin().take(limit + 1).read_to_end(&mut bytes),
        false => File::open(path).and_then(|file| file.take(limit + 1).read_to_end(&mut bytes)),
    };
    read.map_err(|error| Failure::io(format_args!("cannot read {}", path.display()), &error))?;

    if bytes.len() as u64 > limit {
        return Err(Failure::new(format!("{} exceeds MQTT's limit of {limit} bytes", path.display())));
    }

    Ok(bytes)
}

fn properties(arguments: &PropertyArguments) -> Option<v5::PublishProperties> {
    let properties = v5::PublishProperties {
        payload_format_indicator: arguments.utf8.then_some(1),
        message_expiry_interval: arguments.expiry_s,
        response_topic: arguments.response_topic.clone(),
        correlation_data: arguments.correlation_data.clone().map(Into::into),
        user_properties: arguments.user_property.clone(),
        content_type: arguments.content_type.clone(),
        ..v5::PublishProperties::default()
    };

    (properties != v5::PublishProperties::default()).then_some(properties)
}
