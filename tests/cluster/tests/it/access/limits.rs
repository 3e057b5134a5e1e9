//! Limits of the instance: levels and rates follow the demand from node to node, and what is beyond them is refused in the
//! words of its version.

use crate::common::{ALL, total};
use rollcall_test_cluster::mqtt::{Arrival, Connection, Refused, Version, kind};
use rollcall_test_cluster::{Cluster, Options, deadline, metrics};
use rollcall_test_cluster::{ending::StopsThreads, mqtt::user_connect};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::SeqCst};
use std::thread;
use std::time::{Duration, Instant};

const WITHIN: Duration = Duration::from_secs(10);
/// The part of a dead node is free by then, the leader's, too.
const FENCED_WITHIN: Duration = Duration::from_secs(30);
/// Connects a second of the instance, and how many it may let in at once beyond them.
const CONNECTS: u32 = 30;
const BURST: u32 = 3;
/// Clients that try to connect at the same time, so that a slow machine asks for enough.
const ASKERS: u32 = 4;
/// How long connects are counted.
const COUNTED_FOR: Duration = Duration::from_secs(3);

fn limited(cluster: &Cluster, kind: &str) -> f64 {
    let label = format!("kind=\"{kind}\"");
    ALL.iter().map(|place| total(cluster, *place, "rollcall_quota_limited_total", &label)).sum()
}

fn connect(cluster: &Cluster, place: usize, version: Version, client_id: &str) -> Result<Connection, u8> {
    match Connection::connect(cluster.nodes[place].addresses.mqtt, &user_connect(version, client_id)) {
        Ok((connection, _)) => Ok(connection),
        Err(Refused::Code(code)) => Err(code),
        Err(other) => panic!("{other:?}"),
    }
}

/// The last code of the SUBACK.
fn subscribe(connection: &mut Connection, filter: &str) -> u8 {
    connection.send(&rollcall_test_cluster::mqtt::subscribe(connection.version(), 1, &[(filter, 0)])).unwrap();
    match connection.next(WITHIN) {
        Arrival::Packet(packet) if packet.kind() == kind::SUBACK => *packet.body.last().unwrap(),
        other => panic!("no SUBACK but {other:?}"),
    }
}

/// As a client does that is refused for the moment: it comes again.
fn until_connected(cluster: &Cluster, place: usize, client_id: &str) -> Connection {
    deadline::until(client_id, FENCED_WITHIN, || {
        connect(cluster, place, Version::V5, client_id).map_err(|code| format!("{code:#x}"))
    })
}

#[test]
fn connection_and_subscription_limits_apply_across_the_cluster() {
    let limits = &[("connections", 7), ("subscriptions", 9)];
    let mut cluster = Cluster::start(Options { limits, ..Options::beside_others() });
    // Nearly all at one node.
    let mut there: Vec<_> = (0..6).map(|number| until_connected(&cluster, 0, &format!("c0-{number}"))).collect();
    let mut elsewhere = until_connected(&cluster, 1, "c1-0");
    for place in 0..3 {
        assert_eq!(connect(&cluster, place, Version::V5, "more").err(), Some(0x97));
        assert_eq!(connect(&cluster, place, Version::V311, "more").err(), Some(3));
    }
    assert!(limited(&cluster, "connections") >= 6.0);
    // A newer connection of a client that is there is not one more.
    there[0] = connect(&cluster, 0, Version::V311, "c0-0").unwrap();

    for number in 0..9 {
        let filter = format!("f/{number}");
        deadline::until(&filter, WITHIN, || match subscribe(&mut there[1], &filter) {
            0 => Ok(()),
            code => Err(format!("{code:#x}")),
        });
    }
    assert_eq!(subscribe(&mut there[0], "more"), 0x80);
    assert_eq!(subscribe(&mut elsewhere, "more"), 0x97);
    assert!(limited(&cluster, "subscriptions") >= 2.0);

    drop(there.pop());
    let came = until_connected(&cluster, 2, "c2-0");
    // Of a dead node nothing is there any more: the survivors have room for all its clients.
    cluster.nodes[0].kill();
    let all: Vec<_> = (0..5).map(|number| until_connected(&cluster, 2, &format!("c0-{number}"))).collect();
    assert_eq!(connect(&cluster, 2, Version::V5, "more").err(), Some(0x97));
    drop((all, came, elsewhere));
}

