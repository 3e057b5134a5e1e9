//! The public JSON formats of session events: subscribe, unsubscribe, session end and queue overflow. Connect and
//! disconnect events are in `client.rs`.

use crate::LocalClaimInfo;
use rollcall_types::{ClientId, Epoch, QoS};
use serde::{Deserialize, Serialize};
use std::{net::IpAddr, num::NonZeroU32};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SubscriptionChange {
    /// The subscription was added, or its options were replaced.
    Subscribed,
    /// The client removed the subscription. A session that ends produces a single [`SessionEnded`] event instead.
    Unsubscribed,
}

/// A subscribe or unsubscribe event.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SessionEvent<'a> {
    pub change: SubscriptionChange,
    pub client_id: &'a ClientId,
    /// The user name, which is empty for an anonymous client.
    pub username: &'a str,
    pub peer_host: IpAddr,
    /// Name of the client's node.
    pub node: &'a str,
    /// The full topic filter, including any `$share/group/` prefix.
    pub filter: &'a str,
    /// The granted QoS.
    pub qos: QoS,
    pub subscription_id: Option<NonZeroU32>,
    /// User properties of the SUBSCRIBE or UNSUBSCRIBE packet.
    pub user_properties: &'a [(String, String)],
    /// Epoch of the connection that sent the packet.
    pub epoch: Epoch,
    /// The details that this node knows about the claim of the connection that sent the packet.
    pub claim: Option<LocalClaimInfo>,
    /// Wall clock of the client's node, in milliseconds since the Unix epoch.
    pub at_ms: u64,
}

/// Reports that a session with subscriptions has ended, for any reason. Moving to another node does not end a session.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SessionEnded<'a> {
    pub client_id: &'a ClientId,
    /// The user name, which is empty for an anonymous client.
    pub username: &'a str,
    /// Name of the node that held the session.
    pub node: &'a str,
    /// Number of subscriptions that the session had.
    pub subscriptions: usize,
    /// Epoch of the session's last connection.
    pub epoch: Epoch,
    /// Wall clock of the node, in milliseconds since the Unix epoch.
    pub at_ms: u64,
}

impl SessionEnded<'_> {
    pub const TOPIC: &'static str = "$events/session_ended";

    #[must_use]
    pub fn to_json(&self) -> String {
        let fields = SessionEndedFields {
            event: "session.ended",
            clientid: self.client_id.as_str(),
            username: (!self.username.is_empty()).then_some(self.username),
            node: self.node,
            subscriptions: self.subscriptions,
            timestamp: self.at_ms,
            epoch: self.epoch.0,
        };

        // Serializing plain values cannot fail.
        serde_json::to_string(&fields).unwrap_or_default()
    }
}

/// Reports that a session's queue is full and has started to drop messages.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct QueueOverflowed<'a> {
    pub client_id: &'a ClientId,
    /// The user name, which is empty for an anonymous client.
    pub username: &'a str,
    /// Name of the node that reports the event.
    pub node: &'a str,
    /// Total number of messages dropped from this session.
    pub dropped: u64,
    /// Epoch of the session's last connection.
    pub epoch: Epoch,
    /// Wall clock of the node, in milliseconds since the Unix epoch.
    pub at_ms: u64,
}

impl QueueOverflowed<'_> {
    pub const TOPIC: &'static str = "$events/session_queue_full";

    #[must_use]
    pub fn to_json(&self) -> String {
        let fields = serde_json::json!({
            "event": "session.queue_full",
            "clientid": self.client_id.as_str(),
            "username": (!self.username.is_empty()).then_some(self.username),
            "node": self.node,
            "dropped_messages": self.dropped,
            "timestamp": self.at_ms,
            "epoch": self.epoch.0,
        });

        fields.to_string()
    }
}

impl SubscriptionChange {
    /// Returns the value of the JSON field `event`.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            SubscriptionChange::Subscribed => "session.subscribed",
            SubscriptionChange::Unsubscribed => "session.unsubscribed",
        }
    }

    /// Returns the MQTT topic of the event.
    #[must_use]
    pub fn topic(self) -> &'static str {
        match self {
            SubscriptionChange::Subscribed => "$events/session_subscribed",
            SubscriptionChange::Unsubscribed => "$events/session_unsubscribed",
        }
    }
}

impl SessionEvent<'_> {
    #[must_use]
    pub fn to_json(&self) -> String {
        let subscribed = self.change == SubscriptionChange::Subscribed;
        let subscription_identifier = self.subscription_id.filter(|_| subscribed).map(NonZeroU32::get);
        let properties = || Properties { subscription_identifier, user_properties: self.user_properties };
        let fields = Fields {
            event: self.change.name(),
            clientid: self.client_id.as_str(),
            username: (!self.username.is_empty()).then_some(self.username),
            node: self.node,
            peerhost: self.peer_host,
            topic: self.filter,
            qos: match self.qos {
                QoS::AtMostOnce => 0,
                QoS::AtLeastOnce => 1,
                QoS::ExactlyOnce => 2,
            },
            sub_props: subscribed.then(properties),
            unsub_props: (!subscribed).then(properties),
            timestamp: self.at_ms,
            epoch: self.epoch.0,
            partition: self.claim.map(|claim| claim.partition.0),
            connected_at: self.claim.and_then(|claim| claim.connected_at).map(|at| at.0),
            // The client is online, because it sent the packet over a live connection and its own node publishes the
            // event.
            online: true,
            synthetic: false,
        };

        // Serializing plain values cannot fail.
        serde_json::to_string(&fields).unwrap_or_default()
    }
}

