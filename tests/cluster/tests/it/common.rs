//! What scenarios of several subjects do alike. What does not belong here: what other suites use too, which is in the harness.

use rollcall_test_cluster::config::OPERATOR;
use rollcall_test_cluster::http::{self, Response, basic};
use rollcall_test_cluster::mqtt::{Arrival, Connect, Connection, Delivered, Packet, Version, kind, user_connect};
use rollcall_test_cluster::{Cluster, binary, deadline, metrics, tools};
use serde_json::Value;
use std::process::{Child, Command, ExitStatus, Output};
use std::time::Duration;

/// The places of three nodes.
pub(crate) const ALL: [usize; 3] = [0, 1, 2];

/// A user name and its password.
pub(crate) type Account<'a> = (&'a str, &'a str);

/// Returns the number in an environment variable that scales a scenario.
pub(crate) fn size(variable: &str) -> Option<usize> {
    std::env::var(variable).ok().map(|text| text.parse().unwrap_or_else(|_| panic!("{variable} must be a number")))
}

/// Whether networks can be cut here; if not, the scenario is named as left out.
pub(crate) fn has_namespaces(scenario: &str) -> bool {
    tools::available(scenario, "root and `ip netns`", tools::namespaces())
}

/// The same of disks that lose their power.
pub(crate) fn has_disks(scenario: &str) -> bool {
    tools::available(scenario, "root, loop devices, mkfs.ext4 and python3", tools::loop_disks())
}

/// A call of the management API by an account. `Value::Null` is no body.
pub(crate) fn call(
    cluster: &Cluster,
    (place, account): (usize, Account<'_>),
    method: &str,
    path: &str,
    body: &Value,
) -> Response {
    call_as(cluster, (place, &basic(account.0, account.1)), method, path, &[], body)
}

/// The same with any authorization, and more headers.
pub(crate) fn call_as(
    cluster: &Cluster,
    (place, authorization): (usize, &str),
    method: &str,
    path: &str,
    headers: &[(&str, &str)],
    body: &Value,
) -> Response {
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let headers = [&[("Authorization", authorization)], headers].concat();
    let target = format!("/api/v1/{path}");
    http::send_json(cluster.nodes[place].addresses.admin, method, &target, &headers, &body).unwrap()
}

/// The JSON of an answer, whatever its status.
pub(crate) fn json_of(response: &Response) -> Value {
    serde_json::from_slice(&response.body).unwrap_or_else(|error| panic!("{error}: {}", response.text()))
}

/// The JSON of an answer that must be a 200.
#[track_caller]
pub(crate) fn parsed(response: &Response) -> Value {
    assert_eq!(response.status, 200, "{}", response.text());
    json_of(response)
}

/// What the data plane of a node tells an operator.
pub(crate) fn looked_up(cluster: &Cluster, place: usize, target: &str) -> Value {
    let authorization = basic(OPERATOR.0, OPERATOR.1);
    parsed(&cluster.request(place, "GET", target, &[("Authorization", &authorization)]).unwrap())
}

/// A node's samples of a name whose labels contain this, added up.
pub(crate) fn total(cluster: &Cluster, place: usize, name: &str, labels: &str) -> f64 {
    let samples = metrics::samples(cluster.nodes[place].addresses.admin, name).expect("/metrics answers");
    samples.iter().filter(|sample| sample.labels.contains(labels)).map(|sample| sample.value).sum()
}

/// A clean CONNECT of this account.
pub(crate) fn account_connect(account: Account<'_>, version: Version, client_id: &str) -> Connect {
    user_connect(version, client_id).account(Some(account.0), Some(account.1))
}

/// The next PUBLISH. It is answered, as are the handshakes of earlier ones.
#[track_caller]
pub(crate) fn next_publish(connection: &mut Connection, within: Duration) -> Packet {
    loop {
        match connection.next(within) {
            Arrival::Packet(packet) if matches!(packet.kind(), kind::PUBLISH | kind::PUBREL) => {
                connection.answer(&packet).unwrap();
                if packet.kind() == kind::PUBLISH {
                    return packet;
                }
            }
            other => panic!("no message but {other:?}"),
        }
    }
}

/// The same, read.
#[track_caller]
pub(crate) fn next_message(connection: &mut Connection, within: Duration) -> Delivered {
    next_publish(connection, within).delivered(connection.version()).unwrap()
}

/// Its payload alone.
#[track_caller]
pub(crate) fn next_text(connection: &mut Connection, within: Duration) -> String {
    String::from_utf8(next_message(connection, within).payload).unwrap()
}

/// The next message is this one.
#[track_caller]
pub(crate) fn assert_hears(connection: &mut Connection, topic: &str, payload: &[u8], within: Duration) {
    let message = next_message(connection, within);
    assert_eq!((message.topic.as_str(), message.payload.as_slice()), (topic, payload));
}

/// The connection ends: in MQTT 5 after one DISCONNECT with this code, in MQTT 3 without a word.
#[track_caller]
pub(crate) fn assert_closed(connection: &mut Connection, code: u8, within: Duration) {
    let packets = connection.to_the_end(within).unwrap();
    let said: Vec<_> = packets.iter().map(|packet| (packet.kind(), packet.body.first().copied())).collect();
    match connection.version() {
        Version::V5 => assert_eq!(said, [(kind::DISCONNECT, Some(code))]),
        _ => assert!(said.is_empty(), "{packets:?}"),
    }
}

/// A verb of the program, aimed at a node by an account.
pub(crate) fn cli(cluster: &Cluster, (place, account): (usize, Account<'_>), arguments: &[&str]) -> Command {
    let addresses = &cluster.nodes[place].addresses;
    let mut command = Command::new(binary::rollcall());
    command
        .args(arguments)
        .env("ROLLCALL_ADMIN_URL", format!("http://{}", addresses.admin))
        .env("ROLLCALL_URL", format!("http://{}", addresses.http))
        .env("ROLLCALL_USER", account.0)
        .env("ROLLCALL_PASSWORD", account.1);

    command
}

/// The exit code of a program, and all that it said.
pub(crate) fn outcome(output: std::io::Result<Output>) -> (Option<i32>, String) {
    let output = output.unwrap();
    (output.status.code(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

/// A process that ends with the test, however that ends.
pub(crate) struct Process(pub(crate) Child);

impl Process {
    /// Waits until it has ended by itself.
    pub(crate) fn ended(&mut self, limit: Duration) -> ExitStatus {
        deadline::until("the program ends", limit, || match self.0.try_wait() {
            Ok(Some(status)) => Ok(status),
            other => Err(format!("{other:?}")),
        })
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}
