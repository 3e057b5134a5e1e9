//! Encodes records as CloudEvents 1.0, in the three content modes of the HTTP binding.

use super::dates::rfc3339;
use crate::context::Context;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use percent_encoding::{AsciiSet, CONTROLS, NON_ALPHANUMERIC, utf8_percent_encode};
use reqwest::header::{CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue};
use rollcall_resources::integration::SinkRecord;
use rollcall_types::{Message, Record};
use serde_json::{Value, json};

const EVENT_TYPE: &str = "rollcall.mqtt.message";
/// Some servers close the connection on larger headers, which would look like an outage and block the sink.
const HEADER_BYTES_MAX: usize = 32 * 1024;
/// The limit for a batch of several events. It is a common default limit of proxies.
const BATCH_BYTES_MAX: usize = 1_000_000;
const CONTENT_TYPE_BYTES_MAX: usize = 256;
/// Everything except unreserved characters (RFC 3986, 2.3).
const ESCAPED_IN_PATH: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
const ESCAPED_IN_HEADER: &AsciiSet = &CONTROLS.add(b' ').add(b'"').add(b'%');

pub(super) struct Request {
    pub(super) headers: HeaderMap,
    pub(super) body: Vec<u8>,
}

impl Request {
    fn json(content_type: &'static str, body: String) -> Self {
        let headers = HeaderMap::from_iter([(CONTENT_TYPE, HeaderValue::from_static(content_type))]);
        Request { headers, body: body.into_bytes() }
    }
}

pub(super) fn source(context: &Context) -> String {
    let segment = |text: &str| utf8_percent_encode(text, ESCAPED_IN_PATH).to_string();
    format!("/rollcall/{}/sinks/{}", segment(&context.cluster_id), segment(&context.name))
}

/// Returns the reason if the record cannot be sent in binary mode.
pub(super) fn binary(source: &str, record: &SinkRecord) -> Result<Request, String> {
    let message = &record.record.message;
    let mut headers = HeaderMap::new();
    let invalid = |name: &str| format!("the attribute {name} cannot be sent as a header");
    for (name, value) in attributes(source, record) {
        let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        // HTTP binding, 3.1.3.2. It leaves no line break with which a client could inject a header.
        let text = utf8_percent_encode(&text, ESCAPED_IN_HEADER).to_string();
        let header = HeaderName::try_from(format!("ce-{name}")).map_err(|_| invalid(name))?;
        headers.insert(header, HeaderValue::try_from(text).map_err(|_| invalid(name))?);
    }

    let bytes: usize = headers.iter().map(|(name, value)| name.as_str().len() + value.len()).sum();
    if bytes > HEADER_BYTES_MAX {
        return Err(format!("the headers have {bytes} bytes, more than {HEADER_BYTES_MAX}; use the mode structured"));
    }

    let content_type = declared_type(message).unwrap_or_else(|| detected_type(&message.payload));
    headers.insert(CONTENT_TYPE, HeaderValue::try_from(content_type).map_err(|_| invalid("datacontenttype"))?);
    Ok(Request { headers, body: message.payload.clone() })
}

pub(super) fn structured(source: &str, record: &SinkRecord) -> Request {
    Request::json("application/cloudevents+json; charset=utf-8", json_event(source, record))
}

/// Encodes the first record and as many more as fit. Returns their number too.
pub(super) fn batch<'a>(source: &str, records: impl Iterator<Item = &'a SinkRecord>) -> (Request, usize) {
    let mut events = Vec::new();
    let mut bytes = 1;
    for event in records.map(|record| json_event(source, record)) {
        bytes += event.len() + 1;
        if bytes > BATCH_BYTES_MAX && !events.is_empty() {
            break;
        }
        events.push(event);
    }

    let body = format!("[{}]", events.join(","));
    (Request::json("application/cloudevents-batch+json; charset=utf-8", body), events.len())
}

