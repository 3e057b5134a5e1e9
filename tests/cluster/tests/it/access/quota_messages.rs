//! The quota over MQTT messages, at three nodes: what each version sees of it, and that no second has more than the limit.

use crate::common::{ALL, total};
use rollcall_test_cluster::mqtt::{Connection, Version, user_connect};
use rollcall_test_cluster::{Cluster, Options};
use std::net::SocketAddr;
use std::thread;
use std::time::{Duration, Instant};

const LIMIT: u32 = 1_000;
const BURST_PERCENT: u32 = 10;
const QUOTA_EXCEEDED: u8 = 0x97;
/// Grants have followed the demand by then.
const SETTLED_WITHIN: Duration = Duration::from_secs(3);
const MEASURED_FOR: Duration = Duration::from_secs(4);
/// Of the limit, while all ask for more; the machine may be busy.
const ADMITTED_MIN: f64 = 800.0;
/// Of the limit, for one client that waits for each answer: more than an even part, and far more than a burst a second.
const SLOWED_MIN: f64 = 500.0;

/// A message that was published, from before it was sent until after its PUBACK had come.
#[derive(Clone, Copy)]
struct Answered {
    sent: Instant,
    came: Instant,
    code: u8,
}

impl Answered {
    fn is_taken(&self) -> bool {
        self.code < 0x80
    }
}

/// Publishes as fast as PUBACKs come, and gives the answers once grants have settled.
fn publish(to: SocketAddr, version: Version, client_id: &str) -> Vec<Answered> {
    let (mut connection, _) = Connection::connect(to, &user_connect(version, client_id)).unwrap();
    let began = Instant::now();
    let mut answered = Vec::new();
    while began.elapsed() < SETTLED_WITHIN + MEASURED_FOR {
        let sent = Instant::now();
        let code = connection.publish_acknowledged("quota/1", b"p", false).unwrap();
        answered.push(Answered { sent, came: Instant::now(), code });
    }

    answered.retain(|one| one.sent - began >= SETTLED_WITHIN);
    answered
}

fn rate(answered: &[Answered]) -> f64 {
    answered.iter().filter(|one| one.is_taken()).count() as f64 / MEASURED_FOR.as_secs_f64()
}

/// The most that was surely taken within one second, wherever that second begins: sent and answered within it.
fn most_in_a_second(mut answered: Vec<Answered>) -> usize {
    answered.retain(Answered::is_taken);
    answered.sort_by_key(|one| one.sent);
    let within = |(place, first): (usize, &Answered)| {
        let end = first.sent + Duration::from_secs(1);
        answered[place..].iter().take_while(|one| one.sent < end).filter(|one| one.came <= end).count()
    };
    answered.iter().enumerate().map(within).max().unwrap_or(0)
}

fn dropped(cluster: &Cluster) -> f64 {
    ALL.iter().map(|place| total(cluster, *place, "rollcall_messages_dropped_total", "over_quota")).sum()
}

#[test]
fn the_message_rate_limit_is_enforced_and_signalled_per_mqtt_version() {
    let cluster =
        Cluster::start(Options { messages_per_second: LIMIT, ..Options::alone("measures rates against the quota") });
    let nodes: Vec<SocketAddr> = cluster.nodes.iter().map(|node| node.addresses.mqtt).collect();
    let most = (LIMIT + LIMIT * BURST_PERCENT / 100) as usize;

    let of_nodes: Vec<Vec<Answered>> = thread::scope(|scope| {
        let publishing: Vec<_> = nodes
            .iter()
            .enumerate()
            .map(|(place, to)| scope.spawn(move || publish(*to, Version::V5, &format!("p{place}"))))
            .collect();
        publishing.into_iter().map(|one| one.join().unwrap()).collect()
    });

    for (place, answered) in of_nodes.iter().enumerate() {
        println!("node {place}: {:.0} a second", rate(answered));
        let refused = answered.iter().filter(|one| !one.is_taken());
        assert!(refused.clone().count() > 0 && refused.clone().all(|one| one.code == QUOTA_EXCEEDED), "node {place}");
    }

    let all = of_nodes.concat();
    assert!(rate(&all) >= ADMITTED_MIN, "{:.0} a second", rate(&all));

    let fullest = most_in_a_second(all);
    println!("{fullest} in the fullest second, of {most}");
    assert!(fullest <= most, "{fullest} in one second, {most} allowed");

    // MQTT 3 has no words for it: nothing is refused, and the answer comes when there is room. 3.1.1 is in `slowed`.
    let answered = publish(nodes[2], Version::V31, "old");
    println!("MQTT 3.1: {:.0} a second", rate(&answered));
    assert!(rate(&answered) >= SLOWED_MIN, "MQTT 3.1: {:.0} a second", rate(&answered));
    assert!(most_in_a_second(answered) <= most);

    // Of QoS 0 nobody hears anything; what is too much is dropped and counted.
    let before = dropped(&cluster);
    let (mut connection, _) = Connection::connect(nodes[0], &user_connect(Version::V5, "q0")).unwrap();
    let began = Instant::now();
    let sent = 20 * LIMIT;
    for _ in 0..sent {
        connection.publish("quota/0", b"p").unwrap();
    }
    connection.ping().unwrap();
    let taken = f64::from(sent) - (dropped(&cluster) - before);
    let seconds = began.elapsed().as_secs_f64();
    println!("QoS 0: {taken} of {sent} taken in {seconds:.2} s");
    // Its grant may have been another's in the second before.
    assert!(taken > 0.0 && taken <= most as f64 * (seconds + 1.0), "{taken} of {sent} in {seconds:.2} s");
}
