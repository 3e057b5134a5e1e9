//! Statements that no test from outside can decide, with the reason.

use crate::statement::{Statement, unseen};
use rollcall_client::mqtt::Version::{V5, V311};

const CLIENT: &str = "asks something of clients; the broker only receives";
const MAY: &str = "allows and does not demand";
const LACKING: &str = "is about servers that lack something which this one has";

pub(super) const ROWS: &[Statement] = &[
    unseen(V311, "MQTT-2.3.1-2", "A client takes an unused identifier for each new packet.", CLIENT),
    unseen(V311, "MQTT-2.3.1-3", "A client that sends again uses the same identifier.", CLIENT),
    unseen(V311, "MQTT-3.1.2-23", "A client sends something within each keep-alive.", CLIENT),
    unseen(V311, "MQTT-3.1.3-7", "A client with an empty id asks for a clean session.", CLIENT),
    unseen(V311, "MQTT-3.14.4-1", "After DISCONNECT the client ends the connection.", CLIENT),
    unseen(V311, "MQTT-3.3.1-7", "A retained message at QoS 0 may be discarded at any time.", MAY),
    unseen(V311, "MQTT-4.5.0-2", "A client acknowledges every message that it receives.", CLIENT),
    unseen(V311, "MQTT-4.7.3-3", TOPIC_BYTES, TWO_BYTES),
    unseen(
        V311,
        "MQTT-4.8.0-2",
        "A transient error of the server ends the connection.",
        "no transient error can be made from outside",
    ),
    unseen(V311, "MQTT-6.0.0-3", OFFERS_MQTT, CLIENT),
    unseen(
        V311,
        "MQTT-7.0.0-1",
        "A server that connects to others is a proper client as well.",
        "this server connects to no other over MQTT",
    ),
    unseen(
        V311,
        "MQTT-7.0.0-2",
        "Nothing beyond the standard is needed to get on with others.",
        "all tests together show it: none uses an extension",
    ),
    unseen(V311, "MQTT-7.1.2-1", "A client can use a transport of ordered bytes without loss.", CLIENT),
    unseen(V5, "MQTT-3.1.2-20", "A client sends something within each keep-alive.", CLIENT),
    unseen(V5, "MQTT-3.1.2-21", "A client keeps to the Server Keep Alive.", CLIENT),
    unseen(V5, "MQTT-3.14.4-1", "After DISCONNECT the client ends the connection.", CLIENT),
    unseen(V5, "MQTT-3.2.2-4", "A client without a session that is told of one ends the connection.", CLIENT),
    unseen(V5, "MQTT-3.2.2-5", "A client whose session the server has not discards its own.", CLIENT),
    unseen(V5, "MQTT-3.2.2-10", "A server without QoS 1 or 2 takes subscriptions with them.", LACKING),
    unseen(V5, "MQTT-3.2.2-11", "A client keeps to the Maximum QoS.", CLIENT),
    unseen(V5, "MQTT-3.2.2-12", "A will of a QoS that the server lacks is refused.", LACKING),
    unseen(V5, "MQTT-3.2.2-13", "A retained will is refused where nothing is retained.", LACKING),
    unseen(V5, "MQTT-3.2.2-14", "A client retains nothing where that is not available.", CLIENT),
    unseen(V5, "MQTT-3.2.2-18", "A client sends no alias where the server takes none.", CLIENT),
    unseen(V5, "MQTT-3.2.2-21", "A client uses the Server Keep Alive in place of its own.", CLIENT),
    unseen(V5, "MQTT-3.3.2-10", "A client takes every alias within its maximum.", CLIENT),
    unseen(
        V5,
        "MQTT-3.3.4-5",
        "Each of several copies has the identifier of its subscription.",
        "this server sends one copy, to which MQTT-3.3.4-4 applies",
    ),
    unseen(V5, "MQTT-3.3.4-8", "A client holds back nothing but messages.", CLIENT),
    unseen(V5, "MQTT-4.5.0-2", "A client acknowledges every message that it receives.", CLIENT),
    unseen(V5, "MQTT-4.7.3-3", TOPIC_BYTES, TWO_BYTES),
    unseen(V5, "MQTT-4.12.0-3", "A client answers an AUTH with an AUTH of 0x18.", CLIENT),
    unseen(V5, "MQTT-6.0.0-3", OFFERS_MQTT, CLIENT),
];

const TOPIC_BYTES: &str = "Topics and filters have at most 65 535 bytes.";
const TWO_BYTES: &str = "the two bytes in front of a string can say no more";
const OFFERS_MQTT: &str = "A client offers the sub-protocol `mqtt`.";
