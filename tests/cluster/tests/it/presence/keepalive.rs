//! Keep-alive: a client that falls silent is offline by one and a half times its keep-alive; others are left alone.

use crate::common::ALL;
use crate::presence::events::{events_until, number, text, watcher};
use rollcall_test_cluster::mqtt::{Connection, Version, kind, user_connect};
use rollcall_test_cluster::{Cluster, deadline};
use std::thread;
use std::time::{Duration, Instant};

const SOON: Duration = Duration::from_secs(20);
/// How much later than 1.5 times the keep-alive the end may come.
const ACCURACY: Duration = Duration::from_secs(1);

/// Over every transport and version.
fn a_silent_client_is_offline_by_one_and_a_half_times_its_keep_alive(cluster: &Cluster) {
    let mut watcher = watcher(cluster, 0, "watcher", "$events/client_disconnected", 1);
    let mut silent = Vec::new();
    for (number, version) in [Version::V31, Version::V311, Version::V5].into_iter().enumerate() {
        let connect = user_connect(version, &format!("silent-{number}")).keep_alive(2);
        silent.push((version, connect.client_id(), Instant::now(), cluster.connect_as(number, &connect)));

        let connect = user_connect(version, &format!("silent-ws-{number}")).keep_alive(2);
        let began = Instant::now();
        let mut connection = Connection::open_websocket(cluster.nodes[number].addresses.ws, version).unwrap();
        connection.introduce(&connect).unwrap();
        silent.push((version, connect.client_id(), began, connection));
    }

    let bound = Duration::from_secs(3);

    // Not too early: a client may be late by half its keep-alive.
    for (_, id, began, _) in &silent {
        for place in ALL {
            let answer = cluster.answer(place, id);
            assert!(
                answer.online || began.elapsed() >= bound,
                "{id}, {:?} after its CONNECT: {answer:?}",
                began.elapsed()
            );
        }
    }

    for (version, id, _, connection) in &mut silent {
        for packet in connection.to_the_end(SOON).unwrap() {
            assert_eq!((*version, packet.kind(), packet.body.first()), (Version::V5, kind::DISCONNECT, Some(&0x8d)));
        }
        cluster.wait_online(&ALL, id, false, SOON);
    }

    // From the log entry that made it online to the one that made it offline, by the cluster's own clock.
    let ends = events_until(&mut watcher, "silent-", SOON, |ends| ends.len() == silent.len());
    for end in &ends {
        assert_eq!(text(end, "reason"), "keepalive_timeout", "{end}");
        let lasted = Duration::from_millis(number(end, "disconnected_at") - number(end, "connected_at"));
        assert!((bound..bound + ACCURACY).contains(&lasted), "online for {lasted:?}: {end}");
    }
}

/// A client that says something again and again stays, for longer than it may be silent. One that a busy machine has made
/// silent for too long proves nothing, and comes again.
fn stays(cluster: &Cluster, place: usize, id: &str, say: fn(&mut Connection) -> Result<(), String>) {
    const KEEP_ALIVE_S: u16 = 1;

    let silent_at_most = Duration::from_millis(u64::from(KEEP_ALIVE_S) * 1_500);
    deadline::until(&format!("{id} keeps its word"), SOON * 2, || {
        let mut last = Instant::now();
        let connect = user_connect(Version::V5, id).keep_alive(KEEP_ALIVE_S);
        let connected = Connection::connect(cluster.nodes[place].addresses.mqtt, &connect);
        let (mut connection, _) = connected.map_err(|refused| format!("{refused:?}"))?;
        let mut is_heard = || {
            let before = std::mem::replace(&mut last, Instant::now());
            let now = Instant::now();
            say(&mut connection).map_err(|error| {
                assert!(before.elapsed() >= silent_at_most, "{id} was closed after {:?}: {error}", now - before);
                format!("it was silent for {:?} itself", before.elapsed())
            })
        };

        let began = Instant::now();
        while began.elapsed() < silent_at_most * 3 {
            is_heard()?;
            let next = Instant::now() + silent_at_most / 3;
            while Instant::now() < next {
                deadline::pause();
            }
        }

        let answer = cluster.ask(1, id)?;
        is_heard()?;
        assert!(answer.online, "{id} is there: {answer:?}");

        Ok(())
    });
}

fn a_client_that_pings_or_publishes_stays_and_keep_alive_0_never_ends(cluster: &Cluster) {
    let mut without = cluster.connect_as(2, &user_connect(Version::V311, "without").keep_alive(0));
    let epoch = cluster.answer(1, "without").epoch;

    thread::scope(|scope| {
        scope.spawn(|| stays(cluster, 0, "pinging", Connection::ping));
        scope.spawn(|| {
            stays(cluster, 1, "publishing", |client| client.publish_acknowledged("beat", b"1", false).map(drop))
        });
    });
    without.ping().unwrap();

    let answer = cluster.answer(1, "without");
    assert_eq!((answer.online, answer.epoch), (true, epoch));
}

#[test]
fn keep_alive_disconnects_only_silent_clients() {
    let cluster = Cluster::beside_others();
    a_silent_client_is_offline_by_one_and_a_half_times_its_keep_alive(&cluster);
    a_client_that_pings_or_publishes_stays_and_keep_alive_0_never_ends(&cluster);
}
