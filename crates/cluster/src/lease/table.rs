//! The leader's side: when it heard of each incarnation, whom it doubts, and whom it may retire.
//!
//! What one leader heard dies with its leadership. So that the next one need not wait anew, a **silence** is noted in the
//! cluster group's log ([`crate::Silence`]): for how long nothing was heard, and hence nothing acknowledged. Every node counts
//! on from the moment in which it meets the entry, so that whoever leads next knows how long it lasts. A silent node is
//! acknowledged again only once the log says that it was heard.

use super::{LeaseTerms, SignsOfLife};
use crate::{ClusterChange, ClusterState, LivenessChange, Process};
use rollcall_types::{BootTime, Incarnation, LogIndex, NodeId, Owner};
use std::collections::BTreeMap;

/// The leases as the cluster group's leader watches them, and what every other node keeps for the time when it leads. Times
/// are of this node's boot clock.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct LeaseTable {
    /// Silences recorded in the log.
    silent: BTreeMap<NodeId, Silent>,
    leading: Option<Leading>,
}

/// A silence that lasts, as this node reckons it: never longer than it is.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Silent {
    /// Whose.
    pub incarnation: Incarnation,
    /// Its number.
    pub number: u64,
    /// Since when.
    pub since: BootTime,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Leading {
    /// Before this an earlier leader may have acknowledged what this one knows nothing of.
    began: BootTime,
    heard: BTreeMap<NodeId, Heard>,
    /// The change of the lease that some node may not follow yet, and when this leader met it.
    unsettled: Option<(LogIndex, BootTime)>,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct Heard {
    incarnation: Incarnation,
    at: BootTime,
    /// Number of the last silence that was proposed: it may get into the log at any time.
    doubted: u64,
    /// It was once found over. It stays so, whatever is heard of it afterwards: its retirement may be under way.
    over: bool,
    /// A heartbeat has come in this term.
    beats: bool,
    /// The lease that it is configured with; 0 where it does not say.
    wanted_ms: u32,
    /// What it says of itself.
    process: Option<Process>,
}

impl Heard {
    fn new(incarnation: Incarnation, at: BootTime) -> Self {
        Heard { incarnation, at, doubted: 0, over: false, beats: false, wanted_ms: 0, process: None }
    }
}

/// A heartbeat as the leader received it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Received {
    /// Whose it is.
    pub owner: Owner,
    /// When it arrived.
    pub at: BootTime,
    /// The lease that the node is configured with, in milliseconds; 0 where it does not say.
    pub wanted_ms: u32,
    /// Which process it is of; `None` where it does not say.
    pub process: Option<Process>,
}

/// What to answer to a heartbeat.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Reception {
    /// It is acknowledged, for a lease of these terms.
    Acknowledged(LeaseTerms),
    /// The log has to say first that the node was heard after the silence of this number ([`LivenessChange::Heard`]).
    Silent(u64),
    /// The incarnation is over.
    Retired,
    /// Nothing.
    Refused,
}

impl LeaseTable {
    /// This node leads the cluster group from now on, in a new term. Call it once for each term, also when the same
    /// node led before.
    pub fn became_leader(&mut self, now: BootTime) {
        self.leading = Some(Leading { began: now, heard: BTreeMap::new(), unsettled: None });
    }

    /// This node leads no more.
    pub fn stepped_down(&mut self) {
        self.leading = None;
    }

    /// A heartbeat arrived. Call this after the quorum round that follows the receipt, with the state that it confirmed;
    /// late and repeated heartbeats do no harm.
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

    /// Looks at the silences that the state records, whoever leads; and, where this node does, at all incarnations that are
    /// registered and not retired, and at the lease. Returns what is to be proposed, again at every look until the state
    /// shows it.
    ///
    /// Of a leader, the state must have an entry of its term applied: an earlier one may not show the last silences, nor the
    /// lease. Propose in the term in which this was called, and do not forward: a later leader may have prolonged a lease.
    ///
    /// `earlier_release` is this node's configured lease while members of an earlier release may serve: they hold leases as
    /// their files say, and nothing may be noted in the log that they do not read.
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
            // Where a later incarnation has been heard of than the state shows, the state lags and shows it soon.
            if known.incarnation == incarnation {
                let owner = Owner { node, incarnation };
                let noted = self.silent.get(&node);
                // Nothing was acknowledged since, neither by this leader nor, where the log records a silence, by any other.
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

    /// The silences that last, as far as this node knows.
    #[must_use]
    pub fn silences(&self) -> &BTreeMap<NodeId, Silent> {
        &self.silent
    }

    /// Another node says since when a silence lasts: it may have met the entry earlier.
    pub fn record_silence(&mut self, node: NodeId, silent: Silent) {
        if let Some(known) = self.silent.get_mut(&node)
            && (known.incarnation, known.number) == (silent.incarnation, silent.number)
        {
            known.since = known.since.min(silent.since);
        }
    }

    /// Of whom this leader has not heard for a while, and for how long, in milliseconds. Reports from before it led count
    /// until the node is heard again. Without any, as after a restart of all nodes, the silence may be of any length.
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

    /// When the node was heard last in this term.
    #[must_use]
    pub fn heard_at(&self, node: NodeId) -> Option<BootTime> {
        Some(self.leading.as_ref()?.heard.get(&node)?.at)
    }
}

impl Leading {
    /// A change of the lease is settled when every lease of the length before is over, or replaced by one of the new length.
    /// The next change is made when all who serve are configured with it: a file that was changed on some nodes only says
    /// nothing yet.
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
