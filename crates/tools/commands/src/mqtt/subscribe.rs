//! Implements `rollcall sub`, which subscribes and prints the messages that arrive.

use super::{
    arguments::{Protocol, SubArguments},
    codec::{Incoming, PACKET_ID},
    connection::Connection,
};
use crate::payload;
use base64::{Engine, engine::general_purpose::STANDARD};
use rollcall_api_model::{Message, Properties, UserProperty};
use rollcall_mqtt_codec::{self as wire, Ack, QoS, v5};
use rollcall_terminal::{
    failure::Failure,
    output::{self, printable},
};
use serde_json::json;
use std::time::{Duration, Instant};

/// The timeout for connecting, and again for SUBACK.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

pub fn run(arguments: &SubArguments) -> Result<(), Failure> {
    if arguments.condition.is_some() && arguments.connect.protocol == Protocol::V311 {
        return Err(Failure::new("--where requires MQTT 5; remove it or --protocol 3.1.1"));
    }

    let duration = arguments.timeout_s.map(|seconds| Duration::from_secs(seconds.into()));
    let timeout = duration.map_or(RESPONSE_TIMEOUT, |duration| duration.min(RESPONSE_TIMEOUT));
    let end = duration.map(|duration| Instant::now() + duration);
    let mut connection = Connection::open(&arguments.connect, timeout)?;
    connection.send_packet(subscription(arguments))?;

    let result = print_messages(&mut connection, arguments, Instant::now() + timeout, end);
    connection.close();
    result
}

fn subscription(arguments: &SubArguments) -> v5::Packet {
    let filters = arguments.filters.iter().map(|filter| v5::Filter::new(filter, wire::qos(arguments.qos))).collect();
    let properties = arguments
        .condition
        .clone()
        .map(|condition| v5::SubscribeProperties { id: None, user_properties: vec![("$where".to_owned(), condition)] });
    v5::Packet::Subscribe(v5::Subscribe { pkid: PACKET_ID, filters, properties })
}

fn print_messages(
    connection: &mut Connection,
    arguments: &SubArguments,
    suback_deadline: Instant,
    end: Option<Instant>,
) -> Result<(), Failure> {
    let mut subscribed = false;
    let mut received = 0;
    let wanted = arguments.count.unwrap_or(u64::MAX);

    // Messages may arrive before SUBACK, which must still be checked.
    while !subscribed || received < wanted {
        match connection.receive(if subscribed { end } else { Some(suback_deadline) })? {
            None if !subscribed => return Err(Failure::new("the subscription was not acknowledged in time")),
            None if arguments.count.is_none() => break,
            None => return Err(Failure::new(format!("timed out after {received} of {wanted} messages"))),
            Some(Incoming::SubAck(results)) => {
                check_results(&arguments.filters, results)?;
                subscribed = true;
                output::print_stderr(format_args!("subscribed as {}", printable(&connection.client_id)));
            }
            Some(Incoming::Publish(message)) if received < wanted => {
                let object = to_model(&message);
                if arguments.json { output::json(json!(object)) } else { output::line(as_line(&object)) }?;
                received += 1;

                // Acknowledge only what was printed, so that a shared group can redeliver the rest.
                match message.qos {
                    QoS::AtMostOnce => {}
                    QoS::AtLeastOnce => connection.send(&wire::ack(Ack::Acknowledge, message.pkid))?,
                    QoS::ExactlyOnce => connection.send(&wire::ack(Ack::Received, message.pkid))?,
                }
            }
            Some(Incoming::PubRel(id)) => connection.send(&wire::ack(Ack::Complete, id))?,
            Some(_) => {}
        }
    }

    Ok(())
}

pub(super) fn check_results(filters: &[String], results: Vec<Result<(), String>>) -> Result<(), Failure> {
    let rejection = |(filter, result): (&String, Result<(), String>)| {
        Some(format!("the subscription to {} was rejected: {}", printable(filter), result.err()?))
    };
    let rejections: Vec<String> = filters.iter().zip(results).filter_map(rejection).collect();
    if rejections.is_empty() { Ok(()) } else { Err(Failure::from_messages(rejections)) }
}

/// Returns the message in the format of the management API.
pub(super) fn to_model(message: &v5::Publish) -> Message {
    let all = message.properties.clone().unwrap_or_default();
    let properties = Properties {
        payload_format_indicator: all.payload_format_indicator,
        message_expiry_interval: all.message_expiry_interval,
        content_type: all.content_type,
        response_topic: all.response_topic,
        correlation_data_base64: all.correlation_data.map(|data| STANDARD.encode(data)),
        user_properties: all.user_properties.into_iter().map(|(name, value)| UserProperty { name, value }).collect(),
    };

    let (payload, payload_base64) = match str::from_utf8(&message.payload) {
        Ok(text) => (Some(text.to_owned()), None),
        Err(_) => (None, Some(STANDARD.encode(&message.payload))),
    };

    let topic = String::from_utf8_lossy(&message.topic).into_owned();
    let qos = message.qos as u8;
    Message { topic, payload, payload_base64, payload_hidden: false, qos, retain: message.retain, properties }
}

fn as_line(message: &Message) -> String {
    format!("{}  {}", printable(&message.topic), printable(&payload::text(message)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(payload: &'static [u8]) -> Message {
        to_model(&v5::Publish::new("a/\u{9b}", QoS::AtLeastOnce, payload, None))
    }

    #[test]
    fn a_message_is_one_line_without_control_characters() {
        assert_eq!(as_line(&message(b"x\x1b[2J\ny")), "a/\\u{9b}  x\\u{1b}[2J\\u{a}y");
        assert_eq!(as_line(&message(b"\xff\x00")), "a/\\u{9b}  base64:/wA=");
    }

    #[test]
    fn json_keeps_every_byte() {
        let expected =
            json!({"topic": "a/\u{9b}", "payload_base64": "/wA=", "qos": 1, "retain": false, "properties": {}});
        assert_eq!(json!(message(b"\xff\x00")), expected);
    }
}
