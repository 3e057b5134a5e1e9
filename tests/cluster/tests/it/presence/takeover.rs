//! One client id, one owner: a newer connection displaces the older one, wherever both are.

use crate::common::{ALL, assert_closed};
use rollcall_test_cluster::mqtt::{Arrival, Connection, Version, user_connect};
use rollcall_test_cluster::{Cluster, deadline};
use std::{collections::BTreeMap, time::Duration};

const SOON: Duration = Duration::from_secs(5);
const TAKEN_OVER: u8 = 0x8e;
const ROUNDS: usize = 200;

/// At most one owner in the cluster, and the loser hears why.
fn a_newer_connection_displaces_the_older_one_on_the_same_and_on_another_node(cluster: &Cluster) {
    for version in [Version::V31, Version::V311, Version::V5] {
        for (old_place, new_place) in [(0, 0), (0, 1), (2, 0), (1, 2)] {
            let connect = user_connect(version, "contested");
            let mut old = cluster.connect_as(old_place, &connect);
            let mut new = cluster.connect_as(new_place, &connect);
            assert_closed(&mut old, TAKEN_OVER, SOON);
            cluster.assert_online(&ALL, "contested", true);

            new.ping().unwrap();
            assert_eq!(
                cluster.ask(old_place, "contested").unwrap().node.as_deref(),
                Some(cluster.nodes[new_place].name.as_str())
            );

            new.disconnect().unwrap();
        }
    }
}

/// No round wedges the id, and nobody is displaced but by a newer connection.
fn two_hundred_takeovers_across_nodes_leave_one_owner_after_each(cluster: &Cluster) {
    let version_of = |round: usize| if round.is_multiple_of(2) { Version::V5 } else { Version::V311 };
    let mut epoch = 0;
    let mut held = cluster.connect_as(0, &user_connect(version_of(0), "wanderer"));
    for round in 1..=ROUNDS {
        let place = round % 3;
        let newer = cluster.connect_as(place, &user_connect(version_of(round), "wanderer"));
        let answer = cluster.ask((round + 1) % 3, "wanderer").unwrap();
        assert!(answer.online, "round {round}: {answer:?}");
        assert_eq!(answer.node.as_deref(), Some(cluster.nodes[place].name.as_str()), "round {round}");
        assert!(answer.epoch.unwrap() > epoch, "round {round}: {answer:?} after epoch {epoch}");

        epoch = answer.epoch.unwrap();
        let mut older = std::mem::replace(&mut held, newer);
        assert_closed(&mut older, TAKEN_OVER, SOON);
    }

    held.ping().unwrap();
    cluster.assert_online(&ALL, "wanderer", true);
}

/// At once from several nodes; a client sees at most a delay, and exactly one stays.
fn of_many_connections_at_once_exactly_one_stays_and_it_is_the_owner_on_record(cluster: &Cluster) {
    for round in 0..10 {
        let id = format!("rush-{round}");
        let mut connections: Vec<(usize, Option<Connection>)> = std::thread::scope(|scope| {
            let threads: Vec<_> = (0..6)
                .map(|number| {
                    let to = cluster.nodes[number % 3].addresses.mqtt;
                    let connect = user_connect(Version::V5, &id);
                    scope.spawn(move || (number % 3, Connection::connect(to, &connect).ok().map(|(c, _)| c)))
                })
                .collect();

            threads.into_iter().map(|thread| thread.join().unwrap()).collect()
        });

        let alive: Vec<usize> = deadline::until(&format!("one of {id} stays"), SOON, || {
            let alive: Vec<usize> = connections
                .iter_mut()
                .filter_map(|(place, connection)| {
                    connection.as_mut().is_some_and(|c| c.ping().is_ok()).then_some(*place)
                })
                .collect();

            if alive.len() == 1 { Ok(alive) } else { Err(format!("alive at {alive:?}")) }
        });

        let answer = cluster.ask((alive[0] + 1) % 3, &id).unwrap();
        assert!(answer.online);
        assert_eq!(answer.node.as_deref(), Some(cluster.nodes[alive[0]].name.as_str()));
    }
}

/// The late end of an old connection changes nothing for the new one.
fn the_late_end_of_an_old_connection_does_not_end_the_new_one(cluster: &Cluster) {
    for round in 0..20 {
        let old = cluster.connect(round % 3, "reborn");
        let _new = cluster.connect((round + 1) % 3, "reborn");
        drop(old);
        deadline::holds("reborn stays online", Duration::from_millis(100), || {
            let answer = cluster.ask((round + 2) % 3, "reborn")?;
            if answer.online { Ok(()) } else { Err(format!("{answer:?}")) }
        });
    }
}

/// The usual way to tell whether a device is there: a retained will, and a retained message after each CONNACK.
#[test]
fn after_a_takeover_the_old_will_precedes_the_messages_of_the_new_connection() {
    const DEVICES: usize = 200;

    let cluster = Cluster::beside_others();
    let mut watcher = cluster.connect(2, "state-watcher");
    watcher.subscribe_at("state/+", 1).unwrap();

    let connect = |device: usize| {
        user_connect(Version::V5, &format!("state-{device}")).will(&format!("state/{device}"), "offline", 0, true)
    };
    let mut held = Vec::new();
    for device in 0..DEVICES {
        let mut first = cluster.connect_as(device % 3, &connect(device));
        assert_eq!(first.publish_acknowledged(&format!("state/{device}"), b"online", true), Ok(0));
        held.push(first);
    }

    // All come again at once, elsewhere, and say so without waiting for CONNACK.
    for device in 0..DEVICES {
        let mut again = Connection::open(cluster.nodes[(device + 1) % 3].addresses.mqtt, Version::V5).unwrap();
        again.send(&connect(device).bytes()).unwrap();
        again.begin_publish(&format!("state/{device}"), b"online", true).unwrap();
        held.push(again);
    }

    let mut last = BTreeMap::new();
    let told = |from: &mut Connection, last: &mut BTreeMap<String, Vec<u8>>, within| match from.next(within) {
        Arrival::Packet(packet) => last.extend(packet.publish(Version::V5)),
        other => panic!("{other:?} after {last:?}"),
    };

    // Each device says twice that it is there, and its will comes once in between.
    (0..3 * DEVICES).for_each(|_| told(&mut watcher, &mut last, SOON));

    let online: BTreeMap<_, _> = (0..DEVICES).map(|device| (format!("state/{device}"), b"online".to_vec())).collect();
    assert_eq!(last, online, "the last word that a subscriber hears");

    let mut later = cluster.connect(0, "state-later");
    later.subscribe_at("state/+", 1).unwrap();

    let mut retained = BTreeMap::new();
    (0..DEVICES).for_each(|_| told(&mut later, &mut retained, SOON));
    assert_eq!(retained, online, "what is retained");
}

#[test]
fn a_client_id_has_one_owner() {
    let cluster = Cluster::beside_others();
    a_newer_connection_displaces_the_older_one_on_the_same_and_on_another_node(&cluster);
    two_hundred_takeovers_across_nodes_leave_one_owner_after_each(&cluster);
    of_many_connections_at_once_exactly_one_stays_and_it_is_the_owner_on_record(&cluster);
    the_late_end_of_an_old_connection_does_not_end_the_new_one(&cluster);
}
