//! Nodes authenticate and encrypt each other on default settings, and a single node has a secret of its own.

use crate::common::{ALL, account_connect, assert_hears, call, cli, outcome, total};
use crate::meter::{MARK, Meter};
use rollcall_test_cluster::config::ADMIN;
use rollcall_test_cluster::mqtt::Version;
use rollcall_test_cluster::{Cluster, Options, binary, deadline, node::Node, tools};
use serde_json::{Value, json};
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(30);
const PASSWORD: &str = "the password of the marked user";
const PAYLOAD_MARKS: usize = 2_000;

/// Returns true if the node responds to the opening of HTTP/2 without TLS.
pub(crate) fn accepts_clear_text(node: &Node) -> bool {
    let mut socket = TcpStream::connect(node.addresses.mesh).unwrap();
    socket.set_read_timeout(Some(TIMEOUT)).unwrap();
    socket.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").unwrap();

    socket.read_exact(&mut [0]).is_ok()
}

pub(crate) fn wait_until_clear_text_is_rejected(cluster: &Cluster) {
    deadline::until("no node accepts clear text", TIMEOUT, || {
        cluster.nodes.iter().find(|node| accepts_clear_text(node)).map_or(Ok(()), |node| Err(node.name.clone()))
    });
}

pub(crate) fn single_node_without_a_secret() -> Options {
    Options { nodes: 1, has_secret: false, ..Options::beside_others() }
}

#[test]
fn a_capture_between_three_nodes_has_no_payload_client_id_or_user_name() {
    let has_tools = tools::namespaces() && tools::program("python3");
    if !tools::available("the capture between nodes", "root, `ip netns` and python3", has_tools) {
        return;
    }

    let cluster = Cluster::in_namespaces(Options::server_defaults());
    let mut meter = Meter::start(&cluster, 0);
    meter.total();

    let user = format!("{MARK}-user");
    let created = call(&cluster, (0, ADMIN), "PUT", &format!("users/{user}"), &json!({"password": PASSWORD}));
    assert_eq!(created.status, 201, "{}", created.text());

    let topic = format!("{MARK}/topic");
    let mut devices = ALL.map(|place| {
        let connect = account_connect((&user, PASSWORD), Version::V5, &format!("{MARK}-device-{place}"));
        let mut device = cluster.connect_as(place, &connect.persistent(false));
        device.subscribe_at(&topic, 1).unwrap();
        device
    });

    let payload = MARK.repeat(PAYLOAD_MARKS);
    cluster.connect(0, "publisher").publish_acknowledged(&topic, payload.as_bytes(), true).unwrap();
    for device in &mut devices {
        assert_hears(device, &topic, payload.as_bytes(), TIMEOUT);
    }
    cluster.assert_online(&ALL, &format!("{MARK}-device-1"), true);

    let traffic = meter.total();
    assert!(traffic.mesh_bytes > 2.0 * payload.len() as f64, "the capture missed the message: {traffic:?}");
    assert_eq!(traffic.marks, 0.0, "{traffic:?}");

    // The capture does find the mark in clear text.
    let to = cluster.nodes[1].addresses.mesh;
    let script = format!("import socket; socket.create_connection(('{}', {})).sendall(b'{MARK}')", to.ip(), to.port());
    let namespace = cluster.network.as_ref().unwrap().namespace(0);
    tools::run("ip", &["netns", "exec", &namespace, "python3", "-c", &script]).unwrap();

    deadline::until("the capture finds the mark", TIMEOUT, || match meter.total() {
        traffic if traffic.marks == 1.0 => Ok(()),
        traffic => Err(format!("{traffic:?}")),
    });
}

#[test]
fn a_new_cluster_and_its_new_member_reject_clear_text() {
    let mut cluster = Cluster::beside_others();
    let fourth = cluster.add_node("n4");
    cluster.wait_node_ready(fourth);

    for node in &cluster.nodes {
        assert!(!accepts_clear_text(node), "{}", node.name);
    }
}

#[test]
fn a_single_node_generates_a_secret_for_as_node_and_password_verifiers() {
    let mut cluster = Cluster::start(single_node_without_a_secret());
    let file = cluster.data_dir(0).join("cluster-secret");
    let secret = std::fs::read(&file).unwrap();
    assert_eq!(file.metadata().unwrap().permissions().mode() & 0o077, 0);

    cluster.connect(0, "device").disconnect().unwrap();
    deadline::until("the user has a verifier", TIMEOUT, || {
        match total(&cluster, 0, "rollcall_password_verifiers", "") {
            0.0 => Err("none yet".to_owned()),
            _ => Ok(()),
        }
    });

    cluster.nodes[0].kill();
    cluster.start_all();
    assert_eq!(std::fs::read(&file).unwrap(), secret);

    let url = format!("http://{}", cluster.nodes[0].addresses.admin);
    for path in [cluster.nodes[0].config(), &cluster.data_dir(0)] {
        let mut command = Command::new(binary::rollcall());
        let (code, text) = outcome(command.args(["users", "list", "--url", &url, "--as-node"]).arg(path).output());
        assert!(code == Some(0) && text.contains(ADMIN.0), "{text}");
    }
}

#[test]
fn a_single_node_admits_only_nodes_with_its_generated_secret() {
    let mut cluster = Cluster::start(single_node_without_a_secret());

    let second = cluster.add_node("n2");
    assert!(!cluster.nodes[second].ended(TIMEOUT).success());
    assert!(cluster.nodes[second].log_end().contains("set cluster.secret"), "{}", cluster.nodes[second].log_end());

    cluster.nodes[second].set_variable("ROLLCALL_CLUSTER__SECRET", "the secret of another account");
    cluster.nodes[second].start();
    deadline::until("both nodes name the secret", TIMEOUT, || {
        let logs = [0, second].map(|place| cluster.nodes[place].log_end());
        if logs.iter().all(|log| log.contains("the cluster secret differs")) { Ok(()) } else { Err(logs.concat()) }
    });
    assert!(!call(&cluster, (0, ADMIN), "GET", "nodes", &Value::Null).text().contains("n2"));

    let file = cluster.data_dir(0).join("cluster-secret");
    let seeds: Vec<String> = cluster.nodes.iter().map(|node| node.addresses.mesh.to_string()).collect();
    for node in &mut cluster.nodes {
        node.kill();
        node.unset_variable("ROLLCALL_CLUSTER__SECRET");
        node.set_variable("ROLLCALL_CLUSTER__SECRET_FILE", file.to_str().unwrap());
        node.set_variable("ROLLCALL_CLUSTER__SEEDS", &seeds.join(","));
        node.set_variable("ROLLCALL_CLUSTER__EXPECT_NODES", "2");
    }
    cluster.start_all();

    let (code, text) = outcome(cli(&cluster, (0, ADMIN), &["join", "n2"]).output());
    assert_eq!(code, Some(0), "{text}");
}
