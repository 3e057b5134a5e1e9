//! The public JSON format of client events. Each event is built from one entry of a partition's feed, and has the same
//! format in every protocol.

use crate::EventKind;
use rollcall_presence::{ConnectionDetails, FeedEntry, Transition};
use rollcall_types::{DisconnectReason, NodeName, PartitionId};
use serde::Serialize;

/// A connect or disconnect event. Its JSON fields have a fixed order, and unknown values are `null`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ClientEvent<'a> {
    partition: PartitionId,
    entry: &'a FeedEntry,
    /// Why the client disconnected; `None` for a connect event.
    disconnect_reason: Option<DisconnectReason>,
    node: Option<&'a str>,
}

impl<'a> ClientEvent<'a> {
    /// Builds the event for a feed entry; returns `None` for a will or an alert. The caller supplies the name of the
    /// owner's node, or `None` if that node has left the cluster.
    #[must_use]
    pub fn from_entry(
        partition: PartitionId,
        entry: &'a FeedEntry,
        node: Option<&'a NodeName>,
    ) -> Option<ClientEvent<'a>> {
        let disconnect_reason = match entry.transition {
            Transition::Connected => None,
            Transition::Disconnected(reason) => Some(reason),
            Transition::WillDue(_) | Transition::WillReissued(_) | Transition::Alert(_) => return None,
        };
        Some(ClientEvent { partition, entry, disconnect_reason, node: node.map(|name| name.0.as_str()) })
    }

    #[must_use]
    pub fn kind(&self) -> EventKind {
        if self.disconnect_reason.is_none() { EventKind::Connected } else { EventKind::Disconnected }
    }

    /// Returns true if the client is online after the event's log entry is applied. This includes a disconnect by
    /// takeover, because the same log entry also starts the new connection.
    fn is_online_after(&self) -> bool {
        matches!(self.disconnect_reason, None | Some(DisconnectReason::Takeovered | DisconnectReason::Discarded))
    }

    #[must_use]
    pub fn to_json(&self) -> String {
        let entry = self.entry;
        let facts = self.entry.facts.as_ref();
        let fields = Fields {
            event: self.kind().name(),
            clientid: entry.client_id.as_str(),
            username: facts.map(ConnectionDetails::username).filter(|username| !username.is_empty()),
            reason: self.disconnect_reason.map(DisconnectReason::name),
            node: self.node,
            peername: facts.map(ConnectionDetails::peer),
            proto_ver: facts.map(|facts| facts.protocol().level()),
            clean_start: facts.map(ConnectionDetails::clean_start),
            keepalive: facts.map(ConnectionDetails::keep_alive_s),
            expiry_interval: facts.map(ConnectionDetails::session_expiry_s),
            connected_at: connected_at(entry, facts),
            disconnected_at: self.disconnect_reason.map(|_| entry.at.0),
            timestamp: entry.at.0,
            epoch: entry.epoch.0,
            prev_epoch: facts.and_then(ConnectionDetails::prev_epoch).map(|epoch| epoch.0),
            partition: self.partition.0,
            index: entry.position.index.0,
            ordinal: entry.position.ordinal,
            online: self.is_online_after(),
            synthetic: self.disconnect_reason == Some(DisconnectReason::NodeLost),
        };

        // Serializing plain values cannot fail.
        serde_json::to_string(&fields).unwrap_or_default()
    }
}

/// Returns the connect time from the claim. For a connect event, falls back to the time of the feed entry.
fn connected_at(entry: &FeedEntry, facts: Option<&ConnectionDetails>) -> Option<u64> {
    let own = (entry.transition == Transition::Connected).then_some(entry.at.0);
    facts.map(|facts| facts.connected_at().0).or(own)
}

