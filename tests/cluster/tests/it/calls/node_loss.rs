//! Many calls are pending at once when a node is killed. `ROLLCALL_CALLS` sets their number.

use super::{Caller, PATIENT, TIMEOUT, wait_for_pending, with_window_of_one};
use crate::common::{ALL, size};
use rollcall_test_cluster::{
    Cluster,
    config::Options,
    deadline,
    mqtt::{Arrival, Connection, Version, subscribe, user_connect},
    open_files,
};
use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::{Arc, Barrier},
    thread,
    time::Instant,
};

const CALLS_PER_DEVICE: usize = 10;
/// Every behaviour occurs on every node.
const DEVICES_MIN: usize = 12;
/// The payload of the call that stops a device.
const LAST: &str = "last";

/// No device reads its socket before the kill, so all calls stay pending.
#[derive(Clone, Copy, PartialEq)]
enum Behaviour {
    Mqtt3,
    Mqtt5,
    /// Connects only after the kill. Its calls wait for that.
    Sleeps,
    /// Has a full window, and resumes its session on another connection after the kill.
    Moves,
}

fn behaviour(device: usize) -> Behaviour {
    [Behaviour::Mqtt3, Behaviour::Mqtt5, Behaviour::Sleeps, Behaviour::Moves][device % 4]
}

fn connect(device: usize, address: SocketAddr) -> Connection {
    let id = format!("d{device}");
    let connect = match behaviour(device) {
        Behaviour::Mqtt3 => user_connect(Version::V311, &id).persistent(false),
        Behaviour::Mqtt5 | Behaviour::Sleeps => user_connect(Version::V5, &id),
        Behaviour::Moves => with_window_of_one(&id),
    };
    let connect = connect.keep_alive(600);
    deadline::until(&id, TIMEOUT, || Connection::connect(address, &connect).map_err(|error| format!("{error:?}"))).0
}

/// Echoes calls until the last one, and returns the payloads of all that arrived on any connection.
fn serve(device: usize, mut first: Option<Connection>, survivor: SocketAddr) -> Vec<String> {
    let mut received = Vec::new();
    if let Some(mut connection) = first.take_if(|_| behaviour(device) == Behaviour::Moves) {
        connection.finish_sending();
        let packets = connection.to_the_end(TIMEOUT).unwrap();
        let calls = packets.iter().filter_map(|packet| packet.delivered(Version::V5));
        received.extend(calls.map(|call| String::from_utf8(call.payload).unwrap()));
    }

    loop {
        let mut connection = first.take().unwrap_or_else(|| {
            let mut connection = connect(device, survivor);
            let filter = format!("cmd/d{device}/+");
            connection.send(&subscribe(connection.version(), 1, &[(filter.as_str(), 1)])).unwrap();
            connection
        });

        while let Arrival::Packet(packet) = connection.next(TIMEOUT) {
            let Some(call) = packet.delivered(connection.version()) else { continue };
            let payload = String::from_utf8(call.payload).unwrap();

            // Writes to the killed node fail.
            let _ = connection.answer(&packet);
            let _ = connection.publish(&format!("{}/reply", call.topic), format!("d{device}:{payload}").as_bytes());
            if payload == LAST {
                return received;
            }

            received.push(payload);
        }
    }
}

#[test]
fn a_killed_node_causes_no_wrong_reply_and_no_false_not_sent() {
    let calls = size("ROLLCALL_CALLS").unwrap_or(DEVICES_MIN * CALLS_PER_DEVICE);
    let devices = (calls / CALLS_PER_DEVICE).max(DEVICES_MIN);
    assert!(open_files::raised() > calls + 3 * devices, "the limit of open files is too low");

    let mut cluster = Cluster::start(Options::server_defaults());
    let victim = cluster.leader();
    let survivors = cluster.others(victim);
    let killed = Arc::new(Barrier::new(devices + 1));
    let start_device = |device: usize| {
        let first = (behaviour(device) != Behaviour::Sleeps).then(|| {
            let mut connection = connect(device, cluster.nodes[device % 3].addresses.mqtt);
            connection.subscribe_at(&format!("cmd/d{device}/+"), 1).unwrap();
            connection
        });

        let killed = killed.clone();
        let survivor = cluster.nodes[survivors[device / 4 % 2]].addresses.mqtt;
        thread::spawn(move || {
            killed.wait();
            serve(device, first, survivor)
        })
    };

    let threads: Vec<_> = (0..devices).map(start_device).collect();
    cluster.assert_online(&ALL, "d0", true);

    let start_call = |cluster: &Cluster, number: usize, node: usize| {
        let device = number % devices;
        let options = format!("{PATIENT}&wait={}", behaviour(device) == Behaviour::Sleeps);
        (node, Caller::start(cluster, node, &format!("d{device}"), &options, &number.to_string()))
    };
    let mut callers: Vec<_> = (0..calls).map(|number| start_call(&cluster, number, number / devices % 3)).collect();
    wait_for_pending(&cluster, calls);
    let began = Instant::now();
    cluster.assert_online(&ALL, "d0", true);
    println!("{calls} calls are pending; three status queries took {:?}", began.elapsed());

    cluster.nodes[victim].kill();
    killed.wait();
    // These calls race with the elections and the reconnects.
    callers.extend((calls..calls + devices).map(|number| start_call(&cluster, number, survivors[number % 2])));
    let results: Vec<_> = callers.into_iter().map(|(node, caller)| (node, caller.summary())).collect();

    let mut received = Vec::new();
    for (device, thread) in threads.into_iter().enumerate() {
        let last = Caller::start(&cluster, survivors[0], &format!("d{device}"), &format!("{PATIENT}&wait=true"), LAST);
        assert_eq!(last.summary(), format!("200 answered d{device}:{LAST}"));
        received.push(thread.join().unwrap());
    }
    check(&results, &received, victim);
}

/// `results` has the caller's node and the summary for each call, and `received` the calls of each device.
fn check(results: &[(usize, String)], received: &[Vec<String>], victim: usize) {
    let mut tally = BTreeMap::<&str, usize>::new();
    let mut arrivals = 0;
    for (number, (node, summary)) in results.iter().enumerate() {
        let device = number % received.len();
        let payload = number.to_string();
        let copies = received[device].iter().filter(|one| **one == payload).count();
        let is_answered = *summary == format!("200 answered d{device}:{payload}");

        let may_be_interrupted = match behaviour(device) {
            Behaviour::Mqtt3 | Behaviour::Mqtt5 => device % 3 == victim,
            Behaviour::Sleeps => false,
            Behaviour::Moves => true,
        };

        let is_correct = match summary.split(' ').nth(1) {
            Some("answered") => is_answered && copies == 1,
            Some("not_sent") => copies == 0,
            Some("unknown") => copies <= 1 && may_be_interrupted,
            _ => copies <= 1 && *node == victim,
        };
        assert!(is_correct, "call {number} from node {node} arrived {copies} times at d{device}: {summary}");

        *tally.entry(if is_answered { "200 answered" } else { summary.as_str() }).or_default() += 1;
        arrivals += copies;
    }

    println!("{tally:#?}");
    assert_eq!(received.iter().map(Vec::len).sum::<usize>(), arrivals, "a call reached another device");

    for result in ["answered", "not_sent", "unknown"] {
        assert!(tally.keys().any(|summary| summary.contains(result)), "no call was {result}");
    }
}
