//! Crosses every way to send a message with every source of permissions, and compares each decision and delivery with
//! one model. `ROLLCALL_ACCESS_SEED` selects other generated rules.

mod sources;

use super::authenticators::{
    backends::tls_keys,
    world::{authority, identity},
};
use super::{
    client_ids::{CLIENT_IDS, occupy_client_ids},
    postgres_logins::one_node,
};
use crate::common::{next_message, size};
use crate::inboxes::devices::{WITHIN, subscribed};
use crate::random::Random;
use crate::rules::{api, put_rule};
use rollcall_client::http::encode_segment;
use rollcall_test_cluster::mqtt::{Connect, Connection, Identity, Refused, Version, user_connect};
use rollcall_test_cluster::{
    Cluster, Options,
    config::{Addresses, USER},
    http,
    http_target::HttpTarget,
    ports,
};
use rollcall_test_servers::{Postgres, PostgresOptions};
use serde_json::{Value, json};
use sources::{Source, names_p2p};
use std::net::SocketAddr;

#[derive(Clone, Copy, PartialEq, Debug)]
enum Way {
    Tcp,
    Tls,
    WebSocket,
    Quic,
    Will,
    Mqtt3Will,
    HttpPublish,
    Call,
}

const WAYS: [Way; 8] =
    [Way::Tcp, Way::Tls, Way::WebSocket, Way::Quic, Way::Will, Way::Mqtt3Will, Way::HttpPublish, Way::Call];

#[derive(Clone, Copy, PartialEq, Debug)]
enum Decision {
    Allowed,
    Denied,
    Unauthenticated,
}

struct Sender {
    addresses: Addresses,
    mqtts: SocketAddr,
    https: SocketAddr,
    authority: String,
    certificate: Identity,
    login: Option<(&'static str, String)>,
}

impl Sender {
    fn send(&self, way: Way, id: &str, topic: &str) -> Decision {
        let version = if way == Way::Mqtt3Will { Version::V311 } else { Version::V5 };
        let encoded = encode_segment(topic);
        let opened = match way {
            Way::HttpPublish => return self.post(&format!("/topics/{encoded}?client_id={id}")),
            Way::Call => return self.post(&format!("/clients/lock/call?until=ack&topic={encoded}&client_id={id}")),
            Way::Tcp | Way::Will | Way::Mqtt3Will => Connection::open(self.addresses.mqtt, version),
            Way::WebSocket => Connection::open_websocket(self.addresses.ws, version),
            Way::Tls => Connection::open_tls(self.mqtts, version, &self.authority, Some(&self.certificate)),
            Way::Quic => Connection::open_quic(self.mqtts, version, &self.authority, Some(&self.certificate)),
        };

        let (username, password) = self.login.as_ref().map(|(name, password)| (*name, password.as_str())).unzip();
        let mut connection = opened.unwrap();
        let connect = Connect::new(version, id).account(username, password);
        let is_will = matches!(way, Way::Will | Way::Mqtt3Will);
        let code = match connection.introduce(&if is_will { connect.will(topic, "", 1, false) } else { connect }) {
            Ok(_) if is_will => 0,
            Ok(_) => connection.publish_acknowledged(topic, b"", false).unwrap(),
            Err(Refused::Code(code)) => code,
            Err(other) => panic!("{other:?}"),
        };

        match code {
            0 => Decision::Allowed,
            5 | 0x87 => Decision::Denied,
            other => panic!("code {other:#x}"),
        }
    }

