//! What the cluster group's leader does: answer heartbeats, retire incarnations (`crates/controller/src/lease_manager.rs`).

use super::Process;
use crate::{broken::Broken, node::points::Point, world::World};
use futures_util::future::join_all;
use rollcall_cluster::{ClusterChange, LeaseTable, LeaseTerms, LivenessChange, Received, Reception};
use rollcall_types::{BootTime, GroupId, NodeId, Owner};
use std::rc::Rc;

/// How long the quorum round behind a heartbeat may take.
const QUORUM_ROUND_MS: u64 = 500;
/// Longest wait for a retirement to be committed before it is proposed again.
const RETIRE_WITHIN_MS: u64 = 1000;

/// The answer to a heartbeat.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Beat {
    Acknowledged(LeaseTerms),
    Retired,
    Elsewhere(NodeId),
    Nothing,
}

/// The table of the term in which this node leads.
pub(super) struct Leading {
    term: u64,
    table: LeaseTable,
    patient: bool,
}

impl Leading {
    pub(super) fn new(world: &World) -> Self {
        let patient = !world.is_broken(Broken::NewLeaderDoesNotWait);
        Leading { term: 0, table: LeaseTable::default(), patient }
    }

    /// A new term of leadership starts every wait afresh. `false` for a term that is over.
    fn lead(&mut self, term: u64, now: BootTime) -> bool {
        if term > self.term {
            let first = self.term == 0;
            self.term = term;
            if self.patient || first {
                self.table.became_leader(now);
            }
        }
        term == self.term
    }
}

impl Process {
    /// Answers a heartbeat: acknowledged only after a quorum round that began after its receipt.
    pub(super) async fn answer_heartbeat(
        self: Rc<Self>,
        from: NodeId,
        owner: Owner,
        saved_term: u64,
        wanted_ms: u32,
    ) -> Beat {
        let received_at = self.boot_time();
        let point = if self.world.is_broken(Broken::HeartbeatsWithoutQuorum) {
            self.point_without_quorum(GroupId::CLUSTER)
        } else {
            Rc::clone(&self).read_point(from, GroupId::CLUSTER, Some(saved_term), QUORUM_ROUND_MS).await
        };
        let (term, index) = match point {
            Point::At { term, index } => (term, index),
            Point::Elsewhere(leader) => return Beat::Elsewhere(leader),
            Point::Unavailable => return Beat::Nothing,
        };
        let mut watch = self.cluster.watch();
        if self.within_ms(QUORUM_ROUND_MS, watch.wait_for(|p| p.index >= index)).await.is_none() {
            return Beat::Nothing;
        }
        let received = Received { owner, at: received_at, wanted_ms, process: None };
        // Once more after the log says that it was heard.
        for _ in 0..2 {
            let reception = {
                let mut leading = self.leading.borrow_mut();
                // An answer of an earlier term is late: it must not reset what the present term knows.
                if !leading.lead(term, self.boot_time()) {
                    return Beat::Nothing;
                }
                leading.table.heartbeat(received, &self.cluster.read())
            };
            match reception {
                Reception::Acknowledged(terms) => return Beat::Acknowledged(terms),
                Reception::Silent(_) if self.world.is_broken(Broken::SilentAcknowledged) => {
                    return Beat::Acknowledged(self.world.terms);
                }
                Reception::Silent(number) => {
                    let heard = ClusterChange::Liveness(Box::new(LivenessChange::Heard { owner, number }));
                    if !self.change_in_term(heard, term, QUORUM_ROUND_MS).await {
                        return Beat::Nothing;
                    }
                }
                Reception::Retired => return Beat::Retired,
                Reception::Refused => return Beat::Nothing,
            }
        }
        Beat::Nothing
    }

    /// Looks at the leases again and again.
    pub(super) async fn watch_leases(self: Rc<Self>) {
        loop {
            self.sleep_ms(self.world.terms.tick_interval_ms().max(1)).await;
            self.expire().await;
        }
    }

    async fn expire(self: &Rc<Self>) {
        let Some(term) = self.world.cluster.leading_term(self.me) else {
            if !self.world.is_broken(Broken::NewLeaderDoesNotWait) {
                let mut leading = self.leading.borrow_mut();
                leading.table.stepped_down();
                leading.table.tick(self.boot_time(), &self.cluster.read(), None);
            }
            return;
        };
        // Until an entry of its own is applied, a leader does not know all that earlier ones have committed.
        if self.cluster.position().term != term {
            return;
        }
        let found = {
            let mut leading = self.leading.borrow_mut();
            if !leading.lead(term, self.boot_time()) {
                return;
            }
            let found = leading.table.tick(self.boot_time(), &self.cluster.read(), None);
            if self.world.is_broken(Broken::FenceBeforeSelfFence) { self.too_early(&leading.table) } else { found }
        };
        // Only in the term whose lease table said so: a later leader may have prolonged the lease.
        let proposed = found.into_iter().map(|change| {
            self.world.note(|| format!("{} finds: {change}", self.me));
            self.change_in_term(change, term, RETIRE_WITHIN_MS)
        });
        join_all(proposed).await;
    }

    /// Whoever has not been heard of for half of a lease.
    fn too_early(&self, table: &LeaseTable) -> Vec<ClusterChange> {
        let half_ms = self.world.terms.lease_ms() / 2;
        let state = self.cluster.read();
        let silent = |node: NodeId| table.heard_at(node).is_some_and(|at| self.boot_time().since(at) >= half_ms);
        let early = state.alive_incarnations().filter(|(node, _)| silent(*node));
        early.map(|(node, up_to)| ClusterChange::Retire { node, up_to }).collect()
    }
}
