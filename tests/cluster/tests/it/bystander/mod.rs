//! Counts what a device costs the mesh, and checks that it costs nothing at a bystander: a node without replicas or clients.
//!
//! The default is the smallest cluster with a bystander. `ROLLCALL_NODES`, `ROLLCALL_PARTITIONS` and `ROLLCALL_DEVICES` set
//! another size, as `cargo xtask fleet bystander` does. A cluster without a bystander only prints its counts.

mod devices;

use crate::common::{call, parsed, size, total};
use crate::meter::{Meter, Traffic};
use devices::{Devices, PROFILES, Profile};
use rollcall_test_cluster::config::OPERATOR;
use rollcall_test_cluster::mqtt::Connection;
use rollcall_test_cluster::{Cluster, Options, open_files, tools};
use serde_json::Value;
use std::time::{Duration, Instant};

/// The server's default. A node reconciles twice per lease, and each idle period must include one such round.
const LEASE_MS: u64 = 5_000;
/// For each node and profile. A node announces a pattern only after its first 16 subscriptions.
const RESIDENTS: usize = 18;
/// Longer than the interval of every periodic request.
const IDLE_PERIOD: Duration = Duration::from_secs(3);
const SCALED_IDLE_PERIOD: Duration = Duration::from_secs(10);
/// Catches traffic that contains no client id. Broadcast feeds and routes cost over 350 bytes.
const BYSTANDER_BYTES_PER_DEVICE_MAX: f64 = 20.0;
/// The traffic is encrypted, so a client id shows by its size. This one exceeds the variation of the idle traffic.
const LONG_ID_BYTES: usize = 30_000;
/// A filter of more than 1 KiB has no pattern, so subscribers have shorter ids. Those of one profile add up to a long one.
const SUBSCRIBER_ID_BYTES: usize = 900;
/// The interval of the largest periodic request, so that the idle rate includes it exactly once.
const ARCHIVE_PULL_INTERVAL: Duration = Duration::from_secs(5);
/// More than a node reconciles in one round.
const FEW_CONNECTIONS: usize = 64;
const ADDED_CONNECTIONS: usize = 400;
/// Allows for one more round in the period. A periodic query for each connection costs about 10 bytes per second.
const IDLE_BYTES_PER_SECOND_MAX: f64 = 3.0;
/// A busy machine only adds bytes and time, so the best of this many measurements counts.
const ATTEMPTS_MAX: usize = 6;
const REPLIES: [&str; 4] = ["CONNACK", "SUBACK", "PUBACK and delivery", "CONNACK after a will"];
/// Half of the shortest timeout for another node's response. The freeze must add less to the best attempt.
const DELAY_MAX: Duration = Duration::from_millis(125);
/// The timeout of a will's flush. Every attempt must take less.
const REPLY_MAX: Duration = Duration::from_secs(3);

#[test]
fn a_bystander_does_no_work_for_other_nodes_clients_and_delays_none() {
    let has_tools = tools::namespaces() && tools::program("python3");
    if !tools::available("the bystander count", "root, `ip netns` and python3", has_tools) {
        return;
    }

    let devices = size("ROLLCALL_DEVICES").unwrap_or(30);
    assert!(open_files::raised() > devices + 2 * ADDED_CONNECTIONS, "raise the limit of open files with ulimit -n");

    let nodes = size("ROLLCALL_NODES");
    let partitions = size("ROLLCALL_PARTITIONS").unwrap_or(1);
    let cluster = Cluster::in_namespaces(Options {
        nodes: nodes.unwrap_or(4),
        partitions: partitions.try_into().unwrap(),
        lease_ms: LEASE_MS,
        messages_per_second: 0,
        limits: &[("topic_bytes_max", 0)],
        ..Options::alone("measures reply times")
    });

    let bystander = find_bystander(&cluster);
    assert!(bystander.is_some() || nodes.is_some(), "the default cluster has no bystander");

    let hosts: Vec<usize> = (0..cluster.nodes.len()).filter(|node| Some(*node) != bystander).collect();

    // These stay connected, so that the costs which a fleet pays only once are not counted.
    let mut residents = Vec::new();
    for (index, profile) in PROFILES.into_iter().enumerate() {
        let count = RESIDENTS * hosts.len();
        residents.push(Devices::connect(&cluster, &hosts, &format!("steady{index}"), count, profile));
        residents[index].subscribe();
    }

    // On a busy machine, the logins above can stall a node for long enough to start a relay.
    cluster.wait_direct_links();

    let mut scenario = Scenario {
        meter: Meter::start(&cluster, bystander.unwrap_or(0)),
        backend: cluster.connect(hosts[0], "backend"),
        period: if nodes.is_some() { SCALED_IDLE_PERIOD } else { IDLE_PERIOD },
        cluster: &cluster,
        hosts,
    };

    scenario.count_devices(devices, bystander);
    if let Some(bystander) = bystander {
        scenario.assert_no_client_id_arrives();
        residents.extend(scenario.assert_idle_traffic_is_flat(bystander));
        scenario.assert_frozen_node_delays_nothing(bystander);
    }
}

