//! Clients that show whether the cluster works while a fault lasts: devices that leave their node and stay offline, and new
//! persistent sessions. What does not belong here: faults, and any judgement.

use crate::history::{Op, Operation, Outcome};
use crate::holders::{Held, Holder};
use crate::workers::{PING_EVERY, RUN, Shared, wait};
use rand::rngs::StdRng;
use rollcall_test_cluster::mqtt::{Arrival, Publish, Version, kind, subscribe, user_connect};
use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// Devices at each home: enough to meet every partition and every stage of the fault.
const LEAVERS: u32 = 12;
const LEAVE_INTERVAL: Duration = Duration::from_secs(1);
const PROBE_INTERVAL: Duration = Duration::from_millis(500);
const REPLY_TIMEOUT: Duration = Duration::from_secs(3);

/// Holds connections at one node. During the fault it closes them one by one, and queries the other nodes about them.
pub(crate) fn leave(shared: &Shared, worker: usize, _: StdRng) {
    let holder = Holder { shared, worker };
    let nodes = shared.node_count();
    let home = shared.home(worker);
    let connect = |number| {
        let key = format!("{}-leaver-{home}-{number}", shared.cell);
        (holder.connect(&key, home, true), key, LEAVE_INTERVAL * number)
    };

    let mut devices: VecDeque<_> = (1..=LEAVERS).map(connect).collect();
    let mut others = (0..nodes).filter(|node| *node != home).cycle();
    while shared.phase() == RUN
        && let Some((held, key, leaves_after)) = devices.pop_front()
    {
        let held = match held {
            Some(held) if shared.since_fault() < Some(leaves_after) => holder.keep(held),
            Some(held) => {
                holder.close(held, Op::Drop);
                None
            }
            None => {
                shared.ask(worker, &key, others.next().expect("another node"));
                None
            }
        };

        devices.push_back((held, key, leaves_after));
        wait(PING_EVERY);
    }

    devices.into_iter().filter_map(|(held, ..)| held).for_each(|held| holder.close(held, Op::Disconnect));
}

/// Starts one persistent session after another at one node. A client id is retried until it is served, so that working
/// groups cannot hide a stalled one.
pub(crate) fn probe(shared: &Shared, worker: usize, _: StdRng) {
    let holder = Holder { shared, worker };
    let home = worker % shared.node_count();
    let mut served = 0;
    while shared.phase() == RUN {
        let key = format!("{}-probe-{home}-{served}", shared.cell);
        let line = shared.line(worker, Op::Probe, &key, home, shared.recorder.now());
        let result = match holder.connect_as(user_connect(Version::V5, &key).persistent(false), home) {
            None => Err("no CONNACK".to_owned()),
            Some(mut held) => {
                let result = subscribe_and_receive(&mut held);
                holder.close(held, Op::Disconnect);
                result
            }
        };

        served += u32::from(result.is_ok());
        let outcome = if result.is_ok() { Outcome::Ok } else { Outcome::Refused };
        let end_ns = Some(shared.recorder.now());
        shared.recorder.operation(Operation { end_ns, outcome, reason: result.err(), ..line });
        wait(PROBE_INTERVAL);
    }
}

fn subscribe_and_receive(held: &mut Held) -> Result<(), String> {
    let topic = format!("probes/{}", held.key);
    held.connection.send(&subscribe(Version::V5, 1, &[(&topic, 1)]))?;
    receive(held, kind::SUBACK).map_err(|instead| format!("no SUBACK but {instead}"))?;
    held.connection.send(&Publish::new(&topic, "probe").at(1, 2).bytes(Version::V5))?;
    receive(held, kind::PUBLISH).map_err(|instead| format!("no delivery but {instead}"))
}

/// Answers packets until one of this kind has arrived.
fn receive(held: &mut Held, wanted: u8) -> Result<(), String> {
    let began = Instant::now();
    loop {
        match held.connection.next(REPLY_TIMEOUT.saturating_sub(began.elapsed())) {
            Arrival::Packet(packet) if packet.kind() != kind::DISCONNECT => {
                held.connection.answer(&packet)?;
                if packet.kind() == wanted {
                    return Ok(());
                }
            }
            other => return Err(format!("{other:?}")),
        }
    }
}
