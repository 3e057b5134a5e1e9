//! The holders: clients that connect, hold, displace and end connections, and record each operation.

use crate::history::{Nanos, Op, Outcome};
use crate::workers::{FINISH, HOLDERS, PING_EVERY, RUN, SETTLE, Shared, key, slot, wait};
use rand::RngExt;
use rand::rngs::StdRng;
use rollcall_test_cluster::mqtt::{Arrival, Connect, Connection, SERVER_CERTIFICATE, Version, kind, user_connect};
use std::sync::PoisonError;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// Holders, the last ones, that keep a connection until the fault or somebody else ends it. One begins at each home, so the
/// fault meets a connection that was held long before it.
const STEADY: usize = 3;
const CONNACK_WITHIN: Duration = Duration::from_secs(3);
const PINGRESP_WITHIN: Duration = Duration::from_secs(1);
/// Longest wait for the broker to close a displaced connection before the client does.
const DISPLACED_CLOSES_WITHIN: Duration = Duration::from_secs(6);
const KEEP_ALIVE_S: u16 = 5;

/// A connection that is held, with the last question it answered.
pub(crate) struct Held {
    pub(crate) connection: Connection,
    pub(crate) number: u64,
    pub(crate) node: usize,
    pub(crate) key: String,
    pub(crate) alive: Nanos,
}

/// How a hold went on.
#[derive(PartialEq, Eq)]
enum Life {
    Going,
    Over,
}

pub(crate) fn hold(shared: &Shared, worker: usize, mut random: StdRng) {
    let holder = Holder { shared, worker };
    let steady = worker >= HOLDERS - STEADY;
    let mut connects = 0;
    let mut generation = 0;

    let mut uses = 0;
    let mut held: Option<Held> = None;
    let mut settled = false;
    loop {
        let phase = shared.phase();
        if phase == FINISH {
            if let Some(held) = held.take() {
                holder.end(held, Op::Disconnect);
            }
            return;
        }

        let key = shared.keys()[slot(worker)].0.clone();
        let anywhere = shared.random_node(&mut random);
        let node = if steady && connects == 0 { shared.home(worker) } else { anywhere };
        if phase == SETTLE {
            let stays = worker % 2 == 1;
            if let Some(present) = held.take() {
                held = if stays { holder.keep(present) } else { holder.end(present, Op::Drop) };
            } else if stays && !settled {
                held = holder.connect(&key, node, random.random());
            }

            if !settled && (held.is_some() || !stays) {
                settled = true;
                shared.settled.fetch_add(1, Ordering::SeqCst);
            }

            wait(PING_EVERY);
            continue;
        }

        let Some(present) = held.take() else {
            if slot(worker) == worker && uses >= random.random_range(3..7) {
                uses = 0;
                generation = next_key(shared, worker, generation);
                continue;
            }

            uses += 1;
            connects += 1;
            held = holder.connect(&key, node, random.random());
            wait(PING_EVERY);
            continue;
        };

        let for_how_long = Duration::from_millis(if steady { 60_000 } else { random.random_range(100..1_500) });
        let until = Instant::now() + for_how_long;
        let mut present = Some(present);
        while shared.phase() == RUN && Instant::now() < until {
            let Some(now) = present.take() else { break };
            present = holder.keep(now);
            wait(PING_EVERY);
        }

        let Some(present) = present else { continue };
        if shared.phase() != RUN {
            held = Some(present);
            continue;
        }

        held = match random.random_range(0..3) {
            0 => holder.end(present, Op::Disconnect),
            1 => holder.end(present, Op::Drop),
            _ => holder.displace(present, node, random.random()),
        };
    }
}

/// Moves on to a fresh client id, so that none has too many operations.
fn next_key(shared: &Shared, worker: usize, generation: u64) -> u64 {
    let next = generation + 1;
    let mut keys = shared.keys.lock().unwrap_or_else(PoisonError::into_inner);
    keys[worker] = (key(&shared.cell, worker, next), 0);
    next
}

pub(crate) struct Holder<'a> {
    pub(crate) shared: &'a Shared,
    pub(crate) worker: usize,
}

