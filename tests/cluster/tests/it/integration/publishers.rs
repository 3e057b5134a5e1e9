//! Publishers of numbered QoS 1 messages, which reconnect to any node and resend what was not acknowledged.

use crate::inboxes::devices::WITHIN;
use rollcall_test_cluster::deadline;
use rollcall_test_cluster::mqtt::{Arrival, Connection, Publish, Version, user_connect};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};

const WINDOW: u64 = 32;
const PAYLOAD_BYTES: usize = 256;

pub(super) fn payload(key: &str, number: u64) -> Vec<u8> {
    format!("{:PAYLOAD_BYTES$}", format!("{key} {number}")).into_bytes()
}

pub(super) fn parse(payload: &[u8]) -> (String, u64) {
    let mut words = payload.split(|byte| *byte == b' ').map(|word| str::from_utf8(word).unwrap());
    (words.next().unwrap().to_owned(), words.next().unwrap().parse().unwrap())
}

/// Lets a test pace its publishers, so that each fault happens while they publish.
#[derive(Default)]
pub(super) struct Pace {
    /// The number below which each publisher may publish.
    pub(super) allowed: AtomicU64,
    /// Summed over the publishers.
    pub(super) acknowledged: AtomicU64,
    /// Set to `u64::MAX` if the test fails, so that the publishers end.
    pub(super) abort: AtomicU64,
}

pub(super) struct AbortOnPanic<'a>(pub(super) &'a Pace);

impl Drop for AbortOnPanic<'_> {
    fn drop(&mut self) {
        self.0.abort.store(u64::from(std::thread::panicking()), Ordering::SeqCst);
    }
}

/// The exceptions that a publisher's log allows.
#[derive(Default)]
pub(super) struct Resends {
    /// Numbers that were published more than once, and may be stored as separate records.
    pub(super) repeated: BTreeSet<u64>,
    /// Numbers that got an error code. Later messages may have overtaken them.
    pub(super) refused: BTreeSet<u64>,
}

/// Publishes the numbers below `count` until all are acknowledged.
pub(super) fn publish(
    nodes: &[SocketAddr],
    first_node: usize,
    (key, topic): (&str, &str),
    count: u64,
    pace: &Pace,
) -> Resends {
    let mut resends = Resends::default();
    let mut acknowledged = 0;
    let mut nodes = nodes.iter().cycle().skip(first_node);
    let packet_id = |number: u64| (number % 60_000) as u16 + 1;
    while acknowledged < count && pace.abort.load(Ordering::SeqCst) == 0 {
        let Ok((mut connection, _)) =
            Connection::connect(*nodes.next().unwrap(), &user_connect(Version::V5, key).keep_alive(0))
        else {
            deadline::pause();
            continue;
        };

        let mut sent = acknowledged;
        while acknowledged < count && pace.abort.load(Ordering::SeqCst) == 0 {
            let until = count.min(acknowledged + WINDOW).min(pace.allowed.load(Ordering::SeqCst)).max(sent);
            let packet = |number| Publish::new(topic, payload(key, number)).at(1, packet_id(number)).bytes(Version::V5);
            let bytes: Vec<u8> = (std::mem::replace(&mut sent, until)..until).flat_map(packet).collect();
            if !bytes.is_empty() && connection.send(&bytes).is_err() {
                break;
            }

            if sent == acknowledged {
                deadline::pause();
                continue;
            }

            let Arrival::Packet(reply) = connection.next(WITHIN) else { break };
            match reply.acknowledgement() {
                Some((id, 0)) if id == packet_id(acknowledged) => acknowledged += 1,
                Some((_, code)) => {
                    assert!(code >= 0x80, "{key} {acknowledged}: the message matched no rule: {code:#x}");
                    resends.refused.extend(acknowledged..sent);
                    break;
                }
                None => break,
            }

            pace.acknowledged.fetch_add(1, Ordering::SeqCst);
        }

        resends.repeated.extend(acknowledged..sent);
    }

    resends
}
