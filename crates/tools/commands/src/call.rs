//! `rollcall call`: calls a device over HTTP, and maps the result to an exit code. It never retries.

use crate::{
    context::HttpLoginArguments,
    mqtt::{
        arguments::{topic, user_property},
        publish::read_payload,
    },
    payload,
    port::Port,
    web_client,
};
use clap::Args;
use rollcall_api_model::{CALL_TIMEOUT_MS_MAX, CallResult, CallState, ProblemSummary};
use rollcall_client::http::encode_segment;
use rollcall_terminal::{duration, failure::Failure, output};
use std::{ffi::OsString, io::ErrorKind, path::PathBuf, time::Duration};

const EXIT_NOT_SENT: u8 = 3;
const EXIT_NO_REPLY: u8 = 4;
const EXIT_UNKNOWN: u8 = 5;
/// The HTTP timeout exceeds the call's by this much, so that the node's result arrives first.
const HTTP_TIMEOUT_MARGIN: Duration = Duration::from_secs(15);
const RESPONSE_BYTES_MAX: u64 = 256 << 20;

#[derive(Args, Debug)]
pub struct CallArguments {
    /// The device's client id.
    #[arg(value_name = "ID")]
    id: String,
    /// A topic that the device subscribes to. A level `:id` becomes the call's id, which an MQTT 3 device returns.
    #[arg(value_name = "TOPIC", value_parser = topic)]
    topic: String,
    /// The payload; empty by default.
    #[arg(value_name = "PAYLOAD", allow_negative_numbers = true)]
    payload: Option<OsString>,
    /// Read the payload from this file, unchanged; `-` is standard input.
    #[arg(long, short, value_name = "FILE", conflicts_with = "payload")]
    file: Option<PathBuf>,
    /// Wait for the device's reply, or only for its PUBACK.
    #[arg(long, value_name = "WHAT", default_value = "reply", value_parser = ["reply", "ack"])]
    until: String,
    /// Where the device replies. By default TOPIC/reply, or TOPIC/reply/:id if TOPIC has no `:id`.
    #[arg(long, value_name = "TOPIC", value_parser = topic)]
    reply_topic: Option<String>,
    /// The call's id: hexadecimal (the default), a 32-bit number, or none. With none, the device's next message on
    /// the reply topic counts as the reply.
    #[arg(long, value_name = "FORMAT", value_parser = ["hex", "number", "none"])]
    id_format: Option<String>,
    /// Wait for the device to connect and subscribe.
    #[arg(long)]
    wait: bool,
    /// The deadline of the whole call. Nothing is sent after it.
    #[arg(long = "timeout", value_name = "DURATION", default_value = "10s")]
    #[arg(value_parser = duration::millis::<u64>(1..=CALL_TIMEOUT_MS_MAX))]
    timeout_ms: u64,
    /// MQTT 5 content type.
    #[arg(long, value_name = "TYPE")]
    content_type: Option<String>,
    /// MQTT 5 user property; can be repeated.
    #[arg(long, value_name = "NAME=VALUE", value_parser = user_property)]
    user_property: Vec<(String, String)>,
    /// The caller's own client id, for policies.
    #[arg(long, value_name = "ID")]
    as_client: Option<String>,
    /// Print the node's result as JSON.
    #[arg(long)]
    json: bool,
    /// Any node's HTTP address. By default the context's, or http://127.0.0.1:8080.
    #[arg(long, value_name = "URL", env = "ROLLCALL_URL")]
    url: Option<String>,
    #[command(flatten)]
    login: HttpLoginArguments,
}