impl Holder<'_> {
    /// Connects. A CONNECT that reached nobody is refused and has no number; one without CONNACK is followed by its drop.
    pub(crate) fn connect(&self, key: &str, node: usize, newer: bool) -> Option<Held> {
        self.connect_as(user_connect(if newer { Version::V5 } else { Version::V311 }, key), node)
    }

    /// The same with this CONNECT.
    pub(crate) fn connect_as(&self, connect: Connect, node: usize) -> Option<Held> {
        let now = || self.shared.recorder.now();
        let key = &connect.client_id();
        let start = now();
        let mut line = self.shared.line(self.worker, Op::Connect, key, node, start);
        line.persistent = !connect.clean;

        let address = self.shared.nodes[node].1.mqtt;
        let opened = match self.shared.uses_quic {
            true => Connection::open_quic(address, connect.version, &SERVER_CERTIFICATE.1, None),
            false => Connection::open(address, connect.version),
        };

        let mut connection = match opened {
            Ok(connection) => connection,
            Err(error) => {
                line.outcome = Outcome::Refused;
                line.end_ns = Some(now());
                line.reason = Some(error);
                self.shared.recorder.operation(line);
                return None;
            }
        };

        let number = self.shared.connections.fetch_add(1, Ordering::SeqCst);
        line.connection = Some(number);

        let sent = connection.send(&connect.keep_alive(KEEP_ALIVE_S).bytes());
        let arrival = sent.map(|()| connection.next(CONNACK_WITHIN));
        match arrival {
            Ok(Arrival::Packet(packet)) if packet.kind() == kind::CONNACK && packet.body.get(1) == Some(&0) => {
                line.session_present = line.persistent.then(|| packet.body[0] == 1);
                line.outcome = Outcome::Ok;
                line.end_ns = Some(now());
                self.shared.recorder.operation(line);
                Some(Held { connection, number, node, key: key.to_owned(), alive: start })
            }
            other => {
                if matches!(other, Ok(Arrival::Packet(_))) {
                    line.outcome = Outcome::Refused;
                    line.end_ns = Some(now());
                }

                line.reason = Some(format!("{other:?}"));
                self.shared.recorder.operation(line);

                let mut end = self.shared.line(self.worker, Op::Drop, key, node, now());
                drop(connection);
                end.connection = Some(number);
                end.outcome = Outcome::Ok;
                end.end_ns = Some(now());
                self.shared.recorder.operation(end);
                None
            }
        }
    }

    /// Pings once. `None` when the connection is over, which is then written down.
    pub(crate) fn keep(&self, mut held: Held) -> Option<Held> {
        if self.ping(&mut held) == Life::Over {
            self.over(&held, "closed by the broker");
            return None;
        }
        Some(held)
    }

    fn ping(&self, held: &mut Held) -> Life {
        let start = self.shared.recorder.now();
        if held.connection.send(&[0xc0, 0]).is_err() {
            return Life::Over;
        }

        // Waits however long it takes: the next answer must not be taken for that of a later ping.
        loop {
            match held.connection.next(PINGRESP_WITHIN) {
                Arrival::Packet(packet) if packet.kind() == kind::PINGRESP => {
                    held.alive = held.alive.max(start);
                    return Life::Going;
                }
                Arrival::Packet(packet) if packet.kind() == kind::DISCONNECT => return Life::Over,
                Arrival::Closed(_) => return Life::Over,
                Arrival::Silence if self.shared.phase() == FINISH => return Life::Going,
                Arrival::Packet(_) | Arrival::Silence => {}
            }
        }
    }

    pub(crate) fn over(&self, held: &Held, reason: &str) {
        let mut line = self.shared.line(self.worker, Op::HoldEnd, &held.key, held.node, held.alive);
        line.end_ns = Some(self.shared.recorder.now());
        line.outcome = Outcome::Ok;
        line.connection = Some(held.number);
        line.reason = Some(reason.to_owned());
        self.shared.recorder.operation(line);
    }

    /// Ends the connection, after a last ping that tells whether it was still there.
    fn end(&self, held: Held, op: Op) -> Option<Held> {
        let held = self.keep(held)?;
        self.close(held, op);
        None
    }

    /// Ends the connection without asking whether it was still there.
    pub(crate) fn close(&self, mut held: Held, op: Op) {
        if op == Op::Disconnect {
            drop(held.connection.send(&[0xe0, 0]));
        }

        let Held { connection, number, node, key, alive } = held;
        drop(connection);

        let mut line = self.shared.line(self.worker, op, &key, node, alive);
        line.end_ns = Some(self.shared.recorder.now());
        line.outcome = Outcome::Ok;
        line.connection = Some(number);
        self.shared.recorder.operation(line);
    }

    /// Connects under the same client id at another node, and watches the old connection until the broker closes it.
    fn displace(&self, held: Held, node: usize, newer: bool) -> Option<Held> {
        let mut held = self.keep(held)?;
        let key = held.key.clone();
        let Some(new) = self.connect(&key, node, newer) else { return Some(held) };

        let began = Instant::now();
        while began.elapsed() < DISPLACED_CLOSES_WITHIN && self.shared.phase() != FINISH {
            held = match self.keep(held) {
                Some(held) => held,
                None => return Some(new),
            };
        }

        drop(self.end(held, Op::Drop));
        Some(new)
    }
}
