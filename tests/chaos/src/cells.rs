//! The cells: each one fault, how it begins and how it heals. What does not belong here: the traffic before, during and
//! after it, which is the same for all.

use crate::backlog::Backlog;
use crate::crash_points;
use crate::degraded::{self, Degradation};
use crate::history::{ALL_NODES, Fault, Nanos, Recorder};
use crate::idle;
use crate::lasting::{self, LastingFault};
use crate::membership;
use crate::outage;
use crate::packets;
use crate::placement::{PARTITIONS, Placement, REPLICAS, Target};
use crate::system::{self, SystemFault};
use crate::zones;
use rand::rngs::StdRng;
use rollcall_test_cluster::{Cluster, metrics};
use std::time::Duration;

pub use crate::lasting::last;

/// How long a fault lasts that does not end by itself: longer than a lease and its margin, and an election after it.
const FAULT: Duration = Duration::from_secs(8);
/// How long a killed node stays away.
const AWAY: Duration = Duration::from_secs(5);
/// An election time-out of the groups is at most this.
const ELECTION_TIMEOUT: Duration = Duration::from_millis(1_000);

/// What the nodes of a cell stand on.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Ground {
    /// Network namespaces.
    Namespaces,
    /// Network namespaces, in three zones.
    Zones,
    /// Loopback, each node with a disk that can lose its power.
    Disks,
    /// Loopback.
    Loopback,
}

/// The lease in the file of one node, where those of the others say less.
const OTHER_LEASE_MS: &str = "15000";
/// How often the leader stands still while a node is dead.
const PAUSES: usize = 3;
/// For each offline session, within the default limits: 240 MB in all.
const BACKLOG_MESSAGES: u16 = 400;
const BACKLOG_MESSAGE_BYTES: usize = 50_000;

/// The limits of a cell, and what is queued before its fault.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Setting {
    /// Queues that no fault can fill.
    LongQueues,
    /// The default limits.
    Defaults,
    /// The default limits, and a large backlog for offline sessions.
    Backlog,
    /// A small session storage, which an offline session fills.
    FullStorage,
    /// Like `LongQueues`, with a rule that feeds a sink.
    Sink,
    /// Like `LongQueues`, and all clients use QUIC.
    Quic,
}

/// One kind of fault.
#[derive(Clone, Copy, PartialEq, Debug)]
pub enum Kind {
    /// `kill -9` of one node.
    Kill(Target),
    /// `kill -9` of all at once.
    KillAll,
    /// SIGSTOP, for so many election time-outs.
    Pause(Target, f32),
    /// `kill -9` of one node, while whoever leads the cluster group then stands still again and again.
    KillUnderPauses(Target),
    /// `kill -9` of one node, while the disks of other followers hang: the cluster group cannot commit the death.
    KillBesideHungDisk(Target),
    /// One node without its peers; its clients still reach it.
    Isolate(Target),
    /// The same of a node whose file has another lease than those of the others, as in the midst of a rolling change.
    IsolateWithOtherLease(Target),
    /// No node reaches any other, for less than a pause. The clients still reach them.
    Outage,
    /// What a node sends to one other is lost; what it hears is not.
    OneWay(Target),
    /// A node dials all others, and nobody can dial it.
    Undialled(Target),
    /// What a node sends arrives in time; what the others send to it takes so many milliseconds.
    HearsLate(Target, u64),
    /// Two replicas of a partition cannot reach each other; both reach all other nodes.
    Bridge,
    /// A node without its clients; its peers still reach it.
    ClientsCut(Target),
    /// So many of a hundred packets between nodes are lost.
    Loss(u32),
    /// Connections between nodes are reset.
    Reset(Target),
    /// Packets between nodes take so many milliseconds, more or less so many, and overtake each other.
    Delay(u64, u64),
    /// A node sends at most so many thousand bits a second to the others.
    Narrow(Target, u32),
    /// A node gets a tenth of the processor.
    Starve(Target),
    /// Each node is stopped in turn, as for a new release, and started again.
    Rolling,
    /// `kill -9` of one node, whose disk is empty when it comes back.
    LoseDisk(Target),
    /// Two nodes join, one of the others dies and comes back, and the two leave again.
    GrowAndShrink(Target),
    /// `kill -9` of one node, whose clocks begin elsewhere when it comes back.
    ClockOffset(Target),
    /// A node gets no more memory.
    LimitMemory(Target),
    /// Every access to a node's disk fails.
    FailDisk(Target),
    /// A node dies at each of the program's named points in turn.
    CrashPoints(Target),
    /// The power of all nodes is cut.
    PowerLoss,
    /// `kill -9` of one node with members of the shared group, then another one without its peers.
    LoseMembers(Target),
    /// A fault of the machine beneath one node.
    System(Target, SystemFault),
    /// A fault of one node or zone that lasts ten leases, during which the others must serve.
    Lasting(Target, LastingFault),
    /// The link between a node and its peers loses packets, while the others must commit messages.
    Degraded(Target, Degradation),
    /// A node is down while the cluster is idle, returns, leads, and is stopped while expiries run.
    IdleThenHandOver(Target),
    /// `kill -9` of all nodes while the cluster is idle and expiries run, and again under traffic.
    IdleThenKillAll,
    /// Two replicas of a partition get an empty disk, one after the other.
    ReplaceTwoDisks(Target),
}

