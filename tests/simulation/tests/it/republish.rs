//! The real republish sink, from the rule to the subscriber, on a simulated cluster.

#![allow(clippy::unwrap_used, reason = "in a harness, a failure is the failure of the test")]

use rollcall_broker::BrokerConfig;
use rollcall_contracts::mutants::Mutant;
use rollcall_test_simulation::script::{
    Ack, Check, Client, Cluster, Connect, Received, Setup, catches, ensure, passes,
};
use rollcall_types::{NodeId, QoS};
use serde_json::json;
use std::collections::BTreeSet;

/// `ROLLCALL_TEST_REPUBLISH_SEEDS` overrides it.
const SEEDS: u64 = 2;
/// No fault strikes this node, so its clients stay connected.
const CLIENT_NODE: u64 = 1;
const PUBLISHERS: usize = 3;
const MESSAGES_PER_FAULT: usize = 8;
const DRAIN_TIMEOUT_MS: u64 = 20_000;
/// A new leader has started its sinks after this time.
const SINK_START_MS: u64 = 500;
/// Long enough for an election, and for the new leader to repeat the records in flight.
const OUTAGE_MS: u64 = 2500;

#[derive(Clone, Copy)]
enum Fault {
    Crash,
    Pause,
    Isolation,
    LeaderTransfer,
    Edit,
}

const FAULTS: [Fault; 5] = [Fault::Crash, Fault::Pause, Fault::Isolation, Fault::LeaderTransfer, Fault::Edit];

fn setup(seed: u64) -> Setup {
    Setup { seed, nodes: 3, partitions: 2, integration: true, ..Setup::default() }
}

/// Republishes `FROM/…` as the retained `TO/CLIENT`. Each call changes the settings, and so restarts the sink.
fn put_sink(c: &mut Cluster, from: &str, to: &str, ordered: bool) {
    let sink = json!({
        "type": "republish", "topic": format!("{to}/${{clientid}}"), "value": "${payload.n}", "retain": true,
        "ordered": ordered, "content_type": c.now().to_string(),
    });
    c.put_resource("sinks", to, &sink);
    c.put_resource("rules", to, &json!({"sql": format!("SELECT payload AS n FROM '{from}/#'"), "sinks": [to]}));
}

fn subscriber(c: &mut Cluster, connect: Connect, filter: &str) -> Client {
    let client = c.connect(CLIENT_NODE, connect);
    c.subscribe(&client, filter, QoS::ExactlyOnce);
    client
}

fn move_inbox_leaders(c: &mut Cluster, to: u64) {
    for node in c.world.others(to) {
        c.world.on(node, |replication| async move {
            for group in replication.groups().handles() {
                if group.id().as_inbox_group().is_some() {
                    group.transfer_leadership(NodeId(to), u64::MAX).await;
                }
            }
        });
    }

    c.run(SINK_START_MS);
}

fn inject(c: &mut Cluster, fault: Fault, leader: u64, ordered: bool) {
    match fault {
        Fault::Crash => c.kill(leader),
        Fault::Pause => c.freeze(leader),
        Fault::Isolation => c.isolate(leader),
        Fault::LeaderTransfer => return move_inbox_leaders(c, CLIENT_NODE),
        Fault::Edit => return put_sink(c, "in", "out", ordered),
    }

    c.run(OUTAGE_MS);
    c.heal();
    c.thaw(leader);
    c.world.start_all();
    c.until("the node is ready", |c| c.is_ready(leader));
}

/// Returns the payloads from one publisher, in the order of their arrival.
fn numbers(received: &[Received], publisher: usize) -> Vec<usize> {
    let own = received.iter().filter(|message| message.topic.ends_with(&format!("/p{publisher}")));
    own.map(|message| message.payload.parse().unwrap()).collect()
}

/// Checks that the members of a subscription together get `0..count` from each publisher.
fn check_subscription(c: &mut Cluster, name: &str, members: &[Client], count: usize, qos: QoS) -> Check {
    for publisher in 0..PUBLISHERS {
        let read = || -> Vec<_> { members.iter().flat_map(|one| numbers(&one.received(), publisher)).collect() };
        c.within(DRAIN_TIMEOUT_MS, name, |_| BTreeSet::from_iter(read()).len() == count)
            .map_err(|error| format!("{error} has {:?}", read()))?;

        let mut arrived = read();
        let mut seen = BTreeSet::new();
        if qos == QoS::AtLeastOnce {
            arrived.retain(|number| seen.insert(*number));
        }

        if members.len() > 1 {
            arrived.sort_unstable();
        }

        ensure(arrived.into_iter().eq(0..count), format!("{name} receives {:?} from p{publisher}", read()))?;
    }

    Ok(())
}

