//! The program of one node after the other is replaced, under clients that connect, ask, publish and listen all the time: from
//! the release before to this one, back again, and forth again. Nothing acknowledged is lost, and no answer is wrong.
//!
//! `cargo xtask upgrade` builds the release before and names it in `ROLLCALL_BIN_BEFORE`. Without it all programs are the one
//! under test: a rolling restart under the same load. What does not belong here: bytes by themselves, which the crates that
//! own them keep.
//!
//! A release before the previous one is refused instead (`refused.rs`), and needs a full stop (`full_stop.rs`).
//!
//! `ROLLCALL_NODES` sets the size. With more nodes than replicas, the load includes devices with their own subscriptions.

mod devices;
mod full_stop;
pub(crate) mod load;
mod policies;
mod refused;
mod released_data;
mod stored;

use crate::common::{next_message, size};
use crate::mesh_security::{accepts_clear_text, single_node_without_a_secret, wait_until_clear_text_is_rejected};
use load::{Load, attempt};
use rollcall_test_cluster::mqtt::{Connect, Connection, Delivered, Version};
use rollcall_test_cluster::{Cluster, Options, binary, deadline};
use rollcall_test_cluster::{config::KEEP_WAY_BACK, mqtt::user_connect};
use std::collections::BTreeMap;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::time::Duration;

const STOPPED_WITHIN: Duration = Duration::from_secs(20);
const ARRIVES_WITHIN: Duration = Duration::from_secs(15);
/// A node of three answers all the time, on a busy machine as well.
const SILENCE_MAX: Duration = Duration::from_secs(6);
/// Messages for a client that is away, before its node's neighbour is replaced and after.
const PARKED: u32 = 20;

/// What the nodes are to hold over all steps.
struct Kept {
    step: usize,
    /// Retained messages by topic.
    retained: BTreeMap<String, String>,
}

fn publish(cluster: &Cluster, place: usize, topic: &str, payloads: impl Iterator<Item = String>, retain: bool) {
    let mut publisher: Option<Connection> = None;
    for payload in payloads {
        // While a group elects its leader, what is to be retained is refused, and the client sends it again.
        attempt("a message is acknowledged", || {
            let mut connection = match publisher.take() {
                Some(connection) => connection,
                None => load::connected(cluster.nodes[place].addresses.mqtt, "steps-publisher")?,
            };

            match connection.publish_acknowledged(topic, payload.as_bytes(), retain)? {
                code @ 0x80.. => return Err(format!("refused with {code:#x}")),
                _ => publisher = Some(connection),
            }

            Ok(())
        });
    }
}

/// Connects with the session that is there; true when there was one.
fn travel(cluster: &Cluster, place: usize, client: &str) -> (Connection, bool) {
    let connect = Connect { clean: false, ..user_connect(Version::V311, client) };
    attempt("a client is let in", || {
        let (connection, connack) = Connection::connect(cluster.nodes[place].addresses.mqtt, &connect)
            .map_err(|refused| format!("{refused:?}"))?;
        Ok((connection, connack.session_present))
    })
}

/// Topic and payload.
fn text_of(message: Delivered) -> (String, String) {
    (message.topic, String::from_utf8(message.payload).expect("a text"))
}

/// So many messages, as they come.
fn take(connection: &mut Connection, count: usize) -> Vec<(String, String)> {
    (0..count).map(|_| text_of(next_message(connection, ARRIVES_WITHIN))).collect()
}

/// Stops a node as planned and starts it with this program, while a client whose session is on another node is away.
fn replace(cluster: &mut Cluster, place: usize, program: Option<&Path>, kept: &mut Kept) {
    kept.step += 1;
    let step = kept.step;
    let parked = format!("parked-{step}");
    let topic = format!("upgrade/parked/{step}");
    let others = cluster.others(place);
    let (mut client, _) = travel(cluster, others[0], &parked);
    client.subscribe_at(&topic, 1).unwrap();
    client.disconnect().unwrap();
    publish(cluster, others[1], &topic, (0..PARKED / 2).map(|n| n.to_string()), false);

    cluster.nodes[place].terminate();
    let status = cluster.nodes[place].ended(STOPPED_WITHIN);
    assert!(status.success(), "step {step}: {} ended with {status}", cluster.nodes[place].name);
    cluster.nodes[place].set_program(program);
    cluster.nodes[place].start();
    cluster.wait_node_ready(place);

    // Its session comes to the node that has another program than the one that kept it.
    publish(cluster, place, &topic, (PARKED / 2..PARKED).map(|n| n.to_string()), false);
    let (mut client, present) = travel(cluster, place, &parked);
    assert!(present, "step {step}: the session of {parked} is lost");
    let got: Vec<String> = take(&mut client, PARKED as usize).into_iter().map(|(_, payload)| payload).collect();
    assert_eq!(got, (0..PARKED).map(|n| n.to_string()).collect::<Vec<_>>(), "step {step}: for {parked}");

    let kept_topic = format!("upgrade/kept/{place}");
    publish(cluster, place, &kept_topic, std::iter::once(step.to_string()), true);
    kept.retained.insert(kept_topic, step.to_string());
    for (place, node) in cluster.nodes.iter().enumerate() {
        let mut newcomer = load::connected(node.addresses.mqtt, "newcomer").unwrap();
        // A node may begin to send before its SUBACK.
        let before = newcomer.subscribe_at("upgrade/kept/+", 1).unwrap();
        let mut got: BTreeMap<_, _> =
            before.iter().filter_map(|packet| packet.delivered(Version::V5)).map(text_of).collect();
        got.extend(take(&mut newcomer, kept.retained.len() - got.len()));
        assert_eq!(got, kept.retained, "step {step}: retained, as n{} has it", place + 1);
    }
}