/// A cell of the run.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Cell {
    /// Its name.
    pub name: &'static str,
    /// Its fault.
    pub kind: Kind,
    /// Its limits and backlog.
    pub setting: Setting,
}

const fn cell(name: &'static str, kind: Kind) -> Cell {
    Cell { name, kind, setting: Setting::LongQueues }
}

const fn with_defaults(name: &'static str, kind: Kind) -> Cell {
    Cell { name, kind, setting: Setting::Defaults }
}

const fn with_sink(name: &'static str, kind: Kind) -> Cell {
    Cell { name, kind, setting: Setting::Sink }
}

const fn with_quic(name: &'static str, kind: Kind) -> Cell {
    Cell { name, kind, setting: Setting::Quic }
}

const fn with_backlog(name: &'static str, kind: Kind) -> Cell {
    Cell { name, kind, setting: Setting::Backlog }
}

const fn with_full_storage(name: &'static str, kind: Kind) -> Cell {
    Cell { name, kind, setting: Setting::FullStorage }
}

/// All cells, those of the short run first.
pub const CELLS: [Cell; 62] = [
    cell("kill-leader", Kind::Kill(Target::Leader)),
    cell("kill-all", Kind::KillAll),
    cell("pause-leader-2x", Kind::Pause(Target::Leader, 2.0)),
    cell("isolate-leader", Kind::Isolate(Target::Leader)),
    cell("one-way-leader", Kind::OneWay(Target::Leader)),
    cell("undialled-leader", Kind::Undialled(Target::Leader)),
    cell("lose-members", Kind::LoseMembers(Target::Follower)),
    cell("power-loss", Kind::PowerLoss),
    cell("sync-error", Kind::System(Target::Follower, SystemFault::SyncError)),
    cell("kill-follower", Kind::Kill(Target::Follower)),
    cell("pause-follower-10x", Kind::Pause(Target::Follower, 10.0)),
    cell("isolate-follower", Kind::Isolate(Target::Follower)),
    cell("undialled-follower", Kind::Undialled(Target::Follower)),
    cell("leader-hears-late", Kind::HearsLate(Target::Leader, 1_000)),
    cell("bridge", Kind::Bridge),
    cell("clients-cut", Kind::ClientsCut(Target::Follower)),
    cell("loss-20", Kind::Loss(20)),
    cell("reset", Kind::Reset(Target::Leader)),
    cell("slow-sync", Kind::System(Target::Leader, SystemFault::SlowSync)),
    cell("delay", Kind::Delay(75, 50)),
    cell("rolling", Kind::Rolling),
    cell("pause-leader-0.5x", Kind::Pause(Target::Leader, 0.5)),
    cell("pause-leader-10x", Kind::Pause(Target::Leader, 10.0)),
    cell("loss-50", Kind::Loss(50)),
    cell("clock-forward", Kind::System(Target::Leader, SystemFault::ClockJump(3_600))),
    cell("clock-back", Kind::System(Target::Leader, SystemFault::ClockJump(-3_600))),
    cell("disk-full", Kind::System(Target::Follower, SystemFault::DiskFull)),
    cell("narrow", Kind::Narrow(Target::Leader, 256)),
    cell("starve-leader", Kind::Starve(Target::Leader)),
    cell("lose-disk", Kind::LoseDisk(Target::Follower)),
    cell("grow-and-shrink", Kind::GrowAndShrink(Target::Follower)),
    cell("delay-long", Kind::Delay(300, 250)),
    cell("clock-offset", Kind::ClockOffset(Target::Leader)),
    cell("memory-limit", Kind::LimitMemory(Target::Leader)),
    cell("fail-disk", Kind::FailDisk(Target::Leader)),
    cell("kill-under-pauses", Kind::KillUnderPauses(Target::Follower)),
    cell("kill-beside-hung-disk", Kind::KillBesideHungDisk(Target::Follower)),
    cell("outage", Kind::Outage),
    cell("other-lease", Kind::IsolateWithOtherLease(Target::Follower)),
    with_defaults("lasting-full-leader", Kind::Lasting(Target::InboxLeader, LastingFault::DiskFull)),
    with_defaults("lasting-full-follower", Kind::Lasting(Target::InboxFollower, LastingFault::DiskFull)),
    with_defaults("lasting-failed-disk", Kind::Lasting(Target::Leader, LastingFault::DiskFailed)),
    with_defaults("lasting-hung-disk", Kind::Lasting(Target::InboxLeader, LastingFault::DiskHung)),
    with_defaults("lasting-isolation", Kind::Lasting(Target::InboxLeader, LastingFault::Isolated)),
    with_defaults("lasting-zone", Kind::Lasting(Target::FirstNode, LastingFault::ZoneIsolated)),
    with_defaults("degraded-large-packets", Kind::Degraded(Target::InboxLeader, Degradation::LargePackets)),
    with_defaults("degraded-loss-30", Kind::Degraded(Target::InboxLeader, Degradation::Loss(30))),
    with_defaults("idle-hand-over", Kind::IdleThenHandOver(Target::InboxLeader)),
    with_defaults("idle-kill-all", Kind::IdleThenKillAll),
    with_backlog("backlog-kill-all", Kind::KillAll),
    with_backlog("replace-two-disks", Kind::ReplaceTwoDisks(Target::InboxLeader)),
    with_full_storage("full-storage-kill-leader", Kind::Kill(Target::InboxLeader)),
    with_full_storage("full-storage-power-loss", Kind::PowerLoss),
    with_sink("sink-kill-leader", Kind::Kill(Target::InboxLeader)),
    with_sink("sink-isolate-leader", Kind::Isolate(Target::InboxLeader)),
    with_sink("sink-pause-leader", Kind::Pause(Target::InboxLeader, 2.0)),
    with_sink("sink-lose-disk", Kind::LoseDisk(Target::InboxLeader)),
    with_sink("sink-power-loss", Kind::PowerLoss),
    with_quic("quic-pause-leader", Kind::Pause(Target::Leader, 10.0)),
    with_quic("quic-isolate-follower", Kind::Isolate(Target::Follower)),
    with_quic("quic-outage", Kind::Outage),
    with_quic("quic-kill-follower", Kind::Kill(Target::Follower)),
];

