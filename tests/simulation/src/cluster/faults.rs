//! The fault phase: one fault after the other, each for a while, often several at once.

use crate::{
    cluster::plan::{Fault, Ms, Plan},
    world::{
        World,
        chance::Chance,
        disk,
        network::{Cut, Weather},
    },
};
use rollcall_types::{GroupId, NodeId};

/// Longest time a network stays cut, or bad.
const CUT_MS_MAX: Ms = 12_000;
/// Longest time a process is down.
const DOWN_MS_MAX: Ms = 10_000;
/// Most leases that a process stands still.
const PAUSE_LEASES_MAX: u64 = 4;
/// Longest sync of a slow disk.
const SYNC_US_MAX: u64 = 1_500_000;

type Repair = Box<dyn FnOnce(&mut World)>;

/// Makes faults, and ends them.
pub(crate) struct Faults {
    chance: Chance,
    next_at: Ms,
    has_started: bool,
    repairs: Vec<(Ms, Repair)>,
}

impl Faults {
    pub(crate) fn new(world: &World) -> Self {
        Faults { chance: world.chance(), next_at: world.elapsed(), has_started: false, repairs: Vec::new() }
    }

    /// Does what is due, and describes a fault that begins.
    pub(crate) fn step(&mut self, world: &mut World, plan: &Plan) -> Option<String> {
        let now = world.elapsed();
        self.repairs.extract_if(.., |(at, _)| *at <= now).for_each(|(_, repair)| repair(world));
        if now < self.next_at {
            return None;
        }
        self.next_at = now + self.chance.between(50, plan.fault_every_ms_max);
        let fault = self.chance.one_of(&plan.faults);
        let group = self.chance.between(0, plan.partitions.into());
        let group = self.chance.one_of(&[GroupId::CLUSTER, GroupId(group.try_into().unwrap())]);
        let any = self.chance.between(1, world.last_node());
        let node = world.leader_of(group).filter(|_| self.chance.percent(70)).unwrap_or(any);

        let fault = if self.has_started { fault } else { plan.first_fault.unwrap_or(fault) };
        self.has_started = true;

        let (ms, repair) = self.make(world, plan, fault, node);
        self.repairs.push((now + ms, repair));
        Some(format!("{fault:?} at node {node} for {ms} ms"))
    }

    /// Ends every fault.
    pub(crate) fn mend(self, world: &mut World) {
        self.repairs.into_iter().for_each(|(_, repair)| repair(world));
        world.weather(Weather::FAIR);
    }

    fn make(&mut self, world: &mut World, plan: &Plan, fault: Fault, node: u64) -> (Ms, Repair) {
        let chance = &mut self.chance;
        let others = world.others(node);
        let shorter = chance.between(1, 6);
        let other = chance.one_of(&others);

        let lasts = chance.between(50, CUT_MS_MAX / shorter);
        let down = chance.one_of(&[300, DOWN_MS_MAX]);
        let down = chance.between(1, down);
        match fault {
            Fault::Crash => {
                world.crash(node);
                (down, Box::new(move |world| start(world, node)))
            }
            Fault::CrashAll => {
                world.crash_all();

                let now = world.elapsed();
                let nodes = others.into_iter();
                self.repairs.extend(nodes.map(|node| {
                    (now + chance.below(2 * down), Box::new(move |world: &mut World| start(world, node)) as _)
                }));
                (down, Box::new(move |world| start(world, node)))
            }
            Fault::Pause => {
                world.stop(node);
                let longest = u64::from(plan.lease_ms) * PAUSE_LEASES_MAX / shorter;
                (chance.between(20, longest), Box::new(move |world| world.resume(node)))
            }
            Fault::CutNode => match chance.below(4) {
                0 => (lasts, cut(world, &[node], &others, World::cut_one_way)),
                1 => (lasts, cut(world, &others, &[node], World::cut_one_way)),
                _ => (lasts, cut(world, &[node], &others, World::cut)),
            },
            Fault::CutParts => {
                let (with, rest): (Vec<_>, Vec<_>) =
                    (1..=world.last_node()).partition(|n| *n == node || (*n != other && chance.percent(50)));
                (lasts, cut(world, &with, &rest, World::cut))
            }
            Fault::CutAll => {
                let all: Vec<u64> = (1..=world.last_node()).collect();
                let lasts = u64::from(plan.lease_ms) + lasts;
                all.iter().for_each(|node| world.isolate(*node, Cut::Drops));
                (lasts, Box::new(|world| world.heal()))
            }
            Fault::CutPair => (lasts, cut(world, &[node], &[other], World::cut)),
            Fault::Congestion => {
                let lease_ms = u64::from(plan.lease_ms);
                let late = Cut::Delays(chance.between(lease_ms / 10, lease_ms / 5));
                others.iter().for_each(|other| world.cut_one_way(*other, node, late));

                // A node that joins meanwhile is not cut off, because the repair does not know it.
                let peers = others.clone();
                let silence = move |world: &mut World| {
                    peers.into_iter().for_each(|other| world.cut_one_way(node, other, Cut::Drops))
                };
                self.repairs.push((world.elapsed() + lease_ms, Box::new(silence)));

                (
                    2 * lease_ms + lasts,
                    Box::new(move |world| others.iter().for_each(|other| world.heal_between(node, *other))),
                )
            }
            Fault::BadNetwork => {
                let delay_min_us = chance.between(100, 30_000);
                let usual = plan.weather;
                world.weather(Weather {
                    delay_min_us,
                    delay_max_us: delay_min_us + chance.below(200_000),
                    lost_per_mille: chance.below(400),
                    late_per_mille: chance.below(300),
                    doubled_per_mille: chance.below(200),
                });

                (lasts / 2, Box::new(move |world| world.weather(usual)))
            }
            Fault::Election => {
                world.on(node, |replication| async move {
                    for group in replication.groups().handles() {
                        group.transfer_leadership(NodeId(other), u64::MAX).await;
                    }
                });
                (0, Box::new(|_| {}))
            }
            Fault::Drain => {
                world.node(node).seat().inspect(|seat| seat.stop.cancel());
                let restart = move |world: &mut World| {
                    world.crash(node);
                    world.start(node);
                };
                (lasts, Box::new(restart))
            }
            Fault::SlowDisk => {
                world.disk(node, disk::Faults { sync_max_us: SYNC_US_MAX / shorter, ..disk::Faults::default() });
                (lasts, Box::new(move |world| world.disk(node, disk::Faults::default())))
            }
        }
    }
}

fn start(world: &mut World, node: u64) {
    if world.node(node).is_down() {
        world.start(node);
    }
}

fn cut(world: &World, from: &[u64], to: &[u64], how: fn(&World, u64, u64, Cut)) -> Repair {
    let links: Vec<_> = from.iter().flat_map(|a| to.iter().map(|b| (*a, *b))).collect();
    links.iter().for_each(|(a, b)| how(world, *a, *b, Cut::Drops));
    Box::new(move |world| links.into_iter().for_each(|(a, b)| world.heal_between(a, b)))
}