#[test]
fn cluster_rate_limits_reject_excess_requests() {
    let limits = &[("connects_per_second", 3), ("subscribes_per_second", 3)];
    let cluster = Cluster::start(Options { limits, ..Options::beside_others() });
    for (version, connect_code, subscribe_code) in [(Version::V5, 0x9F, 0x97), (Version::V311, 3, 0x80)] {
        let mut connection = deadline::until("a connect is let in", WITHIN, || {
            connect(&cluster, 1, version, "first").map_err(|code| format!("{code:#x}"))
        });
        let refused = (0..5).filter_map(|_| connect(&cluster, 1, version, "soon").err()).collect::<Vec<_>>();
        assert!(refused.contains(&connect_code) && refused.iter().all(|code| *code == connect_code), "{refused:02x?}");

        let codes: Vec<u8> = (0..5).map(|number| subscribe(&mut connection, &format!("t/{number}"))).collect();
        assert!(codes.contains(&subscribe_code), "{codes:02x?}");
        assert!(codes.iter().all(|code| [0, subscribe_code].contains(code)), "{codes:02x?}");
    }
    assert!(limited(&cluster, "connects") >= 2.0 && limited(&cluster, "subscribes") >= 2.0);
}

/// What a node says of the rate of connects under this name.
fn of_connects(cluster: &Cluster, place: usize, name: &str) -> Result<f64, String> {
    let samples = metrics::samples(cluster.nodes[place].addresses.admin, name)?;
    let of_connects = samples.iter().find(|sample| sample.labels.contains("rate=\"connects\""));
    of_connects.map(|sample| sample.value).ok_or_else(|| format!("{samples:?}"))
}

/// How many are let in depends on a busy machine, too: what comes in bursts is refused. So the node says what it may let in,
/// and what it is asked for.
#[test]
fn the_connect_rate_quota_follows_demand_across_nodes() {
    let limits = &[("connects_per_second", CONNECTS)];
    let cluster = Cluster::start(Options { limits, ..Options::beside_others() });
    for place in [0, 2, 1] {
        let over = AtomicBool::new(false);
        let let_in = AtomicU32::new(0);
        let began = Instant::now();
        thread::scope(|scope| {
            let _stops = StopsThreads::by(|| over.store(true, SeqCst));
            for asker in 0..ASKERS {
                let cluster = &cluster;
                let over = &over;
                let let_in = &let_in;
                scope.spawn(move || {
                    for number in (0_u32..).take_while(|_| !over.load(SeqCst)) {
                        let one = connect(cluster, place, Version::V311, &format!("c{place}-{asker}-{number}"));
                        let_in.fetch_add(u32::from(one.is_ok()), SeqCst);
                    }
                });
            }

            deadline::holds("no more are let in than the instance may", COUNTED_FOR, || {
                let let_in = let_in.load(SeqCst);
                let allowed = f64::from(CONNECTS) * began.elapsed().as_secs_f64() + f64::from(BURST);
                if f64::from(let_in) <= allowed { Ok(()) } else { Err(format!("{let_in}, and {allowed} are allowed")) }
            });

            // The others keep a little for who comes first.
            let even = f64::from(CONNECTS / 3);
            let most = f64::from(CONNECTS * 2 / 3);
            deadline::until(&format!("n{} has the part that it is asked for", place + 1), WITHIN, || {
                let part = of_connects(&cluster, place, "rollcall_quota_grant_per_second")?;
                let asked = of_connects(&cluster, place, "rollcall_quota_demand_per_second")?;
                match part > even && part >= asked.min(most) {
                    true => Ok(()),
                    false => Err(format!("it has {part} and is asked for {asked}")),
                }
            });

            println!("n{} let {} in within {:?}", place + 1, let_in.load(SeqCst), began.elapsed());
            assert!(let_in.load(SeqCst) > 0, "n{} lets nobody in", place + 1);
        });
    }
}