/// The cell for a program that can die at its named points.
pub const CRASH_POINTS: Cell = cell("crash-points", Kind::CrashPoints(Target::Follower));

/// The number of cells in a short run: one for each kind of thing that can fail.
pub const SHORT: usize = 9;

impl Cell {
    /// What its nodes stand on.
    #[must_use]
    pub fn ground(&self) -> Ground {
        match self.kind {
            Kind::Lasting(_, LastingFault::ZoneIsolated) => Ground::Zones,
            Kind::Lasting(_, LastingFault::Isolated) => Ground::Namespaces,
            Kind::PowerLoss | Kind::FailDisk(_) | Kind::KillBesideHungDisk(_) | Kind::Lasting(..) => Ground::Disks,
            Kind::GrowAndShrink(_) | Kind::CrashPoints(_) => Ground::Loopback,
            _ => Ground::Namespaces,
        }
    }

    /// Returns the number of nodes in a run that requests this many.
    pub(crate) fn nodes(&self, requested: usize) -> usize {
        if self.ground() == Ground::Zones { requested.max(zones::NODES_MIN) } else { requested }
    }

    /// Returns the number of partitions. Replicas move to a new node only from a node that has several.
    pub(crate) fn partitions(&self, nodes: usize) -> u16 {
        if nodes > REPLICAS && matches!(self.kind, Kind::GrowAndShrink(_)) { 2 * PARTITIONS } else { PARTITIONS }
    }

