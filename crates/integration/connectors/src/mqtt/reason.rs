//! The reason codes of MQTT 5 and the return codes of an MQTT 3.1.1 CONNACK.

/// Codes from this one on report a failure (MQTT 5.0, 2.4).
pub(super) const FAILURE_MIN: u8 = 0x80;
pub(super) const NOT_AUTHORIZED: u8 = 0x87;
pub(super) const RETAIN_NOT_SUPPORTED: u8 = 0x9A;
pub(super) const QOS_NOT_SUPPORTED: u8 = 0x9B;

/// Returns true if the code blames the message itself, so that sending it again cannot succeed.
pub(super) fn blames_message(code: u8) -> bool {
    matches!(code, 0x81 | 0x90 | 0x95 | 0x99)
}

/// Returns true if a message may have caused a DISCONNECT with this code.
pub(super) fn may_blame_message(code: u8) -> bool {
    blames_message(code) || matches!(code, 0x80 | 0x82 | 0x83 | NOT_AUTHORIZED | RETAIN_NOT_SUPPORTED)
}

pub(super) fn describe(code: u8) -> String {
    let text = match code {
        0x00 => "normal disconnection",
        0x01 | 0x84 => "unsupported protocol version; check version",
        0x02 | 0x85 => "client id not valid; set client_id",
        0x03 | 0x88 => "server unavailable",
        0x04 | 0x86 => "bad user name or password; check username and password",
        0x05 | 0x87 => "not authorized; check username, password and the user's permissions",
        0x81 => "malformed packet",
        0x82 => "protocol error",
        0x89 => "server busy",
        0x8A => "banned",
        0x8B => "server shutting down",
        0x8D => "keep alive timeout",
        0x8E => "session taken over; check that no other client uses this client id",
        0x8F => "topic filter invalid",
        0x90 => "topic name invalid",
        0x93 => "receive maximum exceeded",
        0x95 => "packet too large",
        0x96 => "message rate too high",
        0x97 => "quota exceeded",
        0x98 => "administrative action",
        0x99 => "payload format invalid",
        0x9A => "retain not supported; set clear_retain",
        0x9B => "QoS not supported",
        0x9C | 0x9D => "use another server; check url",
        0x9E => "shared subscriptions not supported",
        0x9F => "connection rate exceeded",
        0xA2 => "wildcard subscriptions not supported",
        _ => "unspecified error; see the broker's log",
    };

    format!("reason 0x{code:02X}, {text}")
}
