//! After a connection's end `true` ends with its release, and after a node's death within the promised time.

use super::Verdict;
use crate::judge::facts::Facts;
use rollcall_types::{ClientId, Epoch, NodeId, Owner};
use std::ops::Bound;

const NAME: &str = "no_lasting_false_online";

/// The claims that are online on record.
fn online(facts: &Facts) -> Vec<(ClientId, Owner, Epoch)> {
    let records = facts.partitions.values().flat_map(|state| state.clients_from(Bound::Unbounded));
    let online = records.filter(|(_, record)| record.online());
    online.map(|(client_id, record)| (client_id.clone(), record.owner(), record.epoch())).collect()
}

/// Every claim that is online has its socket.
pub(crate) fn of_sockets(facts: &Facts) -> Verdict {
    for (client_id, owner, epoch) in online(facts) {
        if facts.open_of((facts.partition_of(&client_id), epoch)).is_none() {
            return Err((NAME, format!("{client_id} is online with {owner}, epoch {epoch}, and has no socket there")));
        }
    }
    Ok(())
}

/// No claim of a dead node is online.
pub(crate) fn of_dead_node(facts: &Facts, node: NodeId) -> Verdict {
    let lasting = online(facts).into_iter().find(|(_, owner, _)| owner.node == node);
    let Some((client_id, owner, epoch)) = lasting else { return Ok(()) };
    Err((NAME, format!("{client_id} is still online with {owner}, epoch {epoch}, which is dead for too long")))
}