    /// Whether the other nodes must serve while its fault lasts.
    #[must_use]
    pub fn is_contained(&self) -> bool {
        matches!(self.kind, Kind::Lasting(..))
    }

    /// Creates the offline sessions that the cell needs, with their messages.
    pub(crate) fn backlog(&self, cluster: &Cluster) -> Option<Backlog> {
        if self.setting == Setting::FullStorage {
            return Some(Backlog::fill_storage(cluster));
        }

        let has_messages = self.setting == Setting::Backlog;
        let has_sessions = has_messages || matches!(self.kind, Kind::Lasting(..) | Kind::Degraded(..));
        let mut backlog = has_sessions.then(|| Backlog::subscribe(cluster, "backlog"))?;
        if has_messages {
            backlog.queue(cluster, 0, BACKLOG_MESSAGES, BACKLOG_MESSAGE_BYTES);
        }
        Some(backlog)
    }

    /// Chooses the target, and does what must be done to it before the traffic begins.
    pub(crate) fn prepare(&self, cluster: &mut Cluster, placement: &Placement, random: &mut StdRng) -> usize {
        let target = placement.choose(self.target(), cluster, random);
        match self.kind {
            Kind::System(_, fault) => system::prepare(fault, cluster, target),
            Kind::IsolateWithOtherLease(_) => {
                cluster.nodes[target].set_variable("ROLLCALL_CLUSTER__LEASE_MS", OTHER_LEASE_MS);
                system::restart(cluster, target);
                cluster.wait_node_ready(target);
            }
            Kind::IdleThenHandOver(_) => idle::return_after_idle(cluster, target),
            Kind::IdleThenKillAll => idle::crash_while_idle(cluster, target),
            _ => {}
        }

        target
    }

    fn target(&self) -> Target {
        match self.kind {
            Kind::Kill(target)
            | Kind::LoseMembers(target)
            | Kind::Pause(target, _)
            | Kind::KillUnderPauses(target)
            | Kind::KillBesideHungDisk(target)
            | Kind::Isolate(target)
            | Kind::IsolateWithOtherLease(target)
            | Kind::OneWay(target)
            | Kind::Undialled(target)
            | Kind::HearsLate(target, _)
            | Kind::ClientsCut(target)
            | Kind::Reset(target)
            | Kind::Narrow(target, _)
            | Kind::Starve(target)
            | Kind::LoseDisk(target)
            | Kind::GrowAndShrink(target)
            | Kind::ClockOffset(target)
            | Kind::LimitMemory(target)
            | Kind::FailDisk(target)
            | Kind::CrashPoints(target)
            | Kind::Lasting(target, _)
            | Kind::Degraded(target, _)
            | Kind::IdleThenHandOver(target)
            | Kind::ReplaceTwoDisks(target)
            | Kind::System(target, _) => target,
            Kind::KillAll
            | Kind::IdleThenKillAll
            | Kind::Bridge
            | Kind::Outage
            | Kind::Loss(_)
            | Kind::Delay(..)
            | Kind::Rolling
            | Kind::PowerLoss => Target::PartitionLeader,
        }
    }

