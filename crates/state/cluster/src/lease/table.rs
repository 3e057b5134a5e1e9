//! The leader's side of the lease protocol: tracks heartbeats and decides which incarnations to suspect or retire.
//!
//! Heartbeat times are lost when the leader changes. So that the next leader need not wait a full lease again, the
//! leader records a **silence** ([`crate::Silence`]) in the cluster group's log: a period in which it received and
//! acknowledged no heartbeat from a node. Every node keeps counting from the moment it sees that entry, so the next
//! leader knows how long the silence has lasted. The node's heartbeats are acknowledged again only after the log
//! records the end of the silence.

use super::{PeerLiveness, quorum_history::QuorumHistory};
use crate::{ClusterChange, ClusterState, LeaseTerms, LivenessChange, ProcessIdentity};
use rollcall_types::{BootTime, Incarnation, LogIndex, NodeId, Owner};
use std::collections::BTreeMap;

/// The leases that the cluster group's leader tracks. Other nodes track only the periods without heartbeats that the
/// log records, in case they become leader. Times use this node's boot clock.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct LeaseTable {
    /// For each node, the ongoing period without heartbeats that the log records.
    silences: BTreeMap<NodeId, ActiveSilence>,
    quorum: QuorumHistory,
    leader_state: Option<LeaderState>,
}

