//! Once a change is acknowledged, it applies to the next message of a busy connection, whatever was cached for its topic.
//! The publisher and the management calls use the same node.

use crate::inboxes::devices::{WITHIN, arrive};
use crate::rules::{api, client::Client, put_rule};
use rollcall_test_cluster::config::ADMIN;
use rollcall_test_cluster::http::basic;
use rollcall_test_cluster::http_target::HttpTarget;
use rollcall_test_cluster::mqtt::{Connection, Publish, Refused, Version, properties, user_connect};
use rollcall_test_cluster::{Cluster, Options, deadline};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::sync::mpsc;
use std::time::Duration;

const PUBLISHER: &str = "busy";
const TOPIC: &str = "busy/state";
const WARM_UP: &str = "warm-up";
const BURST_INTERVAL: Duration = Duration::from_millis(20);
const NOT_AUTHORIZED: u8 = 0x87;
const BANNED: u8 = 0x8a;

struct Busy<'c> {
    cluster: &'c Cluster,
    connection: Connection,
}

impl Busy<'_> {
    /// Publishes at QoS 0 and at QoS 1, which are cached separately. Returns the code of the PUBACK.
    fn publish(&mut self, payload: &str) -> Result<u8, String> {
        self.connection.publish(TOPIC, payload.as_bytes())?;
        self.connection.publish_acknowledged(TOPIC, payload.as_bytes(), false)
    }

    /// Fills the caches, and keeps publishing on another topic until the change is acknowledged.
    fn during<T: Send>(&mut self, change: impl FnOnce(&Cluster) -> T + Send) -> T {
        self.publish(WARM_UP).unwrap();

        let cluster = self.cluster;
        let burst = Publish::new("noise", "").bytes(Version::V5).repeat(10);
        let (done, result) = mpsc::channel();
        std::thread::scope(|scope| {
            scope.spawn(move || done.send(change(cluster)).unwrap());
            loop {
                // A block rule closes the connection.
                drop(self.connection.send(&burst));
                match result.recv_timeout(BURST_INTERVAL) {
                    Err(mpsc::RecvTimeoutError::Timeout) => {}
                    result => return result.expect("the change succeeds"),
                }
            }
        })
    }

    fn put(&mut self, path: &str, body: &Value) {
        self.during(|cluster| put_rule(cluster, path, body));
    }

    fn delete(&mut self, path: &str) {
        self.during(|cluster| delete(cluster, path));
    }
}

fn delete(cluster: &Cluster, path: &str) {
    let response = api(cluster, 0, "DELETE", path, &Value::Null);
    // A retry after a 503 may find nothing.
    assert!(matches!(response.status, 204 | 404), "{path}: {}", response.text());
}

/// Asserts that exactly these payloads arrive, apart from the warm-up.
#[track_caller]
fn assert_receives(subscriber: &mut Client, expected: &[&str]) -> Vec<Publish> {
    let mut received = subscriber.take(expected.len());
    loop {
        received.retain(|message| message.payload != WARM_UP.as_bytes());
        if received.len() >= expected.len() {
            assert_eq!(Vec::from_iter(received.iter().map(|one| String::from_utf8_lossy(&one.payload))), expected);
            return received;
        }
        received.extend(subscriber.take(1));
    }
}

fn subscriptions(busy: &mut Busy<'_>) {
    let cluster = busy.cluster;
    for (mut subscriber, filter) in [
        (Client::clean(cluster, 0, "local"), TOPIC),
        (Client::clean(cluster, 1, "remote"), "busy/+"),
        (Client::clean(cluster, 0, "local-member"), "$share/local/busy/#"),
        (Client::clean(cluster, 2, "remote-member"), "$share/remote/busy/#"),
        (Client::persistent(cluster, 1, "persistent"), "+/state"),
        (Client::persistent(cluster, 2, "persistent-member"), "$share/persistent/busy/#"),
    ] {
        assert_eq!(busy.during(|_| subscriber.try_subscribe(filter, 1, &[]).0), 1, "{filter}");
        assert_eq!(busy.publish(filter), Ok(0), "{filter}");
        assert_receives(&mut subscriber, &[filter; 2]);
        busy.during(|_| subscriber.unsubscribe(filter));
        busy.publish("unsubscribed").unwrap();
        assert_receives(&mut subscriber, &[]);
    }
}

/// Adds, removes and adds a resource that records messages. `recorded` returns all records so far.
fn recording(busy: &mut Busy<'_>, path: &str, body: &Value, mut recorded: impl FnMut() -> String) {
    busy.put(path, body);
    busy.publish("after-adding").unwrap();

    let mut await_both = |payload| {
        deadline::until(&format!("{path} records {payload}"), WITHIN, || {
            let records = recorded();
            assert!(!records.contains("after-removing"), "{path}: {records}");
            if records.matches(payload).count() >= 2 { Ok(()) } else { Err(records) }
        });
    };

    await_both("after-adding");
    busy.delete(path);
    busy.publish("after-removing").unwrap();
    busy.put(path, body);
    busy.publish("after-restoring").unwrap();
    await_both("after-restoring");
    delete(busy.cluster, path);
}