    /// Undoes what `prepare` did to the machine. The nodes are gone by then, or will be soon.
    pub fn clean_up(&self, cluster: &Cluster, target: usize) {
        if let Kind::System(_, fault) = self.kind {
            system::clean_up(fault, cluster, target);
        }
    }

    /// Lets the fault begin, last and heal, and writes it down.
    pub(crate) fn strike(
        &self,
        cluster: &mut Cluster,
        placement: &Placement,
        target: usize,
        recorder: &Recorder,
        backlog: Option<&mut Backlog>,
    ) {
        let from_ns = recorder.now();
        let nodes = cluster.nodes.len();
        let next = placement.neighbours(target)[0];
        match self.kind {
            Kind::Kill(_) => {
                cluster.nodes[target].kill();
                last(AWAY);
                cluster.nodes[target].start();
            }
            Kind::LoseMembers(_) => {
                cluster.nodes[target].kill();
                last(AWAY);
                cluster.nodes[target].start();
                recorder.fault(self.line(cluster.nodes[target].name.clone(), from_ns, recorder.now()));

                // A majority must be there when the next one goes.
                cluster.wait_node_ready(target);

                let network = cluster.network.as_ref().expect("the cell has a network");
                let cut_ns = recorder.now();

                network.cut_from_peers(next);
                last(FAULT);
                network.heal(next);
                recorder.fault(Fault {
                    killed: false,
                    ..self.line(cluster.nodes[next].name.clone(), cut_ns, recorder.now())
                });

                return;
            }
            Kind::KillUnderPauses(_) => {
                cluster.nodes[target].kill();
                for _ in 0..PAUSES {
                    let leader = cluster.leader();
                    cluster.nodes[leader].pause();
                    last(ELECTION_TIMEOUT.mul_f32(1.5));
                    cluster.nodes[leader].resume();
                    last(ELECTION_TIMEOUT.mul_f32(1.5));
                }

                cluster.nodes[target].start();
            }
            Kind::KillBesideHungDisk(_) => {
                let hung = placement.quorum_breakers(target, cluster.leader());
                cluster.nodes[target].kill();
                system::hang_disks(cluster, &hung, FAULT);
                cluster.nodes[target].start();
            }
            Kind::KillAll | Kind::IdleThenKillAll => {
                cluster.nodes.iter_mut().for_each(rollcall_test_cluster::node::Node::kill);
                cluster.nodes.iter_mut().for_each(rollcall_test_cluster::node::Node::start);
            }
            Kind::Pause(_, times) => {
                cluster.nodes[target].pause();
                last(ELECTION_TIMEOUT.mul_f32(times));
                cluster.nodes[target].resume();
            }
            Kind::PowerLoss => {
                rollcall_test_cluster::disk::Disk::cut_power_of_all(&cluster.disks);
                cluster.nodes.iter_mut().for_each(rollcall_test_cluster::node::Node::kill);
                cluster.disks.iter().for_each(rollcall_test_cluster::disk::Disk::restore_power);
                cluster.nodes.iter_mut().for_each(rollcall_test_cluster::node::Node::start);
            }
            Kind::System(_, fault) => system::strike(fault, cluster, target, FAULT),
            Kind::Lasting(_, fault) => lasting::strike(fault, cluster, target, backlog.expect("offline sessions")),
            Kind::Degraded(_, loss) => degraded::strike(loss, cluster, target, backlog.expect("offline sessions")),
            Kind::IdleThenHandOver(_) => idle::change_leader(cluster, target),
            Kind::ReplaceTwoDisks(_) => system::replace_two_disks(cluster, [target, next]),
            Kind::Starve(_) => system::starve(cluster, target, FAULT),
            Kind::ClockOffset(_) => system::offset_clock(cluster, target, FAULT),
            Kind::LimitMemory(_) => system::limit_memory(cluster, target, FAULT),
            Kind::FailDisk(_) => system::fail_disk(cluster, target, FAULT),
            Kind::CrashPoints(_) => crash_points::die_at_each(cluster, target),
            Kind::LoseDisk(_) => system::lose_disk(cluster, target),
            Kind::Rolling => system::restart_in_turn(cluster),
            Kind::Outage => outage::strike(cluster, FAULT),
            Kind::GrowAndShrink(_) => membership::grow_and_shrink(cluster, target),
            Kind::Isolate(_)
            | Kind::IsolateWithOtherLease(_)
            | Kind::OneWay(_)
            | Kind::Undialled(_)
            | Kind::HearsLate(..)
            | Kind::Bridge
            | Kind::ClientsCut(_)
            | Kind::Loss(_)
            | Kind::Delay(..)
            | Kind::Narrow(..)
            | Kind::Reset(_) => {
                let network = cluster.network.as_ref().expect("the cell has a network");
                let mut delaying: Vec<packets::HoldingBack> = Vec::new();
                match self.kind {
                    Kind::Isolate(_) | Kind::IsolateWithOtherLease(_) => network.cut_from_peers(target),
                    Kind::OneWay(_) => packets::cut_one_way(network, target, next),
                    Kind::Undialled(_) => packets::cut_from_diallers(network, target),
                    Kind::HearsLate(_, ms) => delaying.push(packets::hold_back(network, target, ms, 0)),
                    Kind::Bridge => {
                        packets::cut_one_way(network, target, next);
                        packets::cut_one_way(network, next, target);
                    }
                    Kind::ClientsCut(_) => packets::cut_from_clients(network, target),
                    Kind::Loss(of_hundred) => (0..nodes).for_each(|node| packets::lose(network, node, of_hundred)),
                    Kind::Delay(mean_ms, jitter_ms) => {
                        delaying.extend((0..nodes).map(|node| packets::hold_back(network, node, mean_ms, jitter_ms)));
                    }
                    Kind::Narrow(_, kbit) => packets::narrow(network, target, kbit),
                    _ => packets::reset(network, target),
                }

                last(FAULT);
                if let Kind::HearsLate(..) = self.kind {
                    assert_others_took_over(cluster, target);
                }

                network.heal(target);
                packets::heal(network, nodes);
                drop(delaying);
            }
        }

        let target = match self.kind {
            Kind::KillAll
            | Kind::IdleThenKillAll
            | Kind::ReplaceTwoDisks(_)
            | Kind::PowerLoss
            | Kind::Loss(_)
            | Kind::Delay(..)
            | Kind::Outage
            | Kind::Rolling => ALL_NODES.to_owned(),
            Kind::Lasting(_, LastingFault::ZoneIsolated) => {
                let names: Vec<&str> = zones::first(nodes).map(|node| cluster.nodes[node].name.as_str()).collect();
                names.join(",")
            }
            _ => cluster.nodes[target].name.clone(),
        };
        recorder.fault(self.line(target, from_ns, recorder.now()));
    }