/// Extracts the client id from the JSON of any event, or the fleet's name from an alert about a whole fleet.
#[must_use]
pub fn subject_of_event(json: &[u8]) -> Option<String> {
    #[derive(Deserialize)]
    struct Subject {
        clientid: Option<String>,
        fleet: Option<String>,
    }
    let Subject { clientid, fleet } = serde_json::from_slice(json).ok()?;
    clientid.or(fleet).filter(|subject| !subject.is_empty())
}

#[derive(Serialize)]
struct Fields<'a> {
    event: &'static str,
    clientid: &'a str,
    /// The user name, or `null` for an anonymous client.
    username: Option<&'a str>,
    node: &'a str,
    peerhost: IpAddr,
    topic: &'a str,
    qos: u8,
    #[serde(skip_serializing_if = "Option::is_none")]
    sub_props: Option<Properties<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    unsub_props: Option<Properties<'a>>,
    timestamp: u64,
    epoch: u64,
    partition: Option<u16>,
    connected_at: Option<u64>,
    online: bool,
    synthetic: bool,
}

#[derive(Serialize)]
struct SessionEndedFields<'a> {
    event: &'static str,
    clientid: &'a str,
    /// The user name, or `null` for an anonymous client.
    username: Option<&'a str>,
    node: &'a str,
    subscriptions: usize,
    timestamp: u64,
    epoch: u64,
}

/// The packet's properties, serialized under their MQTT 5 names.
#[derive(Serialize)]
struct Properties<'a> {
    #[serde(rename = "Subscription-Identifier", skip_serializing_if = "Option::is_none")]
    subscription_identifier: Option<u32>,
    /// The user properties, as a list of pairs because a name may occur more than once.
    #[serde(rename = "User-Property", skip_serializing_if = "<[_]>::is_empty")]
    user_properties: &'a [(String, String)],
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use rollcall_types::{ClusterTime, PartitionId};

    fn json(change: SubscriptionChange, username: &str, id: Option<NonZeroU32>) -> String {
        SessionEvent {
            change,
            client_id: &ClientId::new("car").unwrap(),
            username,
            peer_host: "192.0.2.1".parse().unwrap(),
            node: "n1",
            filter: "a/\"ü\"/#",
            qos: QoS::AtLeastOnce,
            subscription_id: id,
            user_properties: &id.map(|_| ("site".to_owned(), "lab".to_owned())).into_iter().collect::<Vec<_>>(),
            epoch: Epoch(42),
            // Known where there is a replica.
            claim: Some(LocalClaimInfo {
                partition: PartitionId(3),
                connected_at: id.map(|_| ClusterTime(1_717_651_184_000)),
            }),
            at_ms: 1_717_651_184_811,
        }
        .to_json()
    }

    #[test]
    fn a_subscription_is_serialised_with_every_field() {
        let expected = concat!(
            r#"{"event":"session.subscribed","clientid":"car","username":"alice","node":"n1","peerhost":"192.0.2.1","#,
            r#""topic":"a/\"ü\"/#","qos":1,"sub_props":{"Subscription-Identifier":7,"User-Property":[["site","lab"]]},"timestamp":1717651184811,"#,
            r#""epoch":42,"partition":3,"connected_at":1717651184000,"online":true,"synthetic":false}"#,
        );
        assert_eq!(json(SubscriptionChange::Subscribed, "alice", NonZeroU32::new(7)), expected);
        assert_eq!(SubscriptionChange::Subscribed.topic(), "$events/session_subscribed");
    }

    #[test]
    fn the_end_of_a_subscription_is_serialised_with_every_field() {
        let expected = concat!(
            r#"{"event":"session.unsubscribed","clientid":"car","username":null,"node":"n1","peerhost":"192.0.2.1","#,
            r#""topic":"a/\"ü\"/#","qos":1,"unsub_props":{},"timestamp":1717651184811,"epoch":42,"#,
            r#""partition":3,"connected_at":null,"online":true,"synthetic":false}"#,
        );
        assert_eq!(json(SubscriptionChange::Unsubscribed, "", None), expected);
        assert_eq!(SubscriptionChange::Unsubscribed.topic(), "$events/session_unsubscribed");
    }

    #[test]
    fn the_client_id_is_extracted_from_event_json() {
        let text = json(SubscriptionChange::Subscribed, "alice", None);
        assert_eq!(subject_of_event(text.as_bytes()).unwrap().as_str(), "car");
        for other in [&b"{}"[..], b"", b"{\"clientid\":7}", b"{\"clientid\":\"\"}"] {
            assert_eq!(subject_of_event(other), None);
        }
    }

    #[test]
    fn the_end_of_a_session_is_serialised_with_every_field() {
        let ended = SessionEnded {
            client_id: &ClientId::new("car").unwrap(),
            username: "",
            node: "n1",
            subscriptions: 3,
            epoch: Epoch(42),
            at_ms: 1_717_651_184_811,
        };

        let expected = concat!(
            r#"{"event":"session.ended","clientid":"car","username":null,"node":"n1","subscriptions":3,"#,
            r#""timestamp":1717651184811,"epoch":42}"#,
        );
        assert_eq!(ended.to_json(), expected);
        assert_eq!(subject_of_event(expected.as_bytes()).as_deref(), Some("car"));
    }
}
