//! Idle periods followed by a leader change or a restart, and expiries that must be neither early nor late.
//! The idle part runs before the cell's traffic begins.

use crate::admin::inbox_groups_led_by;
use crate::backlog::{LONG_EXPIRY_S, connect, next_packet, session, subscribe_and_leave};
use crate::lasting::last;
use crate::system;
use rollcall_test_cluster::mqtt::properties::{self, MESSAGE_EXPIRY, WILL_DELAY, interval};
use rollcall_test_cluster::mqtt::{Arrival, Connection, Packet, Publish, Version, kind, user_connect};
use rollcall_test_cluster::node::Node;
use rollcall_test_cluster::{Cluster, deadline};
use std::ops::Range;
use std::time::{Duration, Instant};

/// Of sessions and wills.
const EXPIRY_S: u32 = 20;
const EXPIRY: Duration = Duration::from_secs(EXPIRY_S as u64);
const IDLE: Duration = Duration::from_secs(25);
/// Together with the downtime, shorter than the expiry: the restart is over before anything is due.
const IDLE_BEFORE_CRASH: Duration = Duration::from_secs(6);
const DOWNTIME: Duration = Duration::from_secs(5);
const LATE_MAX: Duration = Duration::from_secs(4);
/// Enough client ids and topics to meet every group.
const DEVICES: usize = 12;
const LEADS_AGAIN_TIMEOUT: Duration = Duration::from_secs(60);

/// Keeps a node down while the cluster is idle, and waits until it leads again: it has seen no entry being written.
pub(crate) fn return_after_idle(cluster: &mut Cluster, target: usize) {
    // An inbox group has no time before its first entry.
    (0..DEVICES).for_each(|n| subscribe_and_leave(cluster, target, &session(&format!("first-{n}"), 1), "first"));
    system::stop(cluster, target);
    last(IDLE);
    cluster.start_all();
    deadline::until("the node leads an inbox group again", LEADS_AGAIN_TIMEOUT, || {
        if inbox_groups_led_by(cluster, target) > 0 { Ok(()) } else { Err("it leads none".to_owned()) }
    });
}

/// Sets expiries under one leader, and checks them under the next.
pub(crate) fn change_leader(cluster: &mut Cluster, target: usize) {
    let other = cluster.others(target)[0];
    let expiries = Expiries::set(cluster, other);
    system::stop(cluster, target);
    expiries.assert_on_time(cluster, other);
    cluster.nodes[target].start();
}

/// Sets expiries in an idle cluster, and checks them after a crash of all nodes.
pub(crate) fn crash_while_idle(cluster: &mut Cluster, node: usize) {
    last(IDLE);
    let expiries = Expiries::set(cluster, node);
    last(IDLE_BEFORE_CRASH);
    cluster.nodes.iter_mut().for_each(Node::kill);
    last(DOWNTIME);
    cluster.start_all();
    expiries.assert_on_time(cluster, node);
}

/// For each device: two sessions that expire, a delayed will, and a message that is both queued and retained.
struct Expiries {
    /// All of them began to count within this time.
    began: Range<Instant>,
}

impl Expiries {
    fn set(cluster: &Cluster, node: usize) -> Expiries {
        subscribe_and_leave(cluster, node, &session("will-reader", LONG_EXPIRY_S), "wills/#");

        let stay = |id: String, expiry_s| connect(cluster, node, &session(&id, expiry_s)).0;
        let mut leaving = Vec::new();
        for n in 0..DEVICES {
            subscribe_and_leave(cluster, node, &session(&format!("reader-{n}"), LONG_EXPIRY_S), &format!("aging/{n}"));
            let dying = session(&format!("dying-{n}"), LONG_EXPIRY_S).will(&format!("wills/{n}"), "gone", 1, false);
            leaving.push(connect(cluster, node, &dying.will_properties(&interval(WILL_DELAY, EXPIRY_S))).0);
            leaving.extend([stay(format!("punctual-{n}"), EXPIRY_S), stay(format!("overdue-{n}"), EXPIRY_S)]);
        }

        let (mut publisher, _) = connect(cluster, node, &user_connect(Version::V5, "aging-publisher"));
        let start = Instant::now();
        drop(leaving);

        for n in 0..DEVICES {
            let message = Publish::new(&format!("aging/{n}"), "x").at(1, 1).retained();
            let message = message.with(&interval(MESSAGE_EXPIRY, LONG_EXPIRY_S));
            publisher.send(&message.bytes(Version::V5)).expect("the message is sent");
            assert_eq!(next_packet(&mut publisher, "a PUBACK").acknowledgement(), Some((1, 0)));
        }

        publisher.disconnect().expect("the publisher leaves");
        Expiries { began: start..Instant::now() }
    }

    fn assert_on_time(&self, cluster: &Cluster, node: usize) {
        let (mut will_reader, _) = connect(cluster, node, &session("will-reader", LONG_EXPIRY_S));
        for n in 0..DEVICES {
            let (_, is_present) = connect(cluster, node, &session(&format!("punctual-{n}"), EXPIRY_S));
            let elapsed = self.began.start.elapsed();
            assert!(is_present || elapsed >= EXPIRY, "session punctual-{n} expired after {elapsed:?} of {EXPIRY:?}");
        }
        self.assert_wills_on_time(&mut will_reader);

        last((EXPIRY + LATE_MAX).saturating_sub(self.began.end.elapsed()));
        for n in 0..DEVICES {
            let elapsed = self.began.end.elapsed();
            let (_, is_present) = connect(cluster, node, &session(&format!("overdue-{n}"), EXPIRY_S));
            assert!(!is_present, "session overdue-{n} was resumed after {elapsed:?} of {EXPIRY:?}");

            let (mut reader, _) = connect(cluster, node, &session(&format!("reader-{n}"), LONG_EXPIRY_S));
            self.assert_age(elapsed, &next_packet(&mut reader, "a queued message"));

            let (mut newcomer, _) = connect(cluster, node, &user_connect(Version::V5, "retained-reader"));
            let early = newcomer.subscribe_at(&format!("aging/{n}"), 1).expect("a SUBACK").pop();
            self.assert_age(elapsed, &early.unwrap_or_else(|| next_packet(&mut newcomer, "a retained message")));
        }
    }

    fn assert_wills_on_time(&self, reader: &mut Connection) {
        let due = (self.began.end + EXPIRY).max(Instant::now()) + LATE_MAX;
        for count in 0..DEVICES {
            match reader.next(due.saturating_duration_since(Instant::now())) {
                Arrival::Packet(will) if will.kind() == kind::PUBLISH => reader.answer(&will).expect("a PUBACK"),
                other => {
                    panic!("{count} of {DEVICES} wills after {:?} of {EXPIRY:?}: {other:?}", self.began.end.elapsed())
                }
            }

            let elapsed = self.began.start.elapsed();
            assert!(elapsed >= EXPIRY, "a will fired after {elapsed:?} of {EXPIRY:?}");
        }
    }

    /// The remaining expiry interval shows how old the cluster takes the message to be.
    fn assert_age(&self, at_least: Duration, message: &Packet) {
        let left_s = properties::number(properties::of(message), MESSAGE_EXPIRY).expect("an expiry interval");
        let age = Duration::from_secs((LONG_EXPIRY_S - left_s).into());
        let allowed = at_least.saturating_sub(LATE_MAX)..=self.began.start.elapsed() + Duration::from_secs(1);
        assert!(allowed.contains(&age), "a message has aged {age:?}, not {allowed:?}");
    }
}
