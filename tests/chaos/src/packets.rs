//! Faults of single packets between namespaces: cuts of one direction or one pair, loss, resets. Whole links are taken
//! down by `rollcall_test_cluster::network`. Each fault is healed by [`heal`], which takes all of them away.

use rollcall_test_cluster::network::Network;
use rollcall_test_cluster::tools::run;
use std::process::{Child, Command, Stdio};

const MESH_PORT: u16 = 7400;
const SMALL_PACKET_BYTES_MAX: usize = 1400;
/// The netfilter queue of the packets to delay.
pub(crate) const QUEUE: u16 = 0;

/// Drops what goes from one node to another over the links between nodes, not what comes back.
pub fn cut_one_way(network: &Network, from: usize, to: usize) {
    bridge_rule(network, &format!("iifname peers{from} oifname peers{to} drop"));
}

/// Drops everything between a node and its clients.
pub fn cut_from_clients(network: &Network, node: usize) {
    bridge_rule(network, &format!("iifname clients{node} drop"));
    bridge_rule(network, &format!("oifname clients{node} drop"));
}

/// Loses so many of a hundred packets that arrive at a node from others.
pub fn lose(network: &Network, node: usize, of_hundred: u32) {
    node_rule(network, node, &format!("iifname peers numgen random mod 100 < {of_hundred} drop"));
}

/// Loses this percentage of the packets between a node and its clients, in each direction.
pub fn lose_to_clients(network: &Network, node: usize, percent: u32) {
    for direction in ["iifname", "oifname"] {
        bridge_rule(
            network,
            &format!("{direction} clients{node} meta protocol ip numgen random mod 100 < {percent} drop"),
        );
    }
}

/// Loses this percentage of the packets between a node and its peers, in each direction.
pub fn lose_to_peers(network: &Network, node: usize, percent: u32) {
    for direction in ["iifname", "oifname"] {
        bridge_rule(
            network,
            &format!("{direction} peers{node} meta protocol ip numgen random mod 100 < {percent} drop"),
        );
    }
}

/// Loses the large packets between a node and its peers, as a link with a wrong MTU does.
pub fn lose_large(network: &Network, node: usize) {
    for direction in ["iifname", "oifname"] {
        bridge_rule(network, &format!("{direction} peers{node} meta length > {SMALL_PACKET_BYTES_MAX} drop"));
    }
}

/// Resets every connection of others to a node.
pub fn reset(network: &Network, node: usize) {
    node_rule(network, node, &format!("iifname peers tcp dport {MESH_PORT} reject with tcp reset"));
}

/// Drops what arrives at a node on connections that others have dialled. On those that it dialled itself, all passes.
pub fn cut_from_diallers(network: &Network, node: usize) {
    node_rule(network, node, &format!("iifname peers tcp dport {MESH_PORT} drop"));
}

/// The process that holds packets back. It ends when this is dropped; its rule goes with [`heal`], which comes first, so
/// that no packet waits in vain.
#[derive(Debug)]
pub struct HoldingBack(Child);

impl Drop for HoldingBack {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

/// Holds back what arrives at a node from others, each packet for `mean_ms` more or less `jitter_ms`.
#[must_use]
pub fn hold_back(network: &Network, node: usize, mean_ms: u64, jitter_ms: u64) -> HoldingBack {
    hold_back_on("peers", network, node, mean_ms, jitter_ms)
}

/// Delays what arrives at a node from its clients.
#[must_use]
pub fn hold_back_from_clients(network: &Network, node: usize, delay_ms: u64) -> HoldingBack {
    hold_back_on("clients", network, node, delay_ms, 0)
}

fn hold_back_on(link: &str, network: &Network, node: usize, mean_ms: u64, jitter_ms: u64) -> HoldingBack {
    let this = std::env::current_exe().expect("the path of this program");
    let mut command = Command::new("ip");
    command.args(["netns", "exec", &network.namespace(node)]).arg(this);
    command.args(["delay", &mean_ms.to_string(), &jitter_ms.to_string()]).stdin(Stdio::null());
    let process = HoldingBack(command.spawn().expect("the delaying process starts"));

    // Where nobody takes the packets yet, they pass. nft has no queue in every kernel.
    iptables(network, node, "-A", link).expect("iptables works as root");
    process
}

/// Lets so many thousand bits a second through to the others from a node, with half a second of queue.
pub fn narrow(network: &Network, node: usize, kbit: u32) {
    let shape = format!("qdisc replace dev peers root tbf rate {kbit}kbit burst 16kb latency 500ms");
    tc(&network.namespace(node), &shape).expect("tc works as root");
}

/// Takes all faults of this module away.
pub fn heal(network: &Network, nodes: usize) {
    // A table that is not there is no fault here.
    drop(nft(&network.switch(), "delete table bridge faults"));
    for node in 0..nodes {
        drop(nft(&network.namespace(node), "delete table inet faults"));
        drop(tc(&network.namespace(node), "qdisc del dev peers root"));
        drop(iptables(network, node, "-D", "peers"));
    }
}

fn bridge_rule(network: &Network, rule: &str) {
    let at = network.switch();
    for command in [
        "add table bridge faults",
        "add chain bridge faults pass { type filter hook forward priority 0 ; }",
        &format!("add rule bridge faults pass {rule}"),
    ] {
        nft(&at, command).expect("nft works as root");
    }
}

fn node_rule(network: &Network, node: usize, rule: &str) {
    let at = network.namespace(node);
    for command in [
        "add table inet faults",
        "add chain inet faults arrive { type filter hook input priority 0 ; }",
        &format!("add rule inet faults arrive {rule}"),
    ] {
        nft(&at, command).expect("nft works as root");
    }
}

fn nft(namespace: &str, command: &str) -> Result<(), String> {
    run("ip", &["netns", "exec", namespace, "nft", command]).map(drop)
}

fn tc(namespace: &str, command: &str) -> Result<(), String> {
    let words = ["netns", "exec", namespace, "tc"].into_iter().chain(command.split(' '));
    run("ip", &words.collect::<Vec<_>>()).map(drop)
}

/// Adds or deletes the rule that hands packets over to the module `delay`.
fn iptables(network: &Network, node: usize, what: &str, link: &str) -> Result<(), String> {
    let queue = QUEUE.to_string();
    let rule = ["INPUT", "-i", link, "-j", "NFQUEUE", "--queue-num", &queue, "--queue-bypass"];
    let namespace = network.namespace(node);
    let words = ["netns", "exec", &namespace, "iptables", what].into_iter().chain(rule);
    run("ip", &words.collect::<Vec<_>>()).map(drop)
}
