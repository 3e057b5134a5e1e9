//! The leader's side of the lease protocol: tracks heartbeats and decides which incarnations to suspect or retire.
//!
//! Heartbeat times are lost when the leader changes. So that the next leader need not wait a full lease again, the
//! leader records a **silence** ([`crate::Silence`]) in the cluster group's log: a period in which it received and
//! acknowledged no heartbeat from a node. Every node keeps counting from the moment it sees that entry, so the next
//! leader knows how long the silence has lasted. The node's heartbeats are acknowledged again only after the log
//! records the end of the silence.

use super::{LeaseTerms, SignsOfLife};
use crate::{ClusterChange, ClusterState, LivenessChange, Process};
use rollcall_types::{BootTime, Incarnation, LogIndex, NodeId, Owner};
use std::collections::BTreeMap;

/// The leases that the cluster group's leader tracks. Other nodes track only silences, in case they become leader.
/// Times use this node's boot clock.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct LeaseTable {
    /// The ongoing silences that the log records.
    silent: BTreeMap<NodeId, Silent>,
    leading: Option<Leading>,
}

/// An ongoing period without heartbeats from a node, as measured locally. Its length is never overestimated.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Silent {
    pub incarnation: Incarnation,
    /// The sequence number of this silence within the incarnation.
    pub number: u64,
    pub since: BootTime,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Leading {
    /// When this node became leader. Until then, an earlier leader may have acknowledged heartbeats unknown to this
    /// one.
    began: BootTime,
    heard: BTreeMap<NodeId, Heard>,
    /// The log index of a lease change that some node may not use yet, and when this leader first saw the change.
    unsettled: Option<(LogIndex, BootTime)>,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct Heard {
    incarnation: Incarnation,
    at: BootTime,
    /// The number of the last silence that was proposed. It may be committed at any time.
    doubted: u64,
    /// True once the lease has expired. Later heartbeats do not reset it, because the retirement may be in flight.
    over: bool,
    /// True if a heartbeat has arrived in this leader's term.
    beats: bool,
    /// The node's configured lease duration, or 0 if it does not report one.
    wanted_ms: u32,
    /// The process identity that the node reported.
    process: Option<Process>,
}

impl Heard {
    fn new(incarnation: Incarnation, at: BootTime) -> Self {
        Heard { incarnation, at, doubted: 0, over: false, beats: false, wanted_ms: 0, process: None }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Received {
    pub owner: Owner,
    pub at: BootTime,
    /// The node's configured lease duration, or 0 if it does not report one.
    pub wanted_ms: u32,
    /// The sending process, or `None` if the node does not report it.
    pub process: Option<Process>,
}

/// How the leader must respond to a heartbeat.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Reception {
    /// Acknowledge the heartbeat and grant a lease with these terms.
    Acknowledged(LeaseTerms),
    /// First commit the end of the silence with this number ([`LivenessChange::Heard`]).
    Silent(u64),
    Retired,
    /// Do not acknowledge the heartbeat.
    Refused,
}

impl LeaseTable {
    /// Records that this node now leads the cluster group. Call it once per term, even if this node also led the
    /// previous term.
    pub fn became_leader(&mut self, now: BootTime) {
        self.leading = Some(Leading { began: now, heard: BTreeMap::new(), unsettled: None });
    }

    pub fn stepped_down(&mut self) {
        self.leading = None;
    }

    /// Records a heartbeat and returns how to respond. Call it after a quorum round that began after the heartbeat
    /// arrived, with the state that the round confirmed. Late and duplicate heartbeats are harmless.
    #[must_use]
    pub fn heartbeat(&mut self, received: Received, state: &ClusterState) -> Reception {
        let Received { owner: owner @ Owner { node, incarnation }, at, wanted_ms, process } = received;
        let last = state.last_incarnation(node);
        if incarnation < last || (incarnation == last && !state.is_alive(owner)) {
            return Reception::Retired;
        }
        let (Some(leading), Ok(terms)) = (&mut self.leading, LeaseTerms::new(state.granted_lease_ms())) else {
            return Reception::Refused;
        };
        let at = at.max(leading.began);
        let new = Heard::new(incarnation, at);
        let known = leading.heard.entry(node).or_insert(new);
        if incarnation > known.incarnation {
            *known = new;
        }
        if incarnation > last || incarnation < known.incarnation || known.over {
            return Reception::Refused;
        }
        known.at = known.at.max(at);
        (known.beats, known.wanted_ms, known.process) = (true, wanted_ms, process);
        let silence = state.silence_of(owner);
        match silence.number().max(known.doubted) {
            number if number > silence.ended => Reception::Silent(number),
            _ => Reception::Acknowledged(terms),
        }
    }

    /// Updates the silences from `state`. On the leader, also checks all live incarnations and the lease duration, and
    /// returns the changes to propose. Each call returns a change again until `state` reflects it.
    ///
    /// On the leader, `state` must include an entry from the current term; an older state may lack the latest silences
    /// or lease duration. Propose the changes in the same term and do not forward them: a later leader may have
    /// extended a lease.
    ///
    /// `earlier_release` is this node's configured lease while members with an earlier release may be serving. Those
    /// members take the lease duration from their configuration files, and the log must not contain entries that they
    /// cannot read.
    pub fn tick(
        &mut self,
        now: BootTime,
        state: &ClusterState,
        earlier_release: Option<LeaseTerms>,
    ) -> Vec<ClusterChange> {
        self.meet_silences(now, state);
        let Some(leading) = &mut self.leading else { return Vec::new() };
        let longest = earlier_release.map_or(0, LeaseTerms::lease_ms).max(state.longest_lease_ms().into());
        let Ok(terms) = LeaseTerms::new(u32::try_from(longest).unwrap_or(u32::MAX)) else { return Vec::new() };
        let may_note = earlier_release.is_none();
        let mut heard = BTreeMap::new();
        let mut found = Vec::new();
        for (node, incarnation) in state.alive_incarnations() {
            let unheard = Heard::new(incarnation, now);
            let known = leading.heard.get(&node).filter(|known| known.incarnation >= incarnation);
            let mut known = known.copied().unwrap_or(unheard);
            // A heartbeat from a later incarnation means that the state lags and will catch up soon.
            if known.incarnation == incarnation {
                let owner = Owner { node, incarnation };
                let noted = self.silent.get(&node);
                // This leader has acknowledged no heartbeat since then. If the log records a silence, no other leader
                // has either.
                let since = noted.map_or(known.at, |silent| silent.since.min(known.at));
                let silent_ms = now.since(since);
                known.over |= silent_ms >= terms.retire_after_ms();
                if known.over {
                    found.push(ClusterChange::Retire { node, up_to: incarnation });
                } else if noted.is_none() && silent_ms >= terms.silent_after_ms() && may_note {
                    known.doubted = state.silence_of(owner).ended + 1;
                    let silent_ms = u32::try_from(silent_ms).unwrap_or(u32::MAX);
                    found.push(note(LivenessChange::Silent { owner, number: known.doubted, silent_ms }));
                } else if let Some(process) = known.process.filter(|_| may_note && state.process_of(owner).is_none()) {
                    found.push(note(LivenessChange::Identify { owner, process }));
                }
            }
            heard.insert(node, known);
        }
        leading.heard = heard;
        if may_note {
            found.extend(leading.lease_change(now, terms, state).map(note));
        }
        found
    }

    fn meet_silences(&mut self, now: BootTime, state: &ClusterState) {
        let mut silent = BTreeMap::new();
        for (node, incarnation) in state.alive_incarnations() {
            let silence = state.silence_of(Owner { node, incarnation });
            let Some(noted_ms) = silence.noted_ms else { continue };
            let number = silence.number();
            let known =
                self.silent.get(&node).filter(|known| (known.incarnation, known.number) == (incarnation, number));
            let since = known.map_or(BootTime(now.0.saturating_sub(noted_ms.into())), |known| known.since);
            silent.insert(node, Silent { incarnation, number, since });
        }
        self.silent = silent;
    }

    #[must_use]
    pub fn silences(&self) -> &BTreeMap<NodeId, Silent> {
        &self.silent
    }

    /// Merges another node's start time for a silence. That node may have seen the log entry earlier.
    pub fn record_silence(&mut self, node: NodeId, silent: Silent) {
        if let Some(known) = self.silent.get_mut(&node)
            && (known.incarnation, known.number) == (silent.incarnation, silent.number)
        {
            known.since = known.since.min(silent.since);
        }
    }

    /// Returns the unresponsive incarnations, each with the milliseconds since it was last seen. Reports from earlier
    /// leaders apply until the node sends this leader a heartbeat. Without any report, for example after all nodes
    /// restarted, the duration is `u32::MAX`.
    #[must_use]
    pub fn unheard(
        &self,
        now: BootTime,
        terms: LeaseTerms,
        state: &ClusterState,
        signs: &SignsOfLife,
    ) -> Vec<(Owner, u32)> {
        let silent = state.alive_incarnations().filter_map(|(node, incarnation)| {
            let owner = Owner { node, incarnation };
            let known = self.leading.as_ref()?.heard.get(&node).filter(|known| known.incarnation >= incarnation);
            let heard_at = match known {
                Some(known) if known.beats => Some(known.at),
                _ => signs.last_of(owner).map(|reported| known.map_or(reported, |known| known.at.min(reported))),
            };
            let silent_ms = heard_at.map_or(u64::MAX, |at| now.since(at));
            (silent_ms >= terms.silent_after_ms()).then(|| (owner, u32::try_from(silent_ms).unwrap_or(u32::MAX)))
        });
        silent.collect()
    }

    /// Returns when this leader last saw the node in the current term.
    #[must_use]
    pub fn heard_at(&self, node: NodeId) -> Option<BootTime> {
        Some(self.leading.as_ref()?.heard.get(&node)?.at)
    }
}

impl Leading {
    /// Returns the next change to the lease duration, if one is due. A change settles once every lease with the old
    /// duration has expired or been renewed with the new one. A new change starts only when all live nodes are
    /// configured with the same new duration.
    fn lease_change(&mut self, now: BootTime, longest: LeaseTerms, state: &ClusterState) -> Option<LivenessChange> {
        if let Some(changed_at) = state.unsettled_lease() {
            let known = self.unsettled.filter(|(known, _)| *known == changed_at);
            let (_, met_at) = *self.unsettled.insert(known.unwrap_or((changed_at, now)));
            let settled = now.since(met_at) >= longest.retire_after_ms();
            return settled.then_some(LivenessChange::SettleLease { changed_at });
        }
        let mut wanted = self.heard.values().map(|known| known.wanted_ms);
        let lease_ms = wanted.next().filter(|first| wanted.all(|other| other == *first))?;
        let is_new = lease_ms != state.granted_lease_ms() && LeaseTerms::new(lease_ms).is_ok();
        is_new.then_some(LivenessChange::SetLease { lease_ms })
    }
}

fn note(change: LivenessChange) -> ClusterChange {
    ClusterChange::Liveness(Box::new(change))
}
