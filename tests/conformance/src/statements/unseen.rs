//! Statements that no test from outside can decide, with the reason.

use crate::statement::{Statement, unseen};
use rollcall_client::mqtt::Version::{V5, V311};

const CLIENT: &str = "applies to clients, not to the broker";
const MAY: &str = "permits a behaviour, and requires none";
const LACKING: &str = "applies to servers that lack a feature which Rollcall supports";

pub(super) const ROWS: &[Statement] = &[
    unseen(V311, "MQTT-2.3.1-2", "A client assigns an unused identifier to each new packet.", CLIENT),
    unseen(V311, "MQTT-2.3.1-3", "A client resends a packet with the same identifier.", CLIENT),
    unseen(V311, "MQTT-3.1.2-23", "A client sends a packet within each keep-alive interval.", CLIENT),
    unseen(V311, "MQTT-3.1.3-7", "A client with an empty id sets Clean Session 1.", CLIENT),
    unseen(V311, "MQTT-3.14.4-1", "After DISCONNECT the client closes the connection.", CLIENT),
    unseen(V311, "MQTT-3.3.1-7", "A retained message at QoS 0 may be discarded at any time.", MAY),
    unseen(V311, "MQTT-4.5.0-2", "A client acknowledges every message that it receives.", CLIENT),
    unseen(V311, "MQTT-4.7.3-3", TOPIC_BYTES, TWO_BYTES),
    unseen(
        V311,
        "MQTT-4.8.0-2",
        "A transient server error closes the connection.",
        "a client cannot cause a transient error",
    ),
    unseen(V311, "MQTT-6.0.0-3", OFFERS_MQTT, CLIENT),
    unseen(
        V311,
        "MQTT-7.0.0-1",
        "A server that connects to other servers also conforms as a client.",
        "Rollcall does not connect to other servers over MQTT",
    ),
    unseen(
        V311,
        "MQTT-7.0.0-2",
        "Interoperability requires no extension to the standard.",
        "shown by the suite as a whole: no test uses an extension",
    ),
    unseen(V311, "MQTT-7.1.2-1", "A client supports an ordered, lossless byte stream as its transport.", CLIENT),
    unseen(V5, "MQTT-3.1.2-20", "A client sends a packet within each keep-alive interval.", CLIENT),
    unseen(V5, "MQTT-3.1.2-21", "A client obeys the Server Keep Alive.", CLIENT),
    unseen(V5, "MQTT-3.14.4-1", "After DISCONNECT the client closes the connection.", CLIENT),
    unseen(V5, "MQTT-3.2.2-4", "A client without session state closes the connection on Session Present 1.", CLIENT),
    unseen(V5, "MQTT-3.2.2-5", "A client discards its session state on Session Present 0.", CLIENT),
    unseen(V5, "MQTT-3.2.2-10", "A server without QoS 1 or 2 still accepts subscriptions that request them.", LACKING),
    unseen(V5, "MQTT-3.2.2-11", "A client does not exceed the Maximum QoS.", CLIENT),
    unseen(V5, "MQTT-3.2.2-12", "A will with an unsupported QoS is rejected.", LACKING),
    unseen(
        V5,
        "MQTT-3.2.2-13",
        "A retained will is rejected if the server does not support retained messages.",
        LACKING,
    ),
    unseen(V5, "MQTT-3.2.2-14", "A client does not set RETAIN if Retain Available is 0.", CLIENT),
    unseen(V5, "MQTT-3.2.2-18", "A client sends no topic alias if the server accepts none.", CLIENT),
    unseen(V5, "MQTT-3.2.2-21", "A client uses the Server Keep Alive in place of its own.", CLIENT),
    unseen(V5, "MQTT-3.3.2-10", "A client accepts every topic alias up to its maximum.", CLIENT),
    unseen(
        V5,
        "MQTT-3.3.4-5",
        "Each of several copies has the identifier of its subscription.",
        "this server sends one copy, to which MQTT-3.3.4-4 applies",
    ),
    unseen(V5, "MQTT-3.3.4-8", "At Receive Maximum, a client delays only PUBLISH packets.", CLIENT),
    unseen(V5, "MQTT-4.5.0-2", "A client acknowledges every message that it receives.", CLIENT),
    unseen(V5, "MQTT-4.7.3-3", TOPIC_BYTES, TWO_BYTES),
    unseen(V5, "MQTT-4.12.0-3", "A client answers an AUTH with AUTH 0x18.", CLIENT),
    unseen(V5, "MQTT-6.0.0-3", OFFERS_MQTT, CLIENT),
];

const TOPIC_BYTES: &str = "Topics and filters have at most 65 535 bytes.";
const TWO_BYTES: &str = "the two-byte length prefix cannot encode a longer string";
const OFFERS_MQTT: &str = "A client offers the sub-protocol `mqtt`.";