    fn post(&self, target: &str) -> Decision {
        let response = match &self.login {
            Some((name, password)) => {
                http::post(self.addresses.http, target, &[("Authorization", &http::basic(name, password))], b"")
            }
            None => http::request_tls(self.https, (&self.authority, Some(&self.certificate)), "POST", target, &[]),
        }
        .unwrap();

        match response.status {
            200 => Decision::Allowed,
            401 => Decision::Unauthenticated,
            403 => Decision::Denied,
            _ => panic!("{}", response.text()),
        }
    }
}

fn generate_patterns() -> Vec<String> {
    let mut random = Random(size("ROLLCALL_ACCESS_SEED").unwrap_or(1) as u64);
    let endings = ["#", "+/#", "+/lock", "+/+", "x/#", "p2p/#", "p2p/+", "p2p/other"];
    let generated = ["a", "b", "c"].map(|first| format!("{first}/{}", random.pick(&endings)));
    ["own/${clientid}/#", "meter/#", "door/p2p/lock"].map(String::from).into_iter().chain(generated).collect()
}

/// Returns client ids and topics of three levels, and whether the model allows each pair.
fn cases(patterns: &[String]) -> Vec<(&'static str, String, bool)> {
    let topics = ["own", "meter", "door", "a", "b", "c"]
        .map(|first| ["x", "p2p"].map(|second| format!("{first}/{second}/lock")));
    let by_topic = topics.into_iter().flatten().map(|topic| ("free", topic, true));
    let by_id = CLIENT_IDS
        .into_iter()
        .chain([("p2p", true), ("reserved", false)])
        .map(|(id, usable)| (id, format!("own/{id}/lock"), usable));

    let decide = |(id, topic, is_usable): (&'static str, String, bool)| {
        let covers = |pattern: &String| {
            let filter = pattern.replace("${clientid}", id);
            filter.split('/').zip(topic.split('/')).all(|(wanted, level)| ["+", "#", level].contains(&wanted))
                && (names_p2p(pattern) || !names_p2p(&topic))
        };
        let is_allowed = is_usable && patterns.iter().any(covers);
        (id, topic, is_allowed)
    };

    by_topic.chain(by_id).map(decide).collect()
}

fn start(source: Source<'_>, patterns: &[String], folder: &std::path::Path) -> (Cluster, Sender) {
    let ca = authority("works");
    let [mqtts, https] = [(); 2].map(|()| SocketAddr::from(([127, 0, 0, 1], ports::free())));
    let tls = tls_keys(folder, &identity(&ca, "localhost"), ("client_ca_file", &ca.pem()));
    let cluster = Cluster::start(Options {
        listeners: format!("mqtts = '{mqtts}'\nquic = '{mqtts}'\nhttps = '{https}'\n"),
        limits: &[("client_connects_per_minute", 0), ("client_takeovers_per_minute", 0)],
        ..one_node(format!("{}[[listeners.tls]]\n{tls}", source.configuration()))
    });

    put_rule(
        &cluster,
        "policies/owner",
        &json!({"effect": "allow", "actions": ["pub", "sub"], "resources": ["#"], "username": USER.0}),
    );

    put_rule(&cluster, "policies/connect", &json!({"effect": "allow", "actions": ["connect"]}));
    assert!(api(&cluster, 0, "DELETE", "policies/all-others-may", &Value::Null).status < 300);

    put_rule(&cluster, "device-identities/reserved", &json!({}));
    let addresses = cluster.nodes[0].addresses;
    let login = source.grant(&cluster, patterns);

    // The sender has topics of its own, so it could otherwise call no other client.
    let events = json!({"name": "events", "effect": "allow", "actions": ["sub"], "resources": ["$events/#"]});
    assert!(api(&cluster, 0, "POST", "policy-changes", &json!({"set": [events], "place": 0})).status < 300);

    (cluster, Sender { addresses, mqtts, https, authority: ca.pem(), certificate: identity(&ca, "meter"), login })
}

fn check(source: Source<'_>) {
    let patterns = generate_patterns();
    let folder = tempfile::tempdir().unwrap();
    println!("{patterns:?} with\n{}", source.configuration());

    let (cluster, sender) = start(source, &patterns, folder.path());
    let mut owner = occupy_client_ids(&cluster);
    let mut lock = subscribed(&cluster, 0, &user_connect(Version::V5, "lock"), "#", 1);
    for way in WAYS {
        if matches!(way, Way::HttpPublish | Way::Call) && !source.works_over_http() {
            assert_eq!(sender.send(way, "free", "meter/x/lock"), Decision::Unauthenticated);
            continue;
        }

        for (id, topic, is_allowed) in cases(&patterns) {
            // The client that a point-to-point message names also gets it as a subscriber.
            let copies = if names_p2p(&topic) && !matches!(way, Way::Call) { 2 } else { 1 };
            let (expected, copies) = if is_allowed { (Decision::Allowed, copies) } else { (Decision::Denied, 0) };
            std::thread::scope(|scope| {
                scope.spawn(|| assert_eq!(sender.send(way, id, &topic), expected, "{way:?} as {id} to {topic}"));
                for _ in 0..copies {
                    assert_eq!(next_message(&mut lock, WITHIN).topic, topic, "{way:?} as {id}");
                }
            });
        }

        owner.publish_acknowledged("end", b"", false).unwrap();
        assert_eq!(next_message(&mut lock, WITHIN).topic, "end", "{way:?} has delivered a denied message");
    }
}

#[test]
fn policies_and_imports_decide_alike_on_every_way_in() {
    [Source::Policies, Source::MosquittoImport, Source::EmqxImport].into_iter().for_each(check);
}

#[test]
fn tokens_and_services_decide_alike_on_every_way_in() {
    let service = HttpTarget::start([127, 0, 0, 1].into());
    [Source::TokenRules, Source::TokenTopics, Source::Service(&service)].into_iter().for_each(check);
}

#[test]
fn database_layouts_decide_alike_on_every_way_in() {
    let Some(postgres) = Postgres::start("one access decision", &PostgresOptions::default()) else { return };
    for layout in ["emqx5", "emqx4", "vernemq", "go_auth"] {
        check(Source::Database(&postgres, layout));
    }
}
