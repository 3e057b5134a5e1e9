//! What enters an inbox: its part of a shared subscription, retained messages, and no more than its limit.

use super::devices::{
    WITHIN, arrive, assert_gets, next_packet, number_of, persistent, publish, resume, subscribed, take,
};
use crate::common::{ALL, call, next_message, parsed, total};
use rollcall_test_cluster::config::OPERATOR;
use rollcall_test_cluster::mqtt::{Arrival, Connection, Version, kind, subscribe};
use rollcall_test_cluster::{Cluster, Options, deadline};
use serde_json::Value;
use std::ops::Range;
use std::time::Duration;

/// Messages that an inbox holds here.
const ROOM: u16 = 40;
/// More than an inbox holds.
const RETAINED: u16 = 100;
/// How long to listen to one member before the next.
const LOOK: Duration = Duration::from_millis(10);

fn cluster() -> Cluster {
    Cluster::start(Options {
        limits: &[("client_queue_messages", ROOM as u32)],
        variables: &[("ROLLCALL_LIMITS__QUEUE_FULL", "drop_newest")],
        ..Options::beside_others()
    })
}

/// The members get these numbers between them, each once. Gives how many each got.
#[track_caller]
fn assert_share(members: &mut [Connection], numbers: Range<u16>) -> Vec<usize> {
    let mut heard = vec![Vec::new(); members.len()];
    let mut all = deadline::until("the members get all", WITHIN, || {
        for (member, heard) in members.iter_mut().zip(&mut heard) {
            while let Arrival::Packet(packet) = member.next(LOOK) {
                member.answer(&packet).unwrap();
                heard.extend(packet.delivered(member.version()).as_ref().map(number_of));
            }
        }

        Some(heard.concat()).filter(|all| all.len() >= numbers.len()).ok_or_else(|| format!("{heard:?}"))
    });

    all.sort_unstable();
    assert_eq!(all, numbers.collect::<Vec<_>>(), "{heard:?}");

    heard.iter().map(Vec::len).collect()
}

fn a_full_inbox_keeps_its_oldest_messages_counts_the_rest_and_goes_on(cluster: &Cluster) {
    let device = persistent(Version::V5, "full");
    subscribed(cluster, 0, &device, "flood", 1).disconnect().unwrap();
    publish(cluster, 1, "flood", 1, 0..ROOM + 7);
    deadline::until("each drop is counted once in the cluster", WITHIN, || {
        let dropped = ALL.map(|place| total(cluster, place, "rollcall_messages_dropped_total", "\"queue_full\""));
        if dropped.iter().sum::<f64>() == 7.0 { Ok(()) } else { Err(format!("{dropped:?}")) }
    });

    let mut back = resume(cluster, 2, &device);
    assert_gets(&mut back, 0..ROOM);

    // A client that takes its messages misses none, however many they are.
    std::thread::scope(|scope| {
        scope.spawn(|| publish(cluster, 1, "flood", 1, 100..100 + 5 * ROOM));
        assert_gets(&mut back, 100..100 + 5 * ROOM);
    });
}

fn a_session_that_is_away_is_seen_and_ended_from_any_node(cluster: &Cluster) {
    let [deleted, cleaned] = ["deleted", "cleaned"].map(|id| persistent(Version::V311, id));
    for device in [&deleted, &cleaned] {
        subscribed(cluster, 0, device, "old", 1).disconnect().unwrap();
    }

    publish(cluster, 0, "old", 1, 0..3);
    for place in ALL {
        let listed = parsed(&call(cluster, (place, OPERATOR), "GET", "clients/deleted/subscriptions", &Value::Null));
        assert_eq!(listed["subscriptions"][0]["filter"], "old");
    }

    let answer = call(cluster, (1, OPERATOR), "DELETE", "clients/deleted?delete_session=true", &Value::Null);
    assert_eq!(answer.status, 204, "{}", answer.text());

    cluster.connect(1, "cleaned").disconnect().unwrap();
    for device in [&deleted, &cleaned] {
        let (mut back, present) = arrive(cluster, 2, device);
        assert!(!present, "{}", device.client_id());
        assert_eq!(back.subscribe_at("new", 1), Ok(Vec::new()));
        publish(cluster, 0, "old", 1, 3..4);
        publish(cluster, 0, "new", 1, 4..5);
        assert_gets(&mut back, 4..5);
    }
}

fn retained_messages_are_owed_from_the_suback_on(cluster: &mut Cluster) {
    let mut publisher = cluster.connect(1, "keeper");
    for number in 0..RETAINED {
        let code = publisher.publish_acknowledged(&format!("kept/{number}"), number.to_string().as_bytes(), true);
        assert!(matches!(code, Ok(..0x80)), "{code:?}");
    }
    let device = persistent(Version::V5, "newcomer");
    let (mut first, _) = arrive(cluster, 0, &device);
    first.send(&subscribe(Version::V5, 1, &[("kept/+", 1)])).unwrap();
    while next_packet(&mut first).kind() != kind::SUBACK {}
    cluster.nodes[0].kill();

    let mut back = resume(cluster, 2, &device);
    let messages: Vec<_> = (0..RETAINED).map(|_| next_message(&mut back, WITHIN)).collect();
    assert!(messages.iter().all(|message| message.retain && message.qos == 1), "{messages:?}");
    let mut numbers: Vec<_> = messages.iter().map(number_of).collect();
    numbers.sort_unstable();
    assert_eq!(numbers, (0..RETAINED).collect::<Vec<_>>());
    publish(cluster, 1, "kept/live", 1, RETAINED..RETAINED + 1);
    assert_eq!(take(&mut back, 1), [RETAINED]);
}

#[test]
fn an_inbox_enforces_its_limit_expires_and_receives_retained_messages() {
    let mut cluster = cluster();
    a_full_inbox_keeps_its_oldest_messages_counts_the_rest_and_goes_on(&cluster);
    a_session_that_is_away_is_seen_and_ended_from_any_node(&cluster);
    retained_messages_are_owed_from_the_suback_on(&mut cluster);
}

#[test]
fn persistent_group_members_share_messages_and_take_over_those_of_a_leaving_member() {
    const GROUP: &str = "$share/g/jobs";
    let mut cluster = cluster();
    let workers = ALL.map(|place| persistent(Version::V5, &format!("worker-{place}")));
    let mut members = ALL.map(|place| subscribed(&cluster, place, &workers[place], GROUP, 1));
    publish(&cluster, 1, "jobs", 1, 0..30);
    let counts = assert_share(&mut members, 0..30);
    assert!(!counts.contains(&0), "no member is left out: {counts:?}");

    // With nobody there the work waits, and the first to come back gets all of it.
    members.into_iter().for_each(|member| member.disconnect().unwrap());
    publish(&cluster, 2, "jobs", 1, 30..45);
    let mut survivor = [resume(&cluster, 1, &workers[2])];
    assert_share(&mut survivor, 30..45);

    // A member acknowledges nothing, and its node dies.
    let mut doomed = subscribed(&cluster, 0, &persistent(Version::V5, "doomed"), GROUP, 1);
    publish(&cluster, 2, "jobs", 1, 45..65);
    assert_eq!(next_packet(&mut doomed).kind(), kind::PUBLISH);
    cluster.nodes[0].kill();
    assert_share(&mut survivor, 45..65);
}