/// The JSON fields in output order: the compatibility fields first, then those specific to Rollcall.
#[derive(Serialize)]
struct Fields<'a> {
    event: &'static str,
    clientid: &'a str,
    /// The user name, or `null` for an anonymous client.
    username: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<&'static str>,
    node: Option<&'a str>,
    peername: Option<&'a str>,
    proto_ver: Option<u8>,
    clean_start: Option<bool>,
    keepalive: Option<u16>,
    expiry_interval: Option<u32>,
    connected_at: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    disconnected_at: Option<u64>,
    timestamp: u64,
    epoch: u64,
    /// The epoch of the client's previous connection, or `null` if none is recorded.
    prev_epoch: Option<u64>,
    partition: u16,
    index: u64,
    ordinal: u32,
    /// Whether the client is online after the log entry that the event belongs to.
    online: bool,
    /// True if the cluster generated the event because the client's node was lost.
    synthetic: bool,
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use rollcall_presence::UnpackedConnectionDetails;
    use rollcall_types::{
        ClientId, ClusterTime, Epoch, FeedPosition, Incarnation, LogIndex, Message, MessageProperties, NodeId, Owner,
        Protocol, QoS, Will,
    };

    fn entry(transition: Transition) -> FeedEntry {
        let facts = UnpackedConnectionDetails {
            connected_at: ClusterTime(1_717_651_184_811),
            prev_epoch: Some(Epoch(41)),
            username: "sample_user".into(),
            peer: "10.0.0.1:5768".into(),
            session_expiry_s: 300,
            keep_alive_s: 60,
            protocol: Protocol::V311,
            clean_start: true,
        };

        let ended = matches!(transition, Transition::Disconnected(_));
        FeedEntry {
            position: FeedPosition { index: LogIndex(70_000), ordinal: 2 },
            at: ClusterTime(1_717_651_184_811 + if ended { 9000 } else { 0 }),
            client_id: ClientId::new("car/\"ü\" #1").unwrap(),
            epoch: Epoch(42),
            owner: Owner { node: NodeId(1), incarnation: Incarnation(2) },
            transition,
            facts: Some(facts.into()),
        }
    }

    fn json(entry: &FeedEntry, node: Option<&str>) -> String {
        let node = node.map(|name| NodeName(name.to_owned()));
        ClientEvent::from_entry(PartitionId(3), entry, node.as_ref()).unwrap().to_json()
    }

    #[test]
    fn a_connect_is_serialised_with_every_field() {
        let entry = entry(Transition::Connected);
        let expected = concat!(
            r#"{"event":"client.connected","clientid":"car/\"ü\" #1","username":"sample_user","node":"n1","#,
            r#""peername":"10.0.0.1:5768","proto_ver":4,"clean_start":true,"keepalive":60,"expiry_interval":300,"#,
            r#""connected_at":1717651184811,"timestamp":1717651184811,"epoch":42,"prev_epoch":41,"partition":3,"#,
            r#""index":70000,"ordinal":2,"online":true,"synthetic":false}"#,
        );
        assert_eq!(json(&entry, Some("n1")), expected);

        let event = ClientEvent::from_entry(PartitionId(3), &entry, None).unwrap();
        assert_eq!(event.kind().topic(), "$events/client_connected");
    }

    #[test]
    fn a_disconnect_is_serialised_with_every_field() {
        let entry = entry(Transition::Disconnected(DisconnectReason::KeepaliveTimeout));
        let expected = concat!(
            r#"{"event":"client.disconnected","clientid":"car/\"ü\" #1","username":"sample_user","#,
            r#""reason":"keepalive_timeout","node":"n1","peername":"10.0.0.1:5768","proto_ver":4,"clean_start":true,"#,
            r#""keepalive":60,"expiry_interval":300,"connected_at":1717651184811,"disconnected_at":1717651193811,"#,
            r#""timestamp":1717651193811,"epoch":42,"prev_epoch":41,"partition":3,"index":70000,"ordinal":2,"#,
            r#""online":false,"synthetic":false}"#,
        );
        assert_eq!(json(&entry, Some("n1")), expected);

        let event = ClientEvent::from_entry(PartitionId(3), &entry, None).unwrap();
        assert_eq!(event.kind().topic(), "$events/client_disconnected");
    }

    #[test]
    fn unknown_fields_are_null_and_a_surviving_node_reports_for_a_dead_one() {
        let mut lost = entry(Transition::Disconnected(DisconnectReason::NodeLost));
        lost.facts = None;

        let expected = concat!(
            r#"{"event":"client.disconnected","clientid":"car/\"ü\" #1","username":null,"reason":"node_lost","#,
            r#""node":null,"peername":null,"proto_ver":null,"clean_start":null,"keepalive":null,"#,
            r#""expiry_interval":null,"connected_at":null,"disconnected_at":1717651193811,"#,
            r#""timestamp":1717651193811,"epoch":42,"prev_epoch":null,"partition":3,"index":70000,"ordinal":2,"#,
            r#""online":false,"synthetic":true}"#,
        );
        assert_eq!(json(&lost, None), expected);

        let mut first = entry(Transition::Connected);
        first.facts = None;
        assert!(json(&first, None).contains(r#""connected_at":1717651184811"#));

        let named = UnpackedConnectionDetails::from(entry(Transition::Connected).facts.unwrap());
        first.facts = Some(UnpackedConnectionDetails { username: "".into(), ..named }.into());
        assert!(json(&first, None).contains(r#""username":null"#));
    }

    #[test]
    fn every_reason_is_serialised_by_its_name() {
        use DisconnectReason as R;

        let named = [
            (R::Normal, "normal"),
            (R::NormalWithWill, "normal"),
            (R::Takeovered, "takeovered"),
            (R::Kicked, "kicked"),
            (R::Discarded, "discarded"),
            (R::KeepaliveTimeout, "keepalive_timeout"),
            (R::ConnectionLost, "connection_lost"),
            (R::ProtocolError, "protocol_error"),
            (R::NotAuthorized, "not_authorized"),
            (R::AuthenticationExpired, "authentication_expired"),
            (R::QuotaExceeded, "quota_exceeded"),
            (R::ServerShutdown, "server_shutdown"),
            (R::NodeLost, "node_lost"),
        ];

        for (reason, name) in named {
            let text = json(&entry(Transition::Disconnected(reason)), Some("n1"));
            assert!(text.contains(&format!(r#""reason":"{name}""#)), "{text}");
            assert_eq!(text.contains(r#""synthetic":true"#), reason == R::NodeLost, "{text}");
            let displaced = [R::Takeovered, R::Discarded].contains(&reason);
            assert_eq!(text.contains(r#""online":true"#), displaced, "{text}");
        }
    }

    #[test]
    fn a_will_entry_produces_no_event() {
        let message = Message {
            topic: "gone".to_owned(),
            payload: Vec::new(),
            qos: QoS::AtMostOnce,
            retain: false,
            properties: MessageProperties::default(),
        };

        let entry = entry(Transition::WillDue(Box::new(Will { message, delay_s: 0 })));
        assert!(ClientEvent::from_entry(PartitionId(3), &entry, None).is_none());
    }
}
