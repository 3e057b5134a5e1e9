//! Decides which nodes and inbox groups need a feed entry.

use rollcall_contracts::{EventKind, FeedRoutes, LeaseGate, mutants::Mutant};
use rollcall_presence::{FeedEntry, Transition};
use rollcall_types::{Destination, DisconnectReason};
use std::{cell::LazyCell, sync::Arc};

/// Returns the readers of each of the first `count` entries, which must be consecutive. Returns `None` if this node may
/// lack an acknowledged subscription, because SUBACKs wait only for nodes that hold a lease.
pub(super) fn readers_of(
    entries: &[Arc<FeedEntry>],
    count: usize,
    routes: &dyn FeedRoutes,
    lease: &dyn LeaseGate,
) -> Option<Vec<Vec<Destination>>> {
    if Mutant::FeedFilteredWithoutLease.is_on() {
        return Some(match_entries(entries, count, routes));
    }
    let incarnation = lease.serving().filter(|incarnation| routes.are_complete(*incarnation))?;
    let readers = match_entries(entries, count, routes);
    // The process may have been suspended since the first check.
    lease.may_serve(incarnation).then_some(readers)
}

fn match_entries(entries: &[Arc<FeedEntry>], count: usize, routes: &dyn FeedRoutes) -> Vec<Vec<Destination>> {
    let by_kind = EventKind::ALL.map(|kind| LazyCell::new(move || routes.event_readers(kind)));
    let readers = |(at, entry): (usize, &Arc<FeedEntry>)| {
        let concerns_owner = match &entry.transition {
            Transition::WillDue(will) | Transition::WillReissued(will) => {
                return match entries.get(at + 1).filter(|next| next.triggered_will(entry)) {
                    Some(claim) => vec![Destination::Peer(claim.owner.node)],
                    None => routes.will_readers(&entry.client_id, &will.message),
                };
            }
            Transition::Connected => entries[..at].last().is_some_and(|will| entry.triggered_will(will)),
            Transition::Disconnected(reason) => is_revocation(*reason),
            Transition::Alert(_) => false,
        };

        let mut readers = EventKind::of(entry).map_or_else(Vec::new, |kind| by_kind[kind as usize].to_vec());
        readers.extend(concerns_owner.then_some(Destination::Peer(entry.owner.node)));
        readers
    };

    entries.iter().take(count).enumerate().map(readers).collect()
}

/// Returns true if the claim was not ended by its owner, which must therefore close the connection.
pub(super) fn is_revocation(reason: DisconnectReason) -> bool {
    use DisconnectReason::{Discarded, Kicked, NodeLost, Takeovered};
    matches!(reason, Takeovered | Discarded | Kicked | NodeLost)
}
