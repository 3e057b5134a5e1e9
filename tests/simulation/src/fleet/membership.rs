//! An operator who adds a node, removes one, or both, at random times during the faults.

use crate::{
    cluster::plan::{Ms, Plan},
    judge::{Judge, invariants::Verdict},
    world::{World, chance::Chance, ms, node::identity},
};
use rollcall_cluster::{BootstrapMember, ClusterChange, ClusterState};
use rollcall_types::{NodeId, PartitionId};

const COMPLETES: &str = "membership_change_completes";
/// How often a change is proposed until it is committed.
const PROPOSAL_INTERVAL_MS: Ms = 250;

#[derive(Clone, Copy, Debug)]
enum Change {
    Join(NodeId),
    Leave(NodeId),
    /// The node dies with its disk before it is removed.
    RemoveDead(NodeId),
}

pub(super) struct Membership {
    chance: Chance,
    replicas: usize,
    /// The incomplete changes, each with the time of its next proposal.
    pending: Vec<(Ms, Change)>,
}

impl Membership {
    pub(super) fn new(plan: &Plan, world: &World, cluster: &ClusterState) -> Self {
        let mut chance = Chance::new(plan.seed, &[12]);
        let replica = chance.one_of(cluster.replicas_of(PartitionId(0)));
        let join = Change::Join(NodeId(world.last_node() + 1));
        let leave = chance.one_of(&[Change::Leave(replica), Change::RemoveDead(replica)]);
        let changes = match chance.below(4) {
            0 => vec![join],
            1 => vec![leave],
            _ => vec![join, leave],
        };

        let pending =
            changes.into_iter().map(|change| (world.elapsed() + chance.below(plan.faults_ms), change)).collect();
        Membership { chance, replicas: plan.replicas.into(), pending }
    }

    pub(super) fn step(&mut self, world: &mut World, judge: &mut Judge) {
        for (due_at, change) in std::mem::take(&mut self.pending) {
            if change.try_finish(world, judge.cluster()) {
                judge.note(world, &format!("membership: {change:?} is committed"));
            } else if world.elapsed() < due_at {
                self.pending.push((due_at, change));
            } else {
                self.propose(change, world, judge);
                self.pending.push((due_at + PROPOSAL_INTERVAL_MS, change));
            }
        }
    }

    fn propose(&mut self, change: Change, world: &mut World, judge: &mut Judge) {
        let proposal = match change {
            Change::Join(node) => {
                let BootstrapMember { name, directory, addresses, .. } = identity(node);
                ClusterChange::AddMember { name, directory, addresses }
            }
            Change::Leave(node) | Change::RemoveDead(node) if judge.cluster().members()[&node].leaving => return,
            Change::Leave(node) => ClusterChange::Leave { node },
            Change::RemoveDead(node) => {
                world.node(node.0).destroy();
                ClusterChange::Leave { node }
            }
        };

        judge.note(world, &format!("membership: {change:?} is proposed"));
        world.on(self.chance.between(1, world.last_node()), |replication| async move {
            replication.cluster().propose_change(&proposal, ms(PROPOSAL_INTERVAL_MS)).await
        });
    }

    /// Fails until all changes are committed, and each partition has all its replicas on members.
    pub(super) fn check_complete(&self, cluster: &ClusterState) -> Verdict {
        if let Some((_, change)) = self.pending.first() {
            return Err((COMPLETES, format!("{change:?} does not complete")));
        }

        for (partition, replicas) in cluster.placement() {
            let on_members = replicas.iter().filter(|node| cluster.member(**node).is_some()).count();
            if on_members != self.replicas || cluster.moving().contains_key(partition) {
                return Err((COMPLETES, format!("partition {partition} does not settle on {replicas:?}")));
            }
        }

        Ok(())
    }
}

impl Change {
    /// Starts or destroys the node if the change is committed.
    fn try_finish(self, world: &mut World, cluster: &ClusterState) -> bool {
        match self {
            Change::Join(node) if cluster.member(node).is_some() => world.add_node(node),
            Change::Leave(node) | Change::RemoveDead(node) if cluster.has_departed(node) => {
                world.node(node.0).destroy()
            }
            _ => return false,
        }

        true
    }
}
