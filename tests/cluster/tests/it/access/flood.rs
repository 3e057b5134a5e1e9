//! A flood of connections that never become clients: half open, slow, garbage. Healthy clients get in beside it, and
//! queries are answered.

use crate::common::total;
use rollcall_test_cluster::mqtt::{Arrival, Connection, Version, kind};
use rollcall_test_cluster::{Cluster, Options, deadline, open_files};
use rollcall_test_cluster::{ending::StopsThreads, mqtt::user_connect};
use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::thread;
use std::time::{Duration, Instant};

/// Sockets over MQTT that say nothing.
const SILENT: usize = 6_000;
/// Those that say a byte of their CONNECT in each round.
const SLOW: usize = 3_000;
/// Those that say what is no MQTT, open at the same time.
const GARBAGE: usize = 500;
/// Halves of requests over HTTP.
const HALF_REQUESTS: usize = 500;
/// From one look of a thread at its sockets to the next; those that were closed are opened again.
const ROUND: Duration = Duration::from_secs(1);
/// Files that this process has open besides.
const OTHER_FILES: usize = 2_000;

const HEALTHY: usize = 100;
const THREADS: usize = 10;
/// CONNACK: the server is unavailable.
const UNAVAILABLE: u8 = 0x88;
/// Sockets that say nothing may stay for so long, which is longer than the test: whoever is let in owes it to no time limit.
const CONNECT_TIMEOUT_MS: u64 = 600_000;
/// A client that is not let in by then is kept out.
const KEPT_OUT_AFTER: Duration = Duration::from_secs(90);

/// What each socket of one kind says in a round, given how many rounds it has seen.
type Says = fn(round: usize) -> &'static [u8];

const KINDS: [(usize, Says, bool); 4] = [
    (SILENT, |_| b"", true),
    // The head of a CONNECT of 200 bytes, and then of its client id.
    (SLOW, |round| if round == 0 { b"\x10\xc8\x01\x00\x04MQTT\x04\x02\x00\x3c\x00\xba" } else { b"x" }, true),
    (GARBAGE, |_| b"\xf3\xff\xff\xff\xff\xff\x00 no MQTT at all", true),
    (HALF_REQUESTS, |round| if round == 0 { b"GET /client-id/c/status HTTP/1.1\r\nHost: x\r\n" } else { b"X" }, false),
];

struct Flood {
    over: AtomicBool,
    /// Sockets opened so far.
    opened: AtomicUsize,
    /// Threads that have opened all of theirs once.
    standing: AtomicUsize,
}

/// Nothing has come and it is open still.
fn is_open(mut stream: &TcpStream) -> bool {
    let mut bytes = [0; 512];
    match stream.read(&mut bytes) {
        Ok(read) => read > 0,
        Err(error) => error.kind() == ErrorKind::WouldBlock,
    }
}

fn flood(to: SocketAddr, count: usize, says: Says, flood: &Flood) {
    let mut sockets: Vec<Option<(TcpStream, usize)>> = (0..count).map(|_| None).collect();
    let mut first = true;
    while !flood.over.load(SeqCst) {
        let began = Instant::now();
        for socket in &mut sockets {
            if flood.over.load(SeqCst) {
                return;
            }

            if socket.as_ref().is_none_or(|(stream, _)| !is_open(stream)) {
                // One that cannot be opened in time is tried again in the next round.
                *socket = TcpStream::connect_timeout(&to, ROUND).ok().map(|stream| (stream, 0));
                flood.opened.fetch_add(usize::from(socket.is_some()), SeqCst);
            }

            if let Some((stream, round)) = socket {
                let said = stream.set_nonblocking(true).and_then(|()| stream.write(says(*round)));
                *round += 1;
                if said.is_err() {
                    *socket = None;
                }
            }
        }

        if std::mem::take(&mut first) {
            flood.standing.fetch_add(1, SeqCst);
        }

        while began.elapsed() < ROUND && !flood.over.load(SeqCst) {
            deadline::pause();
        }
    }
}

