//! A republish sink loses its leader while messages are in flight.

use super::{await_sink, connect, get, inbox_leader, start};
use crate::inboxes::devices::WITHIN;
use crate::rules::{client::Client, put_rule};
use rollcall_test_cluster::mqtt::Publish;
use rollcall_test_cluster::{Options, deadline};
use serde_json::json;

/// Enough for the leader of any inbox group to have a backlog.
const PUBLISHERS: usize = 12;
const MESSAGES_EACH: usize = 30;
const TOTAL: usize = PUBLISHERS * MESSAGES_EACH;

fn numbers(client: &mut Client, count: usize) -> Vec<usize> {
    client.take(count).into_iter().map(|one| serde_json::from_slice(&one.payload).unwrap()).collect()
}

#[test]
fn qos_2_reaches_each_subscription_and_a_further_sink_exactly_once() {
    let mut cluster = start(Options::beside_others());
    let sink = |topic: &str, enabled: bool, ordered: bool| json!({"type": "republish", "topic": topic, "value": "${payload.n}", "qos": 2, "ordered": ordered, "enabled": enabled});
    connect(&cluster, "first", "FOREACH payload.list DO item AS n FROM 'in'", &sink("out", false, false));
    connect(&cluster, "further", "SELECT payload AS n FROM 'out'", &sink("end", false, true));

    let expected = Vec::from_iter(0..TOTAL);
    for (index, list) in expected.chunks(MESSAGES_EACH).enumerate() {
        let message = Publish::new("in", json!({"list": list}).to_string()).at(1, 1);
        Client::clean(&cluster, 0, &format!("meter-{index}")).publish(message);
    }

    let leader = inbox_leader(&cluster);
    let survivors = [1, 2].map(|step| (leader + step) % 3);
    let mut plain =
        [Client::clean(&cluster, survivors[0], "clean"), Client::persistent(&cluster, survivors[1], "persistent")]
            .map(|client| client.subscribed("out", 2, &[]));

    let shared = [
        survivors.map(|place| Client::clean(&cluster, place, &format!("a{place}")).subscribed("$share/a/out", 2, &[])),
        survivors
            .map(|place| Client::persistent(&cluster, place, &format!("b{place}")).subscribed("$share/b/out", 2, &[])),
    ];

    put_rule(&cluster, "sinks/first", &sink("out", true, false));
    plain[0].await_messages(TOTAL / 2);
    cluster.nodes[leader].kill();
    plain.iter_mut().for_each(|client| client.await_messages(TOTAL));
    cluster.start_all();
    await_sink(&cluster, "first", WITHIN, |status| status["delivered"] == TOTAL && status["pending"] == 0);

    for client in &mut plain {
        let mut received = numbers(client, TOTAL);
        // A stable sort by publisher keeps each one's order.
        received.sort_by_key(|number| number / MESSAGES_EACH);
        assert_eq!(received, expected);
    }
    for mut members in shared {
        let mut received = Vec::new();
        deadline::until("the members have all messages", WITHIN, || {
            received.extend(members.iter_mut().flat_map(|member| numbers(member, 0)));
            (received.len() >= TOTAL).then_some(()).ok_or_else(|| received.len().to_string())
        });

        received.sort_unstable();
        assert_eq!(received, expected);
    }
    assert_eq!(get(&cluster, survivors[0], "sinks/further/status")["accepted"], TOTAL);
}
