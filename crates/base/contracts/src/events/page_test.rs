//! The table of fields in `docs/reference/events.md` against the events as they are written.

use crate::{CertificateEvent, CertificateOutcome, ClientEvent, SessionEnded, SessionEvent, SubscriptionChange};
use rollcall_cluster::{CertificateState, DeviceCertificate};
use rollcall_presence::{FeedEntry, Transition};
use rollcall_types::{
    ClientId, ClusterTime, DisconnectReason, Epoch, FeedPosition, Incarnation, LogIndex, NodeId, Owner, PartitionId,
    QoS, WallTime,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    net::Ipv4Addr,
};

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../docs/reference/events.md");

/// The fields of each kind of event, as they are written.
fn written() -> BTreeMap<String, BTreeSet<String>> {
    let client_id = ClientId::new("c").unwrap();
    let client = |transition| {
        let entry = FeedEntry {
            position: FeedPosition { index: LogIndex(1), ordinal: 0 },
            at: ClusterTime(1),
            client_id: client_id.clone(),
            epoch: Epoch(1),
            owner: Owner { node: NodeId(1), incarnation: Incarnation(1) },
            transition,
            facts: None,
        };

        ClientEvent::from_entry(PartitionId(0), &entry, None).unwrap().to_json()
    };

    let session = |change| {
        let event = SessionEvent {
            change,
            client_id: &client_id,
            username: "u",
            peer_host: Ipv4Addr::LOCALHOST.into(),
            node: "n1",
            filter: "f",
            qos: QoS::AtMostOnce,
            subscription_id: None,
            user_properties: &[],
            epoch: Epoch(1),
            claim: None,
            at_ms: 1,
        };

        event.to_json()
    };

    let ended =
        SessionEnded { client_id: &client_id, username: "u", node: "n1", subscriptions: 1, epoch: Epoch(1), at_ms: 1 };
    let device = DeviceCertificate {
        serial: "01".to_owned(),
        common_name: "c".to_owned(),
        authority: "a".to_owned(),
        client_id: None,
        state: CertificateState::Active,
        just_in_time: false,
        not_before_s: 1,
        not_after_s: 2,
        registered_at: WallTime::from_unix_ms(1),
        changed_at: WallTime::from_unix_ms(1),
    };

    let certificate =
        CertificateEvent { outcome: CertificateOutcome::Registered, client_id: "c", id: "i", device: &device };
    let mut written: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for event in [
        client(Transition::Connected),
        client(Transition::Disconnected(DisconnectReason::Normal)),
        session(SubscriptionChange::Subscribed),
        session(SubscriptionChange::Unsubscribed),
        ended.to_json(),
        certificate.to_json("n1", 1),
    ] {
        let event: serde_json::Map<String, serde_json::Value> = serde_json::from_str(&event).unwrap();
        // The two of subscriptions differ in the name of one field.
        let kind = event["event"].as_str().unwrap().replace("unsubscribed", "subscribed");
        written.entry(kind).or_default().extend(event.into_iter().map(|(field, _)| field));
    }

    written
}

/// Whether the table's second column speaks of this kind.
fn is_in(column: &str, kind: &str) -> bool {
    match column {
        "all" => true,
        "session, but `session.ended`" => kind.starts_with("session.") && kind != "session.ended",
        both if both.contains(", ") => both.split(", ").any(|one| is_in(one, kind)),
        whole if whole.starts_with('`') => whole.trim_matches('`') == kind,
        family => kind.starts_with(&format!("{family}.")),
    }
}

#[test]
fn the_page_has_every_field_of_every_event() {
    let page = fs::read_to_string(PAGE).unwrap();
    let (_, table) = page.split_once("| field | in | meaning |").unwrap();
    let rows: Vec<(&str, &str)> = table
        .lines()
        .skip(2)
        .take_while(|line| line.starts_with('|'))
        .filter_map(|line| line.trim_matches('|').split_once('|'))
        .map(|(fields, rest)| (fields, rest.split('|').next().unwrap_or_default().trim()))
        .collect();

    for (kind, fields) in written() {
        let documented =
            rows.iter().filter(|(_, column)| is_in(column, &kind)).flat_map(|(fields, _)| fields.split('`'));
        let documented: BTreeSet<&str> =
            documented.map(str::trim).filter(|name| !name.is_empty() && *name != ",").collect();

        // Said in the row of the certificates' own fields.
        let documented = documented
            .into_iter()
            .filter(|name| !kind.starts_with("certificate.") || !["username", "epoch"].contains(name));
        let fields: BTreeSet<&str> = fields.iter().map(String::as_str).collect();
        assert_eq!(documented.collect::<BTreeSet<_>>(), fields, "{kind}");
    }
}

#[test]
fn rules_know_every_field_of_every_event() {
    for (kind, fields) in written() {
        let events = super::schema::EVENTS.iter().filter(|one| one.name.replace("unsubscribed", "subscribed") == kind);
        let known: BTreeSet<&str> = events.flat_map(super::schema::EventSchema::fields).collect();
        assert!(fields.iter().all(|field| known.contains(field.as_str())), "{kind}: {fields:?}");
    }
}