/// Each fault strikes the leader of a chain of two sinks while records are in flight.
fn survives(c: &mut Cluster, faults: &[Fault], qos: QoS, ordered: bool) -> Check {
    put_sink(c, "in", "out", ordered);
    put_sink(c, "out", "end", true);

    let clean = subscriber(c, Connect::clean("clean"), "out/#");
    let subscriptions = [
        ("the clean session", vec![clean.clone()]),
        ("the persistent session", vec![subscriber(c, Connect::persistent("persistent"), "out/#")]),
        ("the share", ["a", "b"].map(|id| subscriber(c, Connect::persistent(id), "$share/g/out/#")).to_vec()),
        ("the end of the chain", vec![subscriber(c, Connect::persistent("end"), "end/#")]),
    ];

    let publishers: Vec<_> =
        (0..PUBLISHERS).map(|number| c.connect(CLIENT_NODE, Connect::persistent(&format!("p{number}")))).collect();
    let mut chance = c.world.chance();
    let mut count = 0_usize;
    for fault in faults {
        let leader = chance.between(2, 3);
        let mut acks = Vec::new();
        move_inbox_leaders(c, leader);

        for _ in 0..MESSAGES_PER_FAULT {
            c.run(chance.below(15));
            acks.extend(publishers.iter().map(|client| client.publish("in/x", &count.to_string(), qos)));
            count += 1;
        }

        // A record that has just arrived is still in the spool, so the next leader sends it again.
        let before = clean.received().len();
        c.until("a record arrives", |_| clean.received().len() > before);
        inject(c, *fault, leader, ordered);
        c.until("the publishes are acknowledged", |_| acks.iter().all(Ack::is_acked));
    }

    // The second pass finds late duplicates.
    for wait_ms in [0, SINK_START_MS] {
        c.run(wait_ms);
        subscriptions.iter().try_for_each(|(name, members)| check_subscription(c, name, members, count, qos))?;
    }

    let reader = subscriber(c, Connect::clean("reader"), "out/#");
    let last = (count - 1).to_string();
    c.expect_payloads(&reader, &[last.as_str(); PUBLISHERS])
}

#[test]
fn no_seed_loses_or_reorders_a_message_or_repeats_one_at_qos_2() {
    let seeds = std::env::var("ROLLCALL_TEST_REPUBLISH_SEEDS").map_or(SEEDS, |seeds| seeds.parse().unwrap());
    for seed in 0..seeds {
        let qos = if seed % 3 == 2 { QoS::AtLeastOnce } else { QoS::ExactlyOnce };
        let mut faults = FAULTS;
        faults.rotate_left(seed as usize % FAULTS.len());
        passes(setup(seed), |c| survives(c, &faults, qos, seed & 1 == 0));
    }
}

#[test]
fn a_slow_subscriber_loses_nothing_and_delays_no_other_topic() {
    const QUEUE: usize = 40;
    const BACKLOG: usize = 4 * QUEUE;

    let broker = BrokerConfig { client_queue_messages: QUEUE, ..BrokerConfig::default() };
    catches(Mutant::CursorBeforeSinkAcknowledges, Setup { broker, ..setup(0) }, |c| {
        put_sink(c, "in", "out", true);
        move_inbox_leaders(c, 2);

        let mut connect = Connect::clean("slow");
        connect.0.receive_maximum = 1;

        let slow = subscriber(c, connect, "out/p0");
        let fast = subscriber(c, Connect::clean("fast"), "out/p1");
        let [busy, quiet] = ["p0", "p1"].map(|id| c.connect(CLIENT_NODE, Connect::clean(id)));

        slow.limit_acknowledgements(0);
        (0..BACKLOG).for_each(|number| c.publish(&busy, "in/x", &number.to_string(), QoS::AtLeastOnce));
        c.publish(&quiet, "in/x", "0", QoS::AtLeastOnce);
        c.expect_payloads(&fast, &["0"])?;
        move_inbox_leaders(c, 3);

        c.within(DRAIN_TIMEOUT_MS, "the backlog arrives", |c| {
            slow.limit_acknowledgements(usize::from(c.now().is_multiple_of(20)));
            BTreeSet::from_iter(slow.payloads()).len() == BACKLOG
        })
    });
}