fn rule(busy: &mut Busy<'_>) {
    let target = HttpTarget::start(Ipv4Addr::LOCALHOST.into());
    let mut bodies = String::new();
    put_rule(busy.cluster, "sinks/target", &json!({"type": "http", "url": target.url()}));

    let rule = json!({"sql": format!("SELECT payload FROM \"{TOPIC}\""), "sinks": ["target"]});
    recording(busy, "rules/export", &rule, || {
        bodies.extend(target.take_accepted().iter().map(|request| String::from_utf8_lossy(&request.body)));
        bodies.clone()
    });
}

fn message_trace(busy: &mut Busy<'_>) {
    let cluster = busy.cluster;
    let recorded = || api(cluster, 0, "GET", "messages", &Value::Null).text();
    recording(busy, "history/default", &json!({"filters": [TOPIC]}), recorded);
}

fn packet_trace(busy: &mut Busy<'_>) {
    let lines = busy.during(|cluster| {
        let mut stream = TcpStream::connect(cluster.nodes[0].addresses.admin).unwrap();
        let authorization = basic(ADMIN.0, ADMIN.1);
        write!(stream, "GET /api/v1/trace?topic={TOPIC} HTTP/1.0\r\nAuthorization: {authorization}\r\n\r\n").unwrap();
        let mut lines = BufReader::new(stream).lines().map(Result::unwrap);
        assert_eq!(lines.next().unwrap(), "HTTP/1.0 200 OK");
        lines
    });

    busy.publish("traced").unwrap();
    assert_eq!(lines.filter(|line| line.contains(r#""payload":"traced""#)).take(2).count(), 2);
}

fn enhancement_rule(busy: &mut Busy<'_>, subscriber: &mut Client) {
    let rule = json!({"condition": {"topic": TOPIC}, "actions": {"user_property": [{"key": "k", "value": "v"}]}});
    busy.put("enhancement-rules/mark", &rule);
    busy.publish("marked").unwrap();
    busy.delete("enhancement-rules/mark");
    busy.publish("plain").unwrap();
    let received = assert_receives(subscriber, &["marked", "marked", "plain", "plain"]);
    assert_eq!(Vec::from_iter(received.iter().map(|one| properties::user_pairs(&one.properties).len())), [1, 1, 0, 0]);
}

fn policies(busy: &mut Busy<'_>, subscriber: &mut Client) {
    for action in ["pub", "sub"] {
        let deny =
            json!({"set": [{"name": "deny", "effect": "deny", "actions": [action], "resources": [TOPIC]}], "place": 0});
        assert_eq!(busy.during(|cluster| api(cluster, 0, "POST", "policy-changes", &deny).status), 200);
        assert_eq!(busy.publish("denied").unwrap() == NOT_AUTHORIZED, action == "pub");

        busy.delete("policies/deny");
        if action == "sub" {
            // The suspension has closed the connection.
            *subscriber = Client::clean(busy.cluster, 0, "observer").subscribed(TOPIC, 1, &[]);
        }
        assert_eq!(busy.publish(action), Ok(0));
        assert_receives(subscriber, &[action; 2]);
    }
}

fn block_rule(busy: &mut Busy<'_>, subscriber: &mut Client) {
    busy.put("block-rules/busy", &json!({"kind": "client_id", "include": PUBLISHER}));
    busy.publish("blocked").unwrap_err();

    let address = busy.cluster.nodes[0].addresses.mqtt;
    let connect = user_connect(Version::V5, PUBLISHER);
    assert_eq!(Connection::connect(address, &connect).err(), Some(Refused::Code(BANNED)));

    delete(busy.cluster, "block-rules/busy");
    assert_ne!(Connection::connect(address, &connect).err(), Some(Refused::Code(BANNED)));

    busy.connection = arrive(busy.cluster, 0, &connect).0;
    assert_eq!(busy.publish("unblocked"), Ok(0));
    assert_receives(subscriber, &["unblocked"; 2]);
}

#[test]
fn every_change_applies_to_the_next_message_of_a_busy_connection() {
    // Neither the quota nor a stall of the machine may cost a message.
    let cluster = Cluster::start(Options { messages_per_second: 0, lease_ms: 10_000, ..Options::beside_others() });
    let busy =
        &mut Busy { cluster: &cluster, connection: arrive(&cluster, 0, &user_connect(Version::V5, PUBLISHER)).0 };
    subscriptions(busy);
    rule(busy);
    message_trace(busy);
    packet_trace(busy);

    let subscriber = &mut Client::clean(&cluster, 0, "observer").subscribed(TOPIC, 1, &[]);
    enhancement_rule(busy, subscriber);
    policies(busy, subscriber);
    block_rule(busy, subscriber);
}
