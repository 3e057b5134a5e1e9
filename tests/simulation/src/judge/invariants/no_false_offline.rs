//! While a client holds a connection whose CONNACK was sent and that the broker has not closed, no query answers `false`,
//! unless the owner's lease had run out; from the end of the incarnation on its node sends the client nothing.

use super::Verdict;
use crate::{
    judge::facts::{Change, Facts, Query},
    world::World,
};
use rollcall_cluster::ClusterState;
use rollcall_contracts::OnlineStatus;
use rollcall_presence::Transition;
use rollcall_types::{DisconnectReason, Owner};

const NAME: &str = "no_false_offline";

/// An entry that ends a claim finds its socket closed; or its node's lease over, where the node is what is lost.
pub(crate) fn of_change(world: &World, facts: &Facts, change: &Change<'_>) -> Verdict {
    for event in &change.events {
        let Transition::Disconnected(reason) = &event.transition else { continue };
        let Some(connection) = facts.open_of((change.partition, event.epoch)) else { continue };
        let wrong = match reason {
            DisconnectReason::Takeovered | DisconnectReason::Discarded | DisconnectReason::Kicked => false,
            DisconnectReason::NodeLost => world.has_lease(connection.owner),
            _ => true,
        };

        if wrong {
            let id = &event.client_id;
            let epoch = event.epoch;
            return Err((NAME, format!("{id} {epoch} is ended as {} while {} serves it", reason.name(), event.owner)));
        }
    }

    Ok(())
}

/// An incarnation is retired after its lease. A node that registers anew serves nobody.
pub(crate) fn of_retirement(world: &World, cluster: &ClusterState) -> Verdict {
    let mut retired = cluster.fences().map(|(node, incarnation)| Owner { node, incarnation });
    let Some(owner) = retired.find(|owner| world.has_lease(*owner)) else { return Ok(()) };
    Err((NAME, format!("{owner} is retired while its lease is valid")))
}

/// No packet of an incarnation that is over.
pub(crate) fn of_packet(facts: &Facts, owner: Owner) -> Verdict {
    if facts.cluster.is_alive(owner) {
        return Ok(());
    }
    Err((NAME, format!("{owner} is retired and sends a packet to a client")))
}

/// No `false` about a client that is connected during the whole question.
pub(crate) fn of_answer(world: &World, facts: &Facts, query: &Query, answer: &OnlineStatus) -> Verdict {
    if answer.online {
        return Ok(());
    }
    let held = query.held.iter().find(|socket| facts.connections.get(socket).is_some_and(|c| facts.is_held(world, c)));
    let Some(socket) = held else { return Ok(()) };
    Err((NAME, format!("{} answers that {} is offline, which holds socket {socket}", query.node, query.client_id)))
}