/// Connects, whatever else the node has to do.
fn let_in(cluster: &Cluster, client_id: &str) -> Connection {
    let connect = user_connect(Version::V5, client_id);
    deadline::until(&format!("{client_id} is let in"), KEPT_OUT_AFTER, || {
        let mut connection = Connection::open(cluster.nodes[0].addresses.mqtt, connect.version)?;
        connection.send(&connect.bytes())?;
        match connection.next(KEPT_OUT_AFTER) {
            Arrival::Packet(packet) if packet.kind() == kind::CONNACK => match packet.body[1] {
                0 => Ok(connection),
                // Not for the flood: a busy machine may leave a node without a quorum for a moment.
                UNAVAILABLE => Err("unavailable".to_owned()),
                code => panic!("{client_id} is refused: {code:#x}"),
            },
            other => panic!("{client_id} is kept out: {other:?}"),
        }
    })
}

/// The longest that any of them waited, for its CONNACK and for the answer about itself, told by how many sockets the flood
/// has opened meanwhile: those that the node has dealt with. They stay until all are in.
fn healthy_ones(cluster: &Cluster, thread: usize, flood: &Flood) -> (usize, usize) {
    let mut connects = 0;
    let mut queries = 0;
    let mut there = Vec::new();
    for number in (thread..HEALTHY).step_by(THREADS) {
        let client_id = format!("healthy-{number}");
        let before = flood.opened.load(SeqCst);
        there.push(let_in(cluster, &client_id));

        let since = flood.opened.load(SeqCst);
        cluster.assert_online(&[0], &client_id, true);

        connects = connects.max(since - before);
        queries = queries.max(flood.opened.load(SeqCst) - since);
    }

    for connection in &mut there {
        connection.ping().expect("it is connected still");
    }

    (connects, queries)
}

/// The longest of all of them, on several threads.
fn all_healthy_ones(cluster: &Cluster, flood: &Flood) -> (usize, usize) {
    thread::scope(|scope| {
        let threads: Vec<_> =
            (0..THREADS).map(|thread| scope.spawn(move || healthy_ones(cluster, thread, flood))).collect();
        let waited = threads.into_iter().map(|thread| thread.join().expect("the healthy clients"));
        waited.fold((0, 0), |(a, b), (c, d)| (a.max(c), b.max(d)))
    })
}

fn unanswered(cluster: &Cluster, cause: &str) -> f64 {
    total(cluster, 0, "rollcall_connections_unanswered_total", cause)
}

#[test]
fn ten_thousand_unauthenticated_connections_do_not_block_clients() {
    let sockets = SILENT + SLOW + GARBAGE + HALF_REQUESTS;
    assert!(open_files::raised() >= sockets + OTHER_FILES, "this needs so many open files: {}", sockets + OTHER_FILES);

    let options = Options {
        messages_per_second: 0,
        connect_timeout_ms: CONNECT_TIMEOUT_MS,
        ..Options::alone("measures latency under 10 000 connections")
    };

    let cluster = Cluster::start(options);
    let state = Flood { over: AtomicBool::new(false), opened: AtomicUsize::new(0), standing: AtomicUsize::new(0) };
    let addresses = &cluster.nodes[0].addresses;
    let (connects, queries) = thread::scope(|scope| {
        let _stops = StopsThreads::by(|| state.over.store(true, SeqCst));
        for (count, says, is_mqtt) in KINDS {
            let to = if is_mqtt { addresses.mqtt } else { addresses.http };
            let state = &state;
            scope.spawn(move || flood(to, count, says, state));
        }

        deadline::until("the flood to stand", Duration::from_secs(60), || {
            let standing = state.standing.load(SeqCst);
            if standing == KINDS.len() { Ok(()) } else { Err(format!("{standing} of the kinds are open")) }
        });

        all_healthy_ones(&cluster, &state)
    });

    let opened = state.opened.load(SeqCst);
    let crowded_out = unanswered(&cluster, "crowded_out");
    println!(
        "{opened} opened, {crowded_out} crowded out; at most {connects} opened until a CONNACK, {queries} until an answer"
    );
    assert!(crowded_out > 0.0, "the flood was never too large");
    assert!(unanswered(&cluster, "connect_timeout") < 1.0, "a time limit made room");

    // So many at most were there before a client, and those that come later may not overtake it.
    assert!(connects < sockets && queries < sockets, "{connects} opened until a CONNACK, {queries} until an answer");
}
