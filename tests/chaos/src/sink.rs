//! A rule that feeds an unreliable HTTP sink, and publishers whose acknowledged messages must all reach it in order.

use crate::admin::{TIMEOUT, call};
use rollcall_test_cluster::http_target::HttpTarget;
use rollcall_test_cluster::mqtt::{Connection, Version, user_connect};
use rollcall_test_cluster::{Cluster, deadline};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

/// Enough client ids to meet every inbox group.
const PUBLISHERS: usize = 6;
const PUBLISH_INTERVAL: Duration = Duration::from_millis(100);
/// One in this many requests gets a 503.
const FAILURE_PERIOD: u64 = 20;
/// The last byte of the tests' own address in the clients' network.
const HOST_BYTE: u8 = 254;

pub(crate) struct SinkTraffic {
    target: HttpTarget,
    stop: Arc<AtomicBool>,
    /// Each returns the numbers that were acknowledged.
    publishers: Vec<JoinHandle<BTreeSet<u64>>>,
}

impl SinkTraffic {
    pub(crate) fn start(cluster: &Cluster) -> Self {
        let nodes: Vec<SocketAddr> = cluster.nodes.iter().map(|node| node.addresses.mqtt).collect();
        let target = HttpTarget::start(match nodes[0].ip() {
            IpAddr::V4(ip) if !ip.is_loopback() => [ip.octets()[0], ip.octets()[1], ip.octets()[2], HOST_BYTE].into(),
            loopback => loopback,
        });

        let mut requests = 0;
        target.respond_with(move |_| {
            requests += 1;
            Some(if requests % FAILURE_PERIOD == 0 { 503 } else { 200 })
        });

        let sink = format!(r#"{{"type": "http", "url": "{}"}}"#, target.url());

        // Through every node, so that the rule is in effect on all of them.
        for node in 0..nodes.len() {
            call(cluster, node, "PUT", "sinks/chaos", &sink);
            call(cluster, node, "PUT", "rules/chaos", r#"{"sql": "SELECT * FROM 'exported'", "sinks": ["chaos"]}"#);
        }

        let stop = Arc::new(AtomicBool::new(false));
        let spawn = |index| {
            let nodes = nodes.clone();
            let stop = stop.clone();
            thread::spawn(move || publish(index, &nodes, &stop))
        };

        SinkTraffic { publishers: (0..PUBLISHERS).map(spawn).collect(), target, stop }
    }

    /// Stops the publishers, and waits until the sink reports nothing pending.
    pub(crate) fn assert_delivered(mut self, cluster: &Cluster) {
        self.stop.store(true, Ordering::SeqCst);
        let acknowledged: Vec<_> = self.publishers.drain(..).map(|publisher| publisher.join().unwrap()).collect();
        deadline::until("the sink has delivered its spool", TIMEOUT, || {
            let status = call(cluster, 0, "GET", "sinks/chaos/status", "");
            if status.contains(r#""pending":0,"#) { Ok(()) } else { Err(status) }
        });

        let mut received: BTreeMap<usize, BTreeSet<u64>> = BTreeMap::new();
        for request in self.target.take_accepted() {
            let (index, number) = str::from_utf8(&request.body).unwrap().split_once(' ').unwrap();
            let index: usize = index.parse().unwrap();

            let number: u64 = number.parse().unwrap();
            let numbers = received.entry(index).or_default();
            let is_late = numbers.last() > Some(&number) && acknowledged[index].contains(&number);
            assert!(
                !numbers.insert(number) || !is_late,
                "the sink got message {number} of publisher {index} after a later one"
            );
        }

        for (index, numbers) in acknowledged.iter().enumerate() {
            let missing: Vec<_> = numbers.difference(received.entry(index).or_default()).take(10).collect();
            assert!(
                !numbers.is_empty() && missing.is_empty(),
                "the sink lacks acknowledged messages of publisher {index}: {missing:?}"
            );
        }
    }
}

impl Drop for SinkTraffic {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::SeqCst);
    }
}

/// Publishes each number once, and moves to the next node after a failure.
fn publish(index: usize, nodes: &[SocketAddr], stop: &AtomicBool) -> BTreeSet<u64> {
    let mut acknowledged = BTreeSet::new();
    let mut numbers = 0..;
    let connect = user_connect(Version::V5, &format!("exporter-{index}"));
    for node in nodes.iter().cycle().skip(index).take_while(|_| !stop.load(Ordering::SeqCst)) {
        deadline::pause();
        let Ok((mut connection, _)) = Connection::connect(*node, &connect) else { continue };
        for number in numbers.by_ref().take_while(|_| !stop.load(Ordering::SeqCst)) {
            if connection.publish_acknowledged("exported", format!("{index} {number}").as_bytes(), false) != Ok(0) {
                break;
            }
            acknowledged.insert(number);
            crate::cells::last(PUBLISH_INTERVAL);
        }
    }

    acknowledged
}
