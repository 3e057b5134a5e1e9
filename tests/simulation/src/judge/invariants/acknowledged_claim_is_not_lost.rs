//! A claim whose CONNACK was sent is in the log, and every replica that has come so far knows of it, whatever died since.

use super::{Verdict, Violation};
use crate::judge::facts::{ClaimKey, Facts};
use rollcall_presence::PartitionState;
use rollcall_types::{ClientId, LogIndex, NodeId, Owner};

const NAME: &str = "acknowledged_claim_is_not_lost";

/// CONNACK is sent for a claim that a quorum has.
pub(crate) fn of_connack(facts: &Facts, id: &ClientId, key: ClaimKey) -> Result<Owner, Violation> {
    match facts.claims.get(&key) {
        Some(claim) if claim.client_id == *id => Ok(claim.owner),
        claim => Err((NAME, format!("{id} gets CONNACK for epoch {}; the log has {claim:?}", key.1))),
    }
}

/// A replica has every acknowledged claim up to where it stands, or a later one of the same client.
pub(crate) fn of_replica(facts: &Facts, node: NodeId, index: u64, state: &PartitionState) -> Verdict {
    for (_, connection) in facts.open().filter(|(_, connection)| connection.key.0 == state.partition()) {
        let key = &connection.key;
        let Some(claim) = facts.claims.get(key).filter(|claim| claim.index <= index) else { continue };

        let status = state.status(claim.client_id.as_str());
        let lost = status.epoch < Some(key.1) && facts.status_at(&claim.client_id, LogIndex(index)).epoch.is_some();
        if lost {
            let id = &claim.client_id;
            return Err((
                NAME,
                format!("node {node} at {index} knows {status:?} of {id}, which claimed epoch {}", key.1),
            ));
        }
    }

    Ok(())
}

/// The log still has every claim, or the client a later one, or its record was forgotten in time.
pub(crate) fn at_the_end(facts: &Facts) -> Verdict {
    for key in facts.acknowledged.keys() {
        let Some(claim) = facts.claims.get(key) else { continue };
        let status = facts.status(&claim.client_id);
        let forgotten = status.epoch.is_none() && claim.ended.is_some();
        if status.epoch < Some(key.1) && !forgotten {
            return Err((NAME, format!("epoch {} of {} is lost; on record {status:?}", key.1, claim.client_id)));
        }
    }

    Ok(())
}
