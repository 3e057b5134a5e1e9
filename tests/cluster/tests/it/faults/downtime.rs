//! Expiries go on while all nodes are down, and a wrong wall clock does not bring them forward.

use crate::common::next_publish;
use crate::inboxes::devices::{WITHIN, arrive, next_packet, persistent, resume, subscribed};
use rollcall_test_cluster::mqtt::properties::{self, MESSAGE_EXPIRY, SESSION_EXPIRY, interval};
use rollcall_test_cluster::mqtt::{Connect, Packet, Publish, Version, subscribe, user_connect};
use rollcall_test_cluster::node::Node;
use rollcall_test_cluster::{Cluster, Options, deadline, tools};
use std::time::{Duration, Instant};

const IDLE: Duration = Duration::from_secs(2);
const DOWN: Duration = Duration::from_secs(3);
/// Over by the restart, but only if both the idle time and the downtime count.
const BRIEF_S: u32 = 4;
const LONG_S: u32 = 600;
pub(super) const FAKETIME: &str = "/usr/lib/x86_64-linux-gnu/faketime/libfaketimeMT.so.1";

/// What clients find after the restart.
struct Found {
    has_brief_session: bool,
    /// The seconds that a queued and a retained message have aged.
    ages_s: [u64; 2],
    /// The true age is between these.
    age_s: std::ops::RangeInclusive<u64>,
}

/// Leaves sessions and a message behind, and kills all nodes after an idle time. `meanwhile` changes each one's machine.
fn restart(cluster: &mut Cluster, topic: &str, meanwhile: impl Fn(&mut Node)) -> Found {
    let reader = persistent(Version::V5, &format!("{topic}-reader"));
    let brief = Connect { clean: false, ..user_connect(Version::V5, &format!("{topic}-brief")) };
    let brief = brief.with(&interval(SESSION_EXPIRY, BRIEF_S));
    for connect in [&reader, &brief] {
        subscribed(cluster, 0, connect, topic, 1).disconnect().unwrap();
    }
    let mut publisher = cluster.connect(0, "publisher");
    let message = Publish::new(topic, "open").at(1, 1).retained().with(&interval(MESSAGE_EXPIRY, LONG_S));
    let sent = Instant::now();
    publisher.send(&message.bytes(Version::V5)).unwrap();
    assert_eq!(next_packet(&mut publisher).acknowledgement(), Some((1, 0)));
    let acknowledged = Instant::now();
    publisher.disconnect().unwrap();

    deadline::holds("the cluster is idle", IDLE, || Ok(()));
    cluster.nodes.iter_mut().for_each(Node::kill);
    cluster.nodes.iter_mut().for_each(meanwhile);
    deadline::holds("the cluster is down", DOWN, || Ok(()));
    cluster.start_all();

    let (_, has_brief_session) = arrive(cluster, 0, &brief);
    let at_least = acknowledged.elapsed();
    let queued = next_publish(&mut resume(cluster, 0, &reader), WITHIN);
    let mut newcomer = cluster.connect(0, "newcomer");
    newcomer.send(&subscribe(Version::V5, 1, &[(topic, 0)])).unwrap();
    let retained = [(); 2].map(|()| next_packet(&mut newcomer));
    let retained = retained.iter().find(|packet| packet.delivered(Version::V5).is_some()).expect("it is retained");
    let age_s =
        |packet: &Packet| u64::from(LONG_S - properties::number(properties::of(packet), MESSAGE_EXPIRY).unwrap());
    Found {
        has_brief_session,
        ages_s: [age_s(&queued), age_s(retained)],
        age_s: at_least.as_secs() - 1..=sent.elapsed().as_secs() + 1,
    }
}

#[track_caller]
fn assert_all_time_counted(found: &Found) {
    assert!(found.ages_s.iter().all(|age| found.age_s.contains(age)), "{:?} of {:?} s", found.ages_s, found.age_s);
    assert!(!found.has_brief_session, "an expired session was resumed");
}

#[test]
fn idle_time_and_downtime_count_when_all_nodes_restart() {
    assert_all_time_counted(&restart(&mut Cluster::beside_others(), "door", |_| {}));
}

/// Another time namespace looks like a reboot: the boot clock has another origin.
#[test]
fn downtime_counts_across_a_reboot_unless_the_wall_clock_is_a_year_ahead() {
    let has_tools = std::path::Path::new(FAKETIME).exists() && tools::run("unshare", &["-T", "true"]).is_ok();
    if !tools::available("a reboot with a wrong wall clock", "root, time namespaces and libfaketime", has_tools) {
        return;
    }
    let mut cluster = Cluster::start(Options { nodes: 1, replicas: 1, ..Options::beside_others() });
    assert_all_time_counted(&restart(&mut cluster, "door", |node| node.set_clock_offset(Some(1_000_000))));

    let found = restart(&mut cluster, "gate", |node| {
        node.set_clock_offset(Some(2_000_000));
        node.set_variable("LD_PRELOAD", FAKETIME);
        node.set_variable("FAKETIME_DONT_FAKE_MONOTONIC", "1");
        node.set_variable("FAKETIME", "+1y");
    });
    let age_s_max = found.age_s.end() - DOWN.as_secs();
    assert!(found.ages_s.iter().all(|age| *age <= age_s_max), "{:?} of at most {age_s_max} s", found.ages_s);
}
