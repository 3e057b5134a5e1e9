//! More devices and HTTP connections than a node's limit of open files allows.

use crate::{common::total, rules::api};
use rollcall_test_cluster::mqtt::{Connect, Connection, Refused, Version, user_connect};
use rollcall_test_cluster::{Cluster, deadline};
use serde_json::Value;
use std::{
    io::{Read, Write},
    net::TcpStream,
    time::Duration,
};

const TIMEOUT: Duration = Duration::from_secs(30);
const SERVER_BUSY: u8 = 0x89;

#[test]
fn a_node_at_its_file_limit_rejects_the_excess_and_serves_peers_and_queries() {
    let mut cluster = Cluster::beside_others();
    cluster.nodes[0].kill();
    cluster.nodes[0].limit_open_files(640);
    cluster.start_all();

    let mqtt = cluster.nodes[0].addresses.mqtt;
    let http = cluster.nodes[0].addresses.http;
    let capacity = total(&cluster, 0, "rollcall_connections_capacity", "") as usize;
    let backend = Connect { clean: false, ..user_connect(Version::V311, "backend") };
    let mut subscriber = cluster.connect_as(1, &backend);
    subscriber.subscribe_at("t", 1).unwrap();
    subscriber.disconnect().unwrap();

    let mut publisher = cluster.connect(1, "publisher");
    for id in 1..=1000 {
        publisher.send_publish("t", b"", 1, id).unwrap();
    }

    let mut devices: Vec<_> = (0..capacity).map(|number| cluster.connect(0, &format!("d{number}"))).collect();
    let _idle: Vec<_> = (0..300).map(|_| TcpStream::connect(mqtt).unwrap()).collect();

    let excess = Connection::connect(mqtt, &user_connect(Version::V5, "excess"));
    assert_eq!(excess.err(), Some(Refused::Code(SERVER_BUSY)));
    cluster.assert_online(&[0, 1], "d0", true);
    let alarms = api(&cluster, 0, "GET", "alarms", &Value::Null).text();
    assert!(alarms.contains("the limit of 640 open files allows 0 more clients"), "{alarms}");

    let (with_backlog, _) = deadline::until("the full node accepts the backend", TIMEOUT, || {
        Connection::connect(mqtt, &backend).map_err(|refused| format!("{refused:?}"))
    });
    drop(with_backlog);

    let probe = |_| {
        let mut socket = TcpStream::connect(cluster.nodes[0].addresses.admin).unwrap();
        let mut response = [0; 1024];
        socket.set_read_timeout(Some(TIMEOUT)).unwrap();
        socket.write_all(b"GET /healthz HTTP/1.1\r\nHost: n1\r\n\r\n").unwrap();

        let length = socket.read(&mut response).unwrap();
        let response = String::from_utf8_lossy(&response[..length]);
        assert!(response.starts_with("HTTP/1.1 200"), "{response}");

        (!response.contains("connection: close")).then_some(socket)
    };
    let _silent: Vec<_> = (0..40).map(|_| TcpStream::connect(cluster.nodes[0].addresses.admin).unwrap()).collect();
    let _kept_alive: Vec<_> = (0..40).map(probe).collect();

    let silent: Vec<_> = (0..70).map(|_| TcpStream::connect(http).unwrap()).collect();
    silent.iter().for_each(|socket| socket.set_nonblocking(true).unwrap());
    let mut evicted = deadline::until("a silent connection is evicted", TIMEOUT, || {
        silent.iter().find(|socket| socket.peek(&mut [0]).is_ok()).ok_or("all are open".to_owned())
    });
    evicted.set_nonblocking(false).unwrap();
    evicted.set_read_timeout(Some(TIMEOUT)).unwrap();
    let mut response = String::new();
    evicted.read_to_string(&mut response).unwrap();
    assert!(response.starts_with("HTTP/1.1 503") && response.contains("open files"), "{response}");
    cluster.assert_online(&[0], "d0", true);
    assert_eq!(total(&cluster, 0, "rollcall_accept_failures_total", "") as u64, 0);

    devices.pop().unwrap().disconnect().unwrap();
    deadline::until("a free file admits the next device", TIMEOUT, || cluster.try_connect(0, "excess"));
    devices[0].ping().unwrap();
}