pub fn run(arguments: &CallArguments) -> Result<(), Failure> {
    let target = arguments.login.target(Port::Data, arguments.url.as_deref())?;
    let sent = read_payload(arguments.payload.as_deref(), arguments.file.as_deref())?;
    let timeout = Duration::from_millis(arguments.timeout_ms) + HTTP_TIMEOUT_MARGIN;
    let agent = web_client::agent(&target.url, target.ca_file.as_deref(), timeout)?;
    let mut request = agent.post(format!("{}{}", target.url.trim_end_matches('/'), request_target(arguments)));

    if let Some(authorization) = &target.authorization() {
        request = request.header("Authorization", authorization);
    }

    let mut response = request.send(sent.as_slice()).map_err(|error| transport_failure(&error))?;
    let body = response.body_mut().with_config().limit(RESPONSE_BYTES_MAX).read_to_vec();
    let body = body.map_err(|error| unknown(&error.to_string()))?;
    let result: CallResult = serde_json::from_slice(&body).map_err(|_| rejection(response.status().as_u16(), &body))?;
    let printed = match &result.reply {
        _ if arguments.json => output::json(String::from_utf8_lossy(&body)),
        Some(reply) => output::line(payload::text(reply)),
        None if result.reason.is_none() => output::line("acknowledged"),
        None => Ok(()),
    };

    check_result(&result).and(printed)
}

fn request_target(arguments: &CallArguments) -> String {
    let CallArguments { until, timeout_ms, wait, .. } = arguments;
    let id = encode_segment(&arguments.id);
    let mut target = format!("/clients/{id}/call?until={until}&timeout_ms={timeout_ms}&wait={wait}");
    let mut add = |name: &str, value: Option<&String>| {
        target.extend(value.map(|value| format!("&{name}={}", encode_segment(value))));
    };
    add("topic", Some(&arguments.topic));

    add("reply_topic", arguments.reply_topic.as_ref());
    add("id_format", arguments.id_format.as_ref());
    add("client_id", arguments.as_client.as_ref());
    add("ContentType", arguments.content_type.as_ref());

    for (number, (name, value)) in arguments.user_property.iter().enumerate() {
        add(&format!("UserProp.{number}.Key"), Some(name));
        add(&format!("UserProp.{number}.Value"), Some(value));
    }

    target
}

fn check_result(result: &CallResult) -> Result<(), Failure> {
    let Some(reason) = &result.reason else { return Ok(()) };
    let detail = result.detail.as_ref().unwrap_or(reason);
    Err(match result.result.clone().into_known() {
        Ok(CallState::NotSent) => not_sent(detail),
        Ok(CallState::Acknowledged) => {
            Failure::new(format!("acknowledged, but not answered: {detail}")).with_exit_code(EXIT_NO_REPLY)
        }
        _ => unknown(detail),
    })
}

/// A proxy's error has no code, and does not show whether the node received the call.
fn rejection(status: u16, body: &[u8]) -> Failure {
    let ProblemSummary { code, detail } = serde_json::from_slice(body).unwrap_or_default();
    let text = format!("{status}: {}", detail.as_deref().unwrap_or("the response is not the result of a call"));
    match status {
        429 | 503 if code.is_some() => not_sent(&text),
        300..500 => Failure::new(text),
        _ => unknown(&text),
    }
}

fn transport_failure(error: &ureq::Error) -> Failure {
    let text = web_client::describe_error(error, Port::Data);
    match error {
        ureq::Error::Io(error) if error.kind() == ErrorKind::ConnectionRefused => not_sent(&text),
        ureq::Error::HostNotFound | ureq::Error::BadUri(_) | ureq::Error::Http(_) => Failure::new(text),
        _ if rollcall_outbound_tls::certificate_error::explain(&error.to_string(), "--ca-file").is_some() => {
            Failure::new(text)
        }
        _ => unknown(&text),
    }
}

fn not_sent(detail: &str) -> Failure {
    Failure::new(format!("not sent: {detail}")).with_exit_code(EXIT_NOT_SENT)
}

fn unknown(detail: &str) -> Failure {
    Failure::new(format!("unknown, the device may have received the call: {detail}")).with_exit_code(EXIT_UNKNOWN)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_is_not_sent_only_if_that_is_certain() {
        assert_eq!(rejection(503, br#"{"code":"too_many_calls"}"#).exit_code(), EXIT_NOT_SENT);
        assert_eq!(rejection(503, b"upstream reset").exit_code(), EXIT_UNKNOWN);
        assert_eq!(rejection(401, b"").exit_code(), 1);
        let code = |kind: ErrorKind| transport_failure(&ureq::Error::Io(kind.into())).exit_code();
        assert_eq!([ErrorKind::ConnectionRefused, ErrorKind::ConnectionReset].map(code), [EXIT_NOT_SENT, EXIT_UNKNOWN]);
    }
}
