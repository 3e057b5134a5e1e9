//! Publishers of numbered QoS 2 messages, which resume their sessions on any node.

use crate::inboxes::devices::persistent;
use crate::integration::publishers::{AbortOnPanic, Pace};
use rollcall_test_cluster::mqtt::{Arrival, Connection, Publish, Version, kind, packet};
use rollcall_test_cluster::{Cluster, deadline};
use std::{collections::BTreeMap, net::SocketAddr, sync::atomic::Ordering, thread, time::Duration};

pub(super) const PUBLISHERS: u64 = 40;
const WINDOW: u64 = 32;
const PUBREL: u8 = 0x62;
/// After this time without a response, a publisher tries the next node.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, PartialEq)]
enum Stage {
    New,
    Sent,
    Received,
}

/// The number and the stage of each message, by packet id.
type InFlight = BTreeMap<u16, (u64, Stage)>;

/// Publishes the numbers below `count`, a multiple of [`PUBLISHERS`], at the pace that `meanwhile` allows.
pub(super) fn publish_all(cluster: &mut Cluster, count: u64, meanwhile: impl FnOnce(&mut Cluster, &Pace)) {
    let nodes: Vec<_> = cluster.nodes.iter().map(|node| node.addresses.mqtt).collect();
    let pace = &Pace::default();
    let nodes = &nodes;
    thread::scope(|scope| {
        let _abort = AbortOnPanic(pace);
        for index in 0..PUBLISHERS {
            scope.spawn(move || publish(nodes, index, count / PUBLISHERS, pace));
        }

        meanwhile(cluster, pace);
        pace.allowed.store(u64::MAX, Ordering::SeqCst);
        await_acknowledged(pace, count);
    });
}

pub(super) fn await_acknowledged(pace: &Pace, count: u64) {
    deadline::until(
        &format!("{count} messages are acknowledged"),
        super::RECOVERY + Duration::from_millis(count),
        || {
            let acknowledged = pace.acknowledged.load(Ordering::SeqCst);
            if acknowledged >= count { Ok(()) } else { Err(acknowledged.to_string()) }
        },
    );
}

fn publish(nodes: &[SocketAddr], index: u64, count: u64, pace: &Pace) {
    let connect = persistent(Version::V5, &format!("device-{index}")).keep_alive(0);
    let mut nodes = nodes.iter().cycle().skip(index as usize);

    let mut in_flight = InFlight::new();
    let mut next = 0;
    let mut connection = None::<Connection>;
    while (next < count || !in_flight.is_empty()) && pace.abort.load(Ordering::SeqCst) == 0 {
        if in_flight.is_empty() {
            let end = count.min(next + WINDOW).min(pace.allowed.load(Ordering::SeqCst));
            in_flight.extend((1_u16..).zip((next..end).map(|own| (own * PUBLISHERS + index, Stage::New))));
            next = end;
        }

        connection = connection.or_else(|| Connection::connect(*nodes.next()?, &connect).ok().map(|(open, _)| open));
        match connection.as_mut().filter(|_| !in_flight.is_empty()).map(|open| exchange(open, &mut in_flight, pace)) {
            Some(Some(())) => {}
            Some(None) => connection = None,
            None => deadline::pause(),
        }
    }
}

/// Sends the next packet of each message and reads the responses. Returns `None` if the connection has failed.
fn exchange(connection: &mut Connection, in_flight: &mut InFlight, pace: &Pace) -> Option<()> {
    let mut bytes = Vec::new();
    for (id, (number, stage)) in in_flight.iter_mut() {
        if *stage == Stage::Received {
            bytes.extend(packet(PUBREL, &id.to_be_bytes()));
        } else {
            let publish = Publish::new("readings", format!(r#"{{"n":{number},"temp":21.5}}"#)).at(2, *id);
            bytes.extend(Publish { dup: *stage == Stage::Sent, ..publish }.bytes(Version::V5));
            *stage = Stage::Sent;
        }
    }

    connection.send(&bytes).ok()?;
    for _ in 0..in_flight.len() {
        let Arrival::Packet(reply) = connection.next(RESPONSE_TIMEOUT) else { return None };
        let (id, code) = reply.acknowledgement()?;
        if reply.kind() == kind::PUBREC {
            in_flight.get_mut(&id).unwrap().1 = if code < 0x80 { Stage::Received } else { Stage::New };
        } else {
            in_flight.remove(&id).unwrap();
            pace.acknowledged.fetch_add(1, Ordering::SeqCst);
        }
    }

    Some(())
}
