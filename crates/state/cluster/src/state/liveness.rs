//! Applies changes to the failure detection state, and answers queries about it.

use crate::{
    ClusterOutcome, ClusterRefusal, ClusterState, LeaseTerms, Liveness, LivenessChange, ProcessIdentity, Registration,
    Silence, liveness::ChangedLease,
};
use rollcall_types::{LogIndex, NodeId, Owner};

impl ClusterState {
    /// Attaches the liveness state that was loaded from a snapshot.
    #[must_use]
    pub fn with_liveness(self, liveness: Liveness) -> Self {
        ClusterState { liveness, ..self }
    }

    #[must_use]
    pub fn liveness(&self) -> &Liveness {
        &self.liveness
    }

    /// Returns the lease duration that a node now receives with a heartbeat acknowledgement, or 0 before the cluster is
    /// bootstrapped.
    #[must_use]
    pub fn granted_lease_ms(&self) -> u32 {
        let founded = self.facts.as_ref().map_or(0, |facts| facts.lease_ms);
        self.liveness.lease.map_or(founded, |lease| lease.granted_ms)
    }

    /// Returns the longest lease that a node may still hold. The leader uses it to detect failures.
    #[must_use]
    pub fn longest_lease_ms(&self) -> u32 {
        self.liveness.lease.map_or(self.granted_lease_ms(), |lease| lease.longest_ms)
    }

    /// Returns the log index of the last lease change, as long as some node may still hold a longer lease.
    #[must_use]
    pub fn pending_lease_change(&self) -> Option<LogIndex> {
        self.liveness.lease.filter(|lease| lease.longest_ms > lease.granted_ms).map(|lease| lease.changed_at)
    }

    /// Returns the log's record of the incarnation's periods without heartbeats.
    #[must_use]
    pub fn silence_of(&self, owner: Owner) -> Silence {
        let known = self.liveness.silences.get(&owner.node);
        known.filter(|(incarnation, _)| *incarnation == owner.incarnation).map(|(_, s)| *s).unwrap_or_default()
    }

    /// Returns the process of the node's last incarnation, alive or retired, if the node reported it.
    #[must_use]
    pub fn last_process(&self, node: NodeId) -> Option<ProcessIdentity> {
        self.liveness.processes.get(&node).copied()
    }

    #[must_use]
    pub fn predecessor(&self) -> Option<&str> {
        self.liveness.predecessor.as_deref()
    }

    /// Returns the process of the incarnation, if the incarnation is alive and has reported it.
    #[must_use]
    pub fn process_of(&self, owner: Owner) -> Option<ProcessIdentity> {
        self.liveness.processes.get(&owner.node).copied().filter(|_| self.is_alive(owner))
    }

    pub(crate) fn change_liveness(&mut self, change: LivenessChange) -> Result<ClusterOutcome, ClusterRefusal> {
        match change {
            LivenessChange::SetLease { lease_ms } => Ok(self.set_lease(lease_ms)),
            LivenessChange::SettleLease { changed_at } => {
                let unsettled = self.pending_lease_change() == Some(changed_at);
                let Some(lease) = self.liveness.lease.as_mut().filter(|_| unsettled) else {
                    return Ok(ClusterOutcome::Unchanged);
                };
                lease.longest_ms = lease.granted_ms;
                Ok(ClusterOutcome::Done)
            }
            LivenessChange::Silent { owner, number, silent_ms } => Ok(self.change_silence(owner, |silence| {
                let is_next = silence.noted_ms.is_none() && number == silence.ended + 1;
                is_next.then_some(Silence { ended: silence.ended, noted_ms: Some(silent_ms) })
            })),
            LivenessChange::Heard { owner, number } => Ok(self.change_silence(owner, |silence| {
                (number > silence.ended).then_some(Silence { ended: number, noted_ms: None })
            })),
            LivenessChange::Register(registration) => self.register_process(registration),
            LivenessChange::Identify { owner, process } => {
                if !self.is_alive(owner) || self.process_of(owner).is_some() {
                    return Ok(ClusterOutcome::Unchanged);
                }
                self.liveness.processes.insert(owner.node, process);
                Ok(ClusterOutcome::Done)
            }
            LivenessChange::Succeed { cluster_id } => {
                self.liveness.predecessor = Some(cluster_id);
                Ok(ClusterOutcome::Done)
            }
        }
    }

    fn set_lease(&mut self, lease_ms: u32) -> ClusterOutcome {
        // The proposer validates the duration. An invalid one is ignored, because it would make the state unusable.
        if lease_ms == self.granted_lease_ms() || LeaseTerms::new(lease_ms).is_err() {
            return ClusterOutcome::Unchanged;
        }
        let longest_ms = self.longest_lease_ms().max(lease_ms);
        self.liveness.lease = Some(ChangedLease { granted_ms: lease_ms, longest_ms, changed_at: self.applied });
        ClusterOutcome::Done
    }

    fn change_silence(&mut self, owner: Owner, change: impl FnOnce(Silence) -> Option<Silence>) -> ClusterOutcome {
        match change(self.silence_of(owner)).filter(|_| self.is_alive(owner)) {
            Some(silence) => {
                self.liveness.silences.insert(owner.node, (owner.incarnation, silence));
                ClusterOutcome::Done
            }
            None => ClusterOutcome::Unchanged,
        }
    }

    fn register_process(&mut self, registration: Registration) -> Result<ClusterOutcome, ClusterRefusal> {
        let Registration { node, directory, addresses, after, process } = registration;
        let before = self.liveness.processes.get(&node);
        let may_live = |before: &ProcessIdentity| before.number != process.number && before.place != process.place;
        if let Some(incarnation) = self.members.get(&node).and_then(crate::Member::live_incarnation)
            && before.is_some_and(may_live)
        {
            // The directory was either moved or copied. If it was copied, the original may still be in use.
            return Err(ClusterRefusal::StillAlive { incarnation });
        }
        let outcome = self.register(node, directory, addresses, after)?;
        self.liveness.processes.insert(node, process);
        Ok(outcome)
    }
}
