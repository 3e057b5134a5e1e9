//! Measures QUIC and TLS side by side on a link with delay and packet loss.

use crate::packets;
use rollcall_test_cluster::mqtt::{Connection, Publish, SERVER_CERTIFICATE, Version, user_connect};
use rollcall_test_cluster::{Cluster, Options};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

const TLS_PORT: u16 = 8883;
const ROUND_TRIP_MS: u64 = 40;
/// The number of clients per transport. All run at the same time.
const CLIENTS: usize = 20;
const CONNECTS_PER_CLIENT: usize = 15;
const PUBLISHES_PER_CONNECT: usize = 10;
const PAYLOAD: [u8; 256] = [0; 256];
/// Each client finally sends this many messages without waiting, which is 128 KiB.
const BURST_MESSAGES: usize = 512;

#[derive(Default)]
struct Samples {
    connects: Vec<Duration>,
    publishes: Vec<Duration>,
    bursts: Vec<Duration>,
    failures: usize,
}

/// Prints the rows of a Markdown table.
pub fn compare(loss_percent: u32) {
    let listeners = format!("mqtts = \"0.0.0.0:{TLS_PORT}\"\n");
    let options = Options { nodes: 1, replicas: 1, quic: true, listeners, ..Options::alone("measures latency") };
    let cluster = Cluster::in_namespaces(options);
    let network = cluster.network.as_ref().unwrap();
    let quic = cluster.nodes[0].addresses.mqtt;
    network.disable_segmentation_offload(0);

    let _delay = packets::hold_back_from_clients(network, 0, ROUND_TRIP_MS);
    if loss_percent > 0 {
        packets::lose_to_clients(network, 0, loss_percent);
    }

    println!("| transport | loss | connect, p50 and p99 | PUBACK, p50 and p99 | burst of 128 KiB, p50 | failures |");
    std::thread::scope(|scope| {
        let transports = [("TLS", SocketAddr::new(quic.ip(), TLS_PORT)), ("QUIC", quic)];
        let start =
            |(name, to)| (name, (0..CLIENTS).map(|n| scope.spawn(move || client(name, to, n))).collect::<Vec<_>>());
        for (name, clients) in transports.map(start) {
            let all: Vec<Samples> = clients.into_iter().map(|client| client.join().unwrap()).collect();
            let ms = |of: fn(&Samples) -> &Vec<Duration>, percent: usize| {
                let mut times: Vec<_> = all.iter().flat_map(of).collect();
                times.sort_unstable();
                times.get(times.len() * percent / 100).map_or(0, |time| time.as_millis())
            };

            let both = |of: fn(&Samples) -> &Vec<Duration>| format!("{} and {} ms", ms(of, 50), ms(of, 99));
            let connects = both(|one| &one.connects);
            let publishes = both(|one| &one.publishes);
            let burst = ms(|one| &one.bursts, 50);
            let failures = all.iter().map(|one| one.failures).sum::<usize>();
            println!("| {name} | {loss_percent} % | {connects} | {publishes} | {burst} ms | {failures} |");
        }
    });
}

fn client(transport: &str, to: SocketAddr, number: usize) -> Samples {
    let mut samples = Samples::default();
    for round in 1..=CONNECTS_PER_CLIENT {
        let id = format!("{transport}-{number}-{round}");
        samples.failures += usize::from(session(&id, to, round == CONNECTS_PER_CLIENT, &mut samples).is_err());
    }
    samples
}

fn session(id: &str, to: SocketAddr, with_burst: bool, samples: &mut Samples) -> Result<(), String> {
    let open = if to.port() == TLS_PORT { Connection::open_tls } else { Connection::open_quic };
    let began = Instant::now();
    let mut connection = open(to, Version::V5, &SERVER_CERTIFICATE.1, None)?;
    connection.introduce(&user_connect(Version::V5, id)).map_err(|refused| format!("{refused:?}"))?;
    samples.connects.push(began.elapsed());

    for _ in 0..PUBLISHES_PER_CONNECT {
        let began = Instant::now();
        connection.publish_acknowledged("measured", &PAYLOAD, false)?;
        samples.publishes.push(began.elapsed());
    }

    if with_burst {
        let began = Instant::now();
        connection.send(&Publish::new("measured", PAYLOAD).bytes(Version::V5).repeat(BURST_MESSAGES))?;
        connection.ping()?;
        samples.bursts.push(began.elapsed());
    }

    Ok(())
}