/// Returns the attributes that are not empty, except for `datacontenttype`.
fn attributes(source: &str, record: &SinkRecord) -> impl Iterator<Item = (&'static str, Value)> {
    let Record { id, client_id, username, address, message } = &record.record;
    let properties = &message.properties;
    let all = [
        ("specversion", json!("1.0")),
        // The message id is not unique: two rules can send different records for one message.
        ("id", json!(format!("{}-{}", record.stream, record.sequence))),
        ("source", json!(source)),
        ("type", json!(EVENT_TYPE)),
        ("subject", json!(message.topic)),
        ("time", json!(rfc3339(id.time().unix_ms()))),
        ("partitionkey", json!(record.key)),
        ("rollcallstream", json!(record.stream)),
        // A string, because a CloudEvents integer has 32 bits.
        ("rollcallsequence", json!(record.sequence.to_string())),
        ("mqttmessageid", json!(id.to_string())),
        ("mqttclientid", json!(client_id.as_str())),
        ("mqttusername", json!(username)),
        ("mqttaddress", json!(address)),
        ("mqttqos", json!(message.qos as u8)),
        ("mqttretain", json!(message.retain)),
        ("mqttresponsetopic", json!(properties.response_topic)),
        ("mqttcorrelationdata", json!(properties.correlation_data.as_ref().map(|data| STANDARD.encode(data)))),
        // One attribute for all, because their names may repeat and are rarely valid attribute names.
        ("mqttuserproperties", json!(json!(record.user_properties().collect::<Vec<_>>()).to_string())),
    ];

    all.into_iter().filter(|(_, value)| !value.is_null() && value.as_str() != Some(""))
}

fn json_event(source: &str, record: &SinkRecord) -> String {
    let message = &record.record.message;
    let declared = declared_type(message);
    let content_type = declared.unwrap_or_else(|| detected_type(&message.payload));
    let media_type = content_type.split(';').next().unwrap_or_default().trim().to_ascii_lowercase();
    let says_json = media_type.ends_with("/json") || media_type.ends_with("+json");
    let data = match str::from_utf8(&message.payload) {
        // The text is copied, so that numbers keep their precision and keys their order.
        Ok(text) if says_json && (declared.is_none() || is_json(text)) => format!(r#""data":{text}"#),
        Ok(text) if !says_json && media_type.starts_with("text/") => format!(r#""data":{}"#, json!(text)),
        _ => format!(r#""data_base64":"{}""#, STANDARD.encode(&message.payload)),
    };

    let members: String = attributes(source, record).map(|(name, value)| format!(r#""{name}":{value},"#)).collect();
    format!(r#"{{{members}"datacontenttype":{},{data}}}"#, json!(content_type))
}

/// Returns the publisher's Content Type if it is safe to send. With a CloudEvents type, the receiver would take the
/// attributes from the payload, and a client could forge them.
fn declared_type(message: &Message) -> Option<&str> {
    let declared = message.properties.content_type.as_deref()?.trim();
    let is_token = |part: &str| {
        !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-+._".contains(&byte))
    };
    let (kind, subtype) = declared.split(';').next()?.trim_end().split_once('/')?;
    let is_safe = declared.len() <= CONTENT_TYPE_BYTES_MAX
        && is_token(kind)
        && is_token(subtype)
        && declared.bytes().all(|byte| byte == b' ' || byte.is_ascii_graphic())
        && !declared.to_ascii_lowercase().contains("cloudevents");

    is_safe.then_some(declared)
}

fn detected_type(payload: &[u8]) -> &'static str {
    match str::from_utf8(payload) {
        Ok(text) if is_json(text) => "application/json",
        Ok(text) if text.chars().all(|c| !c.is_control() || c.is_ascii_whitespace()) => "text/plain; charset=utf-8",
        _ => "application/octet-stream",
    }
}

/// Parses into a value, because only that also checks escapes and limits the depth.
fn is_json(text: &str) -> bool {
    serde_json::from_str::<Value>(text).is_ok()
}