fn find_bystander(cluster: &Cluster) -> Option<usize> {
    let listed = parsed(&call(cluster, (0, OPERATOR), "GET", "nodes", &Value::Null));
    let member = listed["nodes"].as_array()?.iter().rfind(|node| node["partitions"] == 0 && node["votes"] == false)?;
    cluster.nodes.iter().position(|node| member["name"] == node.name)
}

struct Scenario<'a> {
    cluster: &'a Cluster,
    /// All nodes except the bystander.
    hosts: Vec<usize>,
    meter: Meter,
    backend: Connection,
    period: Duration,
}

impl Scenario<'_> {
    fn idle(&mut self) -> Traffic {
        self.meter.measure(|| (), self.period)
    }

    fn count_devices(&mut self, count: usize, bystander: Option<usize>) {
        let cluster = self.cluster;
        let has_bystander = bystander.is_some();
        let relayed_calls = || total(cluster, bystander.unwrap_or(0), "rollcall_mesh_relayed_total", "through");
        let relayed_before = relayed_calls();

        let mut measured = Vec::new();
        for (index, profile) in PROFILES.into_iter().enumerate() {
            let work =
                || run_devices(cluster, &self.hosts, &mut self.backend, &format!("device{index}"), count, profile);
            measured.push((profile, self.meter.measure(work, self.period / 8)));
        }

        // Last, so that bytes which reach the bystander late are counted too.
        let idle = self.idle();
        let count = count as f64;
        println!("{} nodes, idle mesh: {:.0} bytes/s", self.cluster.nodes.len(), idle.mesh_bytes / idle.seconds);

        for (profile, traffic) in measured {
            let session = if profile.is_persistent { "persistent" } else { "clean" };
            let cost = traffic.beyond(idle);
            let bytes = cost.mesh_bytes / count;
            println!("{session}, devices/ID/{}: {bytes:.0} mesh bytes per device", profile.level);

            if has_bystander {
                println!("  at the bystander: {:.0} bytes", cost.watched_bytes / count);
            }
        }

        if has_bystander {
            let total = self.meter.total();
            let relayed = relayed_calls() - relayed_before;

            // The idle rate is an estimate, so the traffic of one idle period is tolerated.
            let bytes = (total.beyond(idle).watched_bytes - idle.watched_bytes) / (count * PROFILES.len() as f64);
            assert!(
                bytes <= BYSTANDER_BYTES_PER_DEVICE_MAX,
                "the bystander received {bytes:.0} bytes per device, and relayed {relayed} calls"
            );
        }
    }

    fn assert_no_client_id_arrives(&mut self) {
        let cluster = self.cluster;
        let hosts = &self.hosts;
        let long = "x".repeat(LONG_ID_BYTES);
        let subscriber = "y".repeat(SUBSCRIBER_ID_BYTES);
        let threshold = LONG_ID_BYTES as f64 / 2.0;
        let idle = self.meter.measure(|| (), ARCHIVE_PULL_INTERVAL);

        for (index, profile) in PROFILES.into_iter().enumerate() {
            let is_quiet = (0..ATTEMPTS_MAX).any(|attempt| {
                let work = || {
                    let prefix = format!("{long}{index}{attempt}");
                    Devices::connect(cluster, hosts, &prefix, hosts.len(), profile).drop_sockets(cluster, hosts[0]);

                    let prefix = format!("{subscriber}{index}{attempt}");
                    let count = LONG_ID_BYTES / SUBSCRIBER_ID_BYTES;
                    run_devices(cluster, hosts, &mut self.backend, &prefix, count, profile);
                };

                let bytes = self.meter.measure(work, self.period / 4).beyond(idle).watched_bytes;
                println!("{profile:?} with long ids: {bytes:.0} bytes at the bystander");
                bytes < threshold
            });
            assert!(is_quiet, "the bystander received enough bytes for a client id in every attempt");
        }

        // A filter without the subscriber's client id is announced to all nodes, which the same check must detect.
        let broadcast = || self.backend.subscribe(&format!("unrelated/{long}")).unwrap();
        let bytes = self.meter.measure(broadcast, self.period).beyond(idle).watched_bytes;
        assert!(bytes >= threshold, "the meter counted only {bytes:.0} bytes for a broadcast");
    }

    /// Each attempt is compared with one just before the freeze, which shows how busy the machine is.
    fn assert_frozen_node_delays_nothing(&mut self, bystander: usize) {
        for (index, profile) in PROFILES.into_iter().enumerate() {
            let mut was_prompt = [false; REPLIES.len()];
            let are_all_prompt = (0..ATTEMPTS_MAX).any(|attempt| {
                let running = self.time_replies(&format!("running{index}{attempt}"), profile);
                self.cluster.nodes[bystander].pause();

                let frozen = self.time_replies(&format!("frozen{index}{attempt}"), profile);
                self.cluster.nodes[bystander].resume();
                println!("{profile:?}: {REPLIES:?} took {running:.0?}, and {frozen:.0?} with a frozen bystander");

                for (reply, name) in REPLIES.into_iter().enumerate() {
                    assert!(frozen[reply] < REPLY_MAX, "the frozen bystander delayed {name}");
                    was_prompt[reply] |= frozen[reply] < running[reply] + DELAY_MAX;
                }

                !was_prompt.contains(&false)
            });
            assert!(are_all_prompt, "the frozen bystander delayed a reply in every attempt");
        }
    }

    fn time_replies(&mut self, prefix: &str, profile: Profile) -> [Duration; REPLIES.len()] {
        let cluster = self.cluster;
        let hosts = &self.hosts;
        let (mut device, connack) = timed(|| Devices::connect(cluster, hosts, prefix, 1, profile));
        let ((), suback) = timed(|| device.subscribe());
        let ((), puback) = timed(|| device.receive_from(&mut self.backend));
        device.drop_sockets(cluster, hosts[0]);

        let (_, after_will) = timed(|| Devices::connect(cluster, &hosts[1..], prefix, 1, profile));
        [connack, suback, puback, after_will]
    }

    /// Uses a node without replicas, which must query other nodes to reconcile its connections. Returns them, because
    /// their wills would load the cluster.
    fn assert_idle_traffic_is_flat(&mut self, node: usize) -> [Devices; 2] {
        let few = Devices::connect(self.cluster, &[node], "silent0", FEW_CONNECTIONS, PROFILES[0]);
        let before = self.idle();
        let added = Devices::connect(self.cluster, &[node], "silent1", ADDED_CONNECTIONS, PROFILES[0]);
        let is_flat = (0..ATTEMPTS_MAX).any(|_| {
            let growth = self.idle().beyond(before);
            let rate = growth.mesh_bytes / growth.seconds / ADDED_CONNECTIONS as f64;
            println!("an added idle connection: {rate:.1} mesh bytes/s");
            rate < IDLE_BYTES_PER_SECOND_MAX
        });
        assert!(is_flat, "idle mesh traffic grows with the number of connections");

        [few, added]
    }
}

/// Each device connects, subscribes, receives one message and drops its socket.
fn run_devices(
    cluster: &Cluster,
    hosts: &[usize],
    backend: &mut Connection,
    prefix: &str,
    count: usize,
    profile: Profile,
) {
    let mut devices = Devices::connect(cluster, hosts, prefix, count, profile);
    devices.subscribe();
    devices.receive_from(backend);
    devices.drop_sockets(cluster, hosts[0]);
}

fn timed<T>(request: impl FnOnce() -> T) -> (T, Duration) {
    let started = Instant::now();
    (request(), started.elapsed())
}