#[test]
fn a_single_node_without_a_secret_is_upgraded_and_rolled_back() {
    let before = binary::rollcall_before();
    let mut cluster = Cluster::start(Options { program: before.clone(), ..single_node_without_a_secret() });
    let can_roll_back = refused::has_serving_format(&cluster);
    publish(&cluster, 0, "upgrade/kept", std::iter::once("kept".to_owned()), true);

    let rounds = [(None, true), (before.as_deref(), false), (None, false)];
    for (program, keep_way_back) in rounds.into_iter().skip(if can_roll_back { 0 } else { 2 }) {
        let node = &mut cluster.nodes[0];
        node.terminate();
        node.ended(STOPPED_WITHIN);
        node.set_program(program);
        node.set_variable(KEEP_WAY_BACK.0, &keep_way_back.to_string());
        cluster.start_all();
    }

    wait_until_clear_text_is_rejected(&cluster);

    let mut reader = load::connected(cluster.nodes[0].addresses.mqtt, "reader").unwrap();
    let early = reader.subscribe_at("upgrade/kept", 1).unwrap();
    let early = early.iter().find_map(|packet| packet.delivered(Version::V5));
    assert_eq!(early.unwrap_or_else(|| next_message(&mut reader, ARRIVES_WITHIN)).payload, b"kept");
}

#[test]
fn an_empty_node_joins_members_of_the_release_before() {
    let mut cluster = Cluster::start(Options { program: binary::rollcall_before(), ..Options::beside_others() });
    if !refused::has_serving_format(&cluster) {
        return;
    }

    cluster.set_program_of_new_nodes(None);
    let fourth = cluster.add_node("n4");
    cluster.wait_node_ready(fourth);

    let _device = cluster.connect(0, "device");
    cluster.assert_online(&[fourth], "device", true);
}

#[test]
fn a_rolling_upgrade_loses_nothing_acknowledged_or_is_refused() {
    let before: Option<PathBuf> = binary::rollcall_before();
    let nodes = size("ROLLCALL_NODES").unwrap_or(3);
    let options = Options { nodes, program: before.clone(), ..Options::beside_others() };
    let is_scaled_out = nodes > usize::from(options.replicas);
    let mut cluster = Cluster::start(options);
    if !refused::has_serving_format(&cluster) {
        return refused::assert_upgrade_is_refused(cluster, before.as_deref());
    }

    let had_clear_text = accepts_clear_text(&cluster.nodes[0]);

    // Nodes of one release alone are what each round begins and ends with. The first keeps a way back.
    let rounds: &[(Option<&Path>, bool)] = match &before {
        Some(before) => &[(None, true), (Some(before), false), (None, false)],
        None => &[(None, false)],
    };

    let addresses: Vec<_> = cluster.nodes.iter().map(|node| node.addresses).collect();
    let load = Load::new(&addresses, cluster.offline_within());
    let mut kept = Kept { step: 0, retained: BTreeMap::new() };
    std::thread::scope(|scope| {
        let mut running = load.start(scope);
        if is_scaled_out {
            let load = &load;
            (0..nodes).for_each(|home| running.add(scope.spawn(move || devices::run(load, home))));
        }

        for (program, keep_way_back) in rounds {
            for place in 0..cluster.nodes.len() {
                cluster.nodes[place].unset_variable(KEEP_WAY_BACK.0);
                if *keep_way_back {
                    cluster.nodes[place].set_variable(KEEP_WAY_BACK.0, KEEP_WAY_BACK.1);
                }
                replace(&mut cluster, place, *program, &mut kept);
                running.still_goes_on();
            }

            if program.is_none() {
                let step = kept.step;
                if *keep_way_back {
                    assert_eq!(accepts_clear_text(&cluster.nodes[0]), had_clear_text, "step {step}");
                } else {
                    wait_until_clear_text_is_rejected(&cluster);
                }
            }
        }

        println!("{} programs replaced: {}", kept.step, running.ended());
    });

    assert!(load.sessions_lost() == 0, "{} sessions were lost", load.sessions_lost());
    assert!(load.longest_silence() < SILENCE_MAX, "no node answered for {:?}", load.longest_silence());

    // Alone, a node cannot learn the format from its cluster.
    cluster.nodes.iter_mut().for_each(|node| node.kill());
    cluster.nodes[0].start();
    let mesh = cluster.nodes[0].addresses.mesh;
    deadline::until("the mesh listens", STOPPED_WITHIN, || TcpStream::connect(mesh).map_err(|e| e.to_string()));
    assert!(!accepts_clear_text(&cluster.nodes[0]));
}
