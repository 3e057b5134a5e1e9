//! Claims that others than their owner have ended lately: by a newer connection elsewhere, or by a kick. Until the owner has
//! heard of it, it serves the client on; so whoever is asked in the meantime has to ask the owner before it says "offline".
//!
//! Known by the feed, and so no part of what is stored. What does not belong here: asking.

use crate::{PartitionState, Transition};
use rollcall_types::{ClientId, ClusterTime, DisconnectReason, Epoch, Owner};
use std::collections::BTreeMap;

/// No lease lasts as long, and an owner without one has hung up.
const KEPT_MS: u64 = 30_000;

/// One such claim: the last one of its owner, which ends all earlier ones with it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct EndedByOther {
    /// Its epoch.
    pub epoch: Epoch,
    /// Who held it.
    pub owner: Owner,
    /// By a kick, and not by a newer connection.
    pub kicked: bool,
}

/// See the module. Of each client there is one for each owner at most, however often it came back.
#[derive(Clone, Debug, Default)]
pub(crate) struct EndedByOthers {
    claims: BTreeMap<ClientId, Vec<(ClusterTime, EndedByOther)>>,
    /// The oldest first.
    order: BTreeMap<(ClusterTime, Epoch), ClientId>,
}

/// Two states are the same whatever they know of this.
impl PartialEq for EndedByOthers {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for EndedByOthers {}

impl EndedByOthers {
    pub(crate) fn note(
        &mut self,
        at: ClusterTime,
        client_id: &ClientId,
        (epoch, owner): (Epoch, Owner),
        reason: DisconnectReason,
    ) {
        if !matches!(reason, DisconnectReason::Takeovered | DisconnectReason::Discarded | DisconnectReason::Kicked) {
            return;
        }
        while let Some(oldest) = self.order.first_entry()
            && at.since(oldest.key().0) > KEPT_MS
        {
            let ((_, epoch), client_id) = oldest.remove_entry();
            if let Some(claims) = self.claims.get_mut(&client_id) {
                claims.retain(|(_, claim)| claim.epoch != epoch);
                if claims.is_empty() {
                    self.claims.remove(&client_id);
                }
            }
        }
        let claims = self.claims.entry(client_id.clone()).or_default();
        if let Some(place) = claims.iter().position(|(_, claim)| claim.owner == owner) {
            let (noted, earlier) = claims.swap_remove(place);
            self.order.remove(&(noted, earlier.epoch));
        }
        claims.push((at, EndedByOther { epoch, owner, kicked: reason == DisconnectReason::Kicked }));
        self.order.insert((at, epoch), client_id.clone());
    }
}

impl PartitionState {
    /// The client's claims that were ended by others lately, and whose owners are not known to be dead.
    pub fn ended_by_others(&self, client_id: &str) -> impl Iterator<Item = EndedByOther> + '_ {
        let claims = self.ended_by_others.claims.get(client_id).into_iter().flatten();
        claims.map(|(_, claim)| *claim).filter(|claim| !self.is_fenced(claim.owner))
    }

    /// The state as it was stored, with what its feed records such claims.
    #[must_use]
    pub fn recalling_displaced(mut self) -> PartitionState {
        let since = ClusterTime(self.timeline.time.0.saturating_sub(KEPT_MS));
        let entries = &self.timeline.feed.entries;
        for entry in entries.iter().rev().take_while(|entry| entry.at >= since).collect::<Vec<_>>().into_iter().rev() {
            if let Transition::Disconnected(reason) = entry.transition {
                self.ended_by_others.note(entry.at, &entry.client_id, (entry.epoch, entry.owner), reason);
            }
        }
        self
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use rollcall_types::{Incarnation, NodeId};

    #[test]
    fn one_claim_is_kept_of_each_owner_however_often_the_client_came_back() {
        let mut ended = EndedByOthers::default();
        let client = ClientId::new("restless").unwrap();
        let owner = |node| Owner { node: NodeId(node), incarnation: Incarnation(1) };
        let claims_of = |ended: &EndedByOthers, client: &str| {
            let claims = ended.claims.get(client).into_iter().flatten();
            claims.map(|(_, claim)| (claim.owner.node.0, claim.epoch.0, claim.kicked)).collect::<Vec<_>>()
        };
        for epoch in 1..=1_000 {
            let at = ClusterTime(epoch);
            ended.note(at, &client, (Epoch(epoch), owner(1 + epoch % 2)), DisconnectReason::Takeovered);
        }
        ended.note(ClusterTime(1_001), &client, (Epoch(1_001), owner(1)), DisconnectReason::Kicked);
        ended.note(ClusterTime(1_002), &client, (Epoch(1_002), owner(1)), DisconnectReason::Normal);
        assert_eq!(claims_of(&ended, "restless"), [(2, 999, false), (1, 1_001, true)]);
        assert_eq!(ended.order.len(), 2);

        let later = ClusterTime(1_001 + KEPT_MS);
        ended.note(later, &ClientId::new("another").unwrap(), (Epoch(1_003), owner(1)), DisconnectReason::Discarded);
        assert_eq!(claims_of(&ended, "restless"), [(1, 1_001, true)], "it is kept for {KEPT_MS} ms");
        assert_eq!(claims_of(&ended, "another"), [(1, 1_003, false)]);
    }
}