/// An ongoing period without heartbeats from a node, as measured locally. Its length is never overestimated.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct ActiveSilence {
    pub incarnation: Incarnation,
    /// The sequence number of this period among the incarnation's periods without heartbeats.
    pub number: u64,
    pub since: BootTime,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct LeaderState {
    /// When this node became leader. Until then, an earlier leader may have acknowledged heartbeats unknown to this
    /// one.
    elected_at: BootTime,
    heartbeats: BTreeMap<NodeId, HeartbeatState>,
    /// The log index of a change to the lease duration that may not have reached every node yet, and when this leader
    /// first saw the change.
    pending_lease_change: Option<(LogIndex, BootTime)>,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct HeartbeatState {
    incarnation: Incarnation,
    last_seen_at: BootTime,
    /// The sequence number of the last period without heartbeats that this leader proposed to record. The proposal may
    /// still be committed at any time.
    proposed_silence: u64,
    /// True once the lease has expired. Later heartbeats do not reset it, because the command that retires the
    /// incarnation may be in flight.
    expired: bool,
    /// True if a heartbeat has arrived in this leader's term.
    has_heartbeat: bool,
    /// The node's configured lease duration, or 0 if it does not report one.
    configured_lease_ms: u32,
    /// The process identity that the node reported.
    process: Option<ProcessIdentity>,
}

impl HeartbeatState {
    fn new(incarnation: Incarnation, last_seen_at: BootTime) -> Self {
        HeartbeatState {
            incarnation,
            last_seen_at,
            proposed_silence: 0,
            expired: false,
            has_heartbeat: false,
            configured_lease_ms: 0,
            process: None,
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ReceivedHeartbeat {
    pub owner: Owner,
    pub at: BootTime,
    /// The node's configured lease duration, or 0 if it does not report one.
    pub configured_lease_ms: u32,
    /// The sending process, or `None` if the node does not report it.
    pub process: Option<ProcessIdentity>,
}

/// How the leader must respond to a heartbeat.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LeaseDecision {
    /// Acknowledge the heartbeat and extend the node's lease by this duration.
    Acknowledged(LeaseTerms),
    /// Before acknowledging, commit [`LivenessChange::Heard`] to end the recorded period without heartbeats that has
    /// this number.
    MustEndSilence(u64),
    Retired,
    /// Do not acknowledge the heartbeat.
    Refused,
}

impl LeaseTable {
    /// Records that this node now leads the cluster group. Call it once per term, even if this node also led the
    /// previous term.
    pub fn became_leader(&mut self, now: BootTime) {
        self.leader_state =
            Some(LeaderState { elected_at: now, heartbeats: BTreeMap::new(), pending_lease_change: None });
    }

    pub fn stepped_down(&mut self) {
        self.leader_state = None;
    }

    /// Records whether this node is in contact with a quorum of the cluster group. Call it before each [`Self::tick`],
    /// also on followers. After an outage, the nodes get a lease and its margin to send their next heartbeat.
    pub fn record_quorum(&mut self, now: BootTime, has_quorum: bool) {
        self.quorum.record(now, has_quorum);
    }

    /// Returns true if a node that has not renewed its lease for this long cannot blame an outage of the cluster group.
    #[must_use]
    pub fn has_had_quorum_for(&self, duration_ms: u64, now: BootTime) -> bool {
        self.quorum.has_held_for(duration_ms, now)
    }

    /// Records a heartbeat and returns how to respond. Pass the state from a linearizable read that began after the
    /// heartbeat arrived. Late and duplicate heartbeats are harmless.
    #[must_use]
    pub fn heartbeat(&mut self, received: ReceivedHeartbeat, state: &ClusterState) -> LeaseDecision {
        let ReceivedHeartbeat { owner: owner @ Owner { node, incarnation }, at, configured_lease_ms, process } =
            received;
        let last = state.last_incarnation(node);
        if incarnation < last || (incarnation == last && !state.is_alive(owner)) {
            return LeaseDecision::Retired;
        }

        let (Some(leading), Ok(terms)) = (&mut self.leader_state, LeaseTerms::new(state.granted_lease_ms())) else {
            return LeaseDecision::Refused;
        };

        let at = at.max(leading.elected_at);
        let new = HeartbeatState::new(incarnation, at);
        let known = leading.heartbeats.entry(node).or_insert(new);
        if incarnation > known.incarnation {
            *known = new;
        }

        if incarnation > last || incarnation < known.incarnation || known.expired {
            return LeaseDecision::Refused;
        }

        known.last_seen_at = known.last_seen_at.max(at);
        known.has_heartbeat = true;
        known.configured_lease_ms = configured_lease_ms;
        known.process = process;

        let silence = state.silence_of(owner);
        match silence.number().max(known.proposed_silence) {
            number if number > silence.ended => LeaseDecision::MustEndSilence(number),
            _ => LeaseDecision::Acknowledged(terms),
        }
    }

    /// Updates the recorded periods without heartbeats from `state`. On the leader, also checks all live incarnations
    /// and the lease duration, and returns the changes to propose. Each call returns a change again until `state`
    /// reflects it.
    ///
    /// On the leader, `state` must include an entry from the current term; an older state may lack the latest periods
    /// without heartbeats or the lease duration. Propose the changes in the same term and do not forward them: a later
    /// leader may have extended a lease.
    pub fn tick(&mut self, now: BootTime, state: &ClusterState) -> Vec<ClusterChange> {
        self.sync_silences(now, state);
        let Some(leading) = &mut self.leader_state else { return Vec::new() };
        let Ok(terms) = LeaseTerms::new(state.longest_lease_ms()) else { return Vec::new() };
        let may_expire = self.quorum.has_held_for(terms.retire_after_ms(), now);

        let mut heard = BTreeMap::new();
        let mut found = Vec::new();
        for (node, incarnation) in state.alive_incarnations() {
            let unheard = HeartbeatState::new(incarnation, now);
            let known = leading.heartbeats.get(&node).filter(|known| known.incarnation >= incarnation);
            let mut known = known.copied().unwrap_or(unheard);

            // A heartbeat from a later incarnation means that the state lags and will catch up soon.
            if known.incarnation == incarnation {
                let owner = Owner { node, incarnation };
                let noted = self.silences.get(&node);

                // This leader has acknowledged no heartbeat from the node after the time `since`. If the log records a
                // period without heartbeats, no other leader has either.
                let since = noted.map_or(known.last_seen_at, |silent| silent.since.min(known.last_seen_at));
                let silent_ms = now.since(since);
                known.expired |= may_expire && silent_ms >= terms.retire_after_ms();

                if known.expired {
                    found.push(ClusterChange::Retire { node, up_to: incarnation });
                } else if noted.is_none() && silent_ms >= terms.unresponsive_after_ms() {
                    known.proposed_silence = state.silence_of(owner).ended + 1;
                    let silent_ms = u32::try_from(silent_ms).unwrap_or(u32::MAX);
                    found.push(liveness_change(LivenessChange::Silent {
                        owner,
                        number: known.proposed_silence,
                        silent_ms,
                    }));
                } else if let Some(process) = known.process.filter(|_| state.process_of(owner).is_none()) {
                    found.push(liveness_change(LivenessChange::Identify { owner, process }));
                }
            }

            heard.insert(node, known);
        }

        leading.heartbeats = heard;
        found.extend(leading.next_lease_change(now, terms, state).map(liveness_change));
        found
    }

    fn sync_silences(&mut self, now: BootTime, state: &ClusterState) {
        let mut silent = BTreeMap::new();
        for (node, incarnation) in state.alive_incarnations() {
            let silence = state.silence_of(Owner { node, incarnation });
            let Some(noted_ms) = silence.noted_ms else { continue };

            let number = silence.number();
            let known =
                self.silences.get(&node).filter(|known| (known.incarnation, known.number) == (incarnation, number));
            let since = known.map_or(BootTime(now.0.saturating_sub(noted_ms.into())), |known| known.since);
            silent.insert(node, ActiveSilence { incarnation, number, since });
        }

        self.silences = silent;
    }

    #[must_use]
    pub fn silences(&self) -> &BTreeMap<NodeId, ActiveSilence> {
        &self.silences
    }

    /// Adopts another node's start time for a period without heartbeats, if it is earlier. That node may have seen the
    /// log entry for the period sooner.
    pub fn record_silence(&mut self, node: NodeId, silent: ActiveSilence) {
        if let Some(known) = self.silences.get_mut(&node)
            && (known.incarnation, known.number) == (silent.incarnation, silent.number)
        {
            known.since = known.since.min(silent.since);
        }
    }

    /// Returns the unresponsive incarnations, each with the milliseconds since it was last seen. Reports from earlier
    /// leaders apply until the node sends this leader a heartbeat. Without any report, for example after all nodes
    /// restarted, the duration is `u32::MAX`.
    #[must_use]
    pub fn unresponsive(
        &self,
        now: BootTime,
        terms: LeaseTerms,
        state: &ClusterState,
        signs: &PeerLiveness,
    ) -> Vec<(Owner, u32)> {
        let silent = state.alive_incarnations().filter_map(|(node, incarnation)| {
            let owner = Owner { node, incarnation };
            let known =
                self.leader_state.as_ref()?.heartbeats.get(&node).filter(|known| known.incarnation >= incarnation);
            let heard_at = match known {
                Some(known) if known.has_heartbeat => Some(known.last_seen_at),
                _ => signs
                    .last_seen(owner)
                    .map(|reported| known.map_or(reported, |known| known.last_seen_at.min(reported))),
            };

            let silent_ms = heard_at.map_or(u64::MAX, |at| now.since(at));
            (silent_ms >= terms.unresponsive_after_ms()).then(|| (owner, u32::try_from(silent_ms).unwrap_or(u32::MAX)))
        });

        silent.collect()
    }

    /// Returns when this leader last saw the node in the current term.
    #[must_use]
    pub fn last_seen_at(&self, node: NodeId) -> Option<BootTime> {
        Some(self.leader_state.as_ref()?.heartbeats.get(&node)?.last_seen_at)
    }
}

impl LeaderState {
    /// Returns the next command for changing the lease duration, if one is due. A change is completed once every lease
    /// with the old duration has expired or been renewed with the new one. A new change starts only when all live nodes
    /// are configured with the same new duration.
    fn next_lease_change(
        &mut self,
        now: BootTime,
        longest: LeaseTerms,
        state: &ClusterState,
    ) -> Option<LivenessChange> {
        if let Some(changed_at) = state.pending_lease_change() {
            let known = self.pending_lease_change.filter(|(known, _)| *known == changed_at);
            let (_, met_at) = *self.pending_lease_change.insert(known.unwrap_or((changed_at, now)));
            let settled = now.since(met_at) >= longest.retire_after_ms();
            return settled.then_some(LivenessChange::SettleLease { changed_at });
        }

        let mut wanted = self.heartbeats.values().map(|known| known.configured_lease_ms);
        let lease_ms = wanted.next().filter(|first| wanted.all(|other| other == *first))?;
        let is_new = lease_ms != state.granted_lease_ms() && LeaseTerms::new(lease_ms).is_ok();
        is_new.then_some(LivenessChange::SetLease { lease_ms })
    }
}

fn liveness_change(change: LivenessChange) -> ClusterChange {
    ClusterChange::Liveness(Box::new(change))
}