    fn line(&self, target: String, from_ns: Nanos, to_ns: Nanos) -> Fault {
        let killed = matches!(
            self.kind,
            Kind::Kill(_)
                | Kind::LoseMembers(_)
                | Kind::KillUnderPauses(_)
                | Kind::KillBesideHungDisk(_)
                | Kind::KillAll
                | Kind::IdleThenKillAll
                | Kind::PowerLoss
                | Kind::ClockOffset(_)
                | Kind::LoseDisk(_)
        );

        Fault {
            cell: self.name.to_owned(),
            fault: self.name.to_owned(),
            target,
            from_ns,
            to_ns,
            killed,
            contained: self.is_contained(),
        }
    }
}

/// The node leads nothing any more, and that has cost no other node its lease.
fn assert_others_took_over(cluster: &Cluster, target: usize) {
    assert_eq!(cluster.led_by(target), Ok(Vec::new()), "what {} still leads", cluster.nodes[target].name);
    for node in cluster.others(target).into_iter().map(|other| &cluster.nodes[other]) {
        for name in ["rollcall_leases_lost_total", "rollcall_lease_pauses_total"] {
            let lost = metrics::samples(node.addresses.admin, name).expect("the node answers");
            assert!(lost.iter().all(|sample| sample.value == 0.0), "{} has lost its lease: {name}", node.name);
        }
    }
}
