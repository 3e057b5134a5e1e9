//! An answer is the status at one log position that lies between question and answer: not before anything that anybody had
//! been shown, and what the log says there.
//!
//! Judged twice: by positions, and by answers alone, so that a wrong position hides nothing.

use super::Verdict;
use crate::{
    judge::facts::{Facts, Least, Query},
    world::World,
};
use rollcall_contracts::OnlineStatus;
use rollcall_types::{ClientId, Epoch, GroupId, PartitionId};
use std::collections::BTreeMap;

const NAME: &str = "reads_are_linearizable";

/// What anybody has been shown so far.
#[derive(Default)]
pub(crate) struct Reads {
    /// The highest position that was answered from.
    shown: BTreeMap<PartitionId, u64>,
    /// The highest epoch that was answered, and whether it was answered as ended.
    told: BTreeMap<ClientId, (Epoch, bool)>,
}

impl Reads {
    pub(crate) fn answered(&mut self, query: &Query, answer: &OnlineStatus) {
        let shown = self.shown.entry(query.partition).or_default();
        *shown = answer.index.0.max(*shown);
        if let Some(epoch) = answer.epoch {
            let told = self.told.entry(query.client_id.clone()).or_default();
            *told = (*told).max((epoch, !answer.online));
        }
    }

    /// What an answer to a question that begins now may not lie before.
    pub(crate) fn least(&self, world: &World, partition: PartitionId, client_id: &ClientId) -> Least {
        let applied = world.replicas(partition).map(|(_, hosted)| hosted.replica().position().index);
        let index = applied.chain(self.shown.get(&partition).copied()).max().unwrap_or(0);
        Least { index, told: self.told.get(client_id).copied() }
    }
}

/// Judges an answer.
pub(crate) fn of_answer(facts: &Facts, query: &Query, answer: &OnlineStatus) -> Verdict {
    let at = answer.index;
    let node = query.node;
    let id = &query.client_id;
    let told = |detail: String| Err((NAME, format!("node {node} answers {answer:?} about {id}: {detail}")));

    let committed = facts.committed.get(&GroupId::partition(query.partition)).copied().unwrap_or(0);
    if at.0 >= committed {
        return told(format!("only {committed} entries are committed"));
    }

    if at.0 < query.least.index {
        return told(format!("position {} had been applied somewhere when the question came", query.least.index));
    }

    let status = facts.status_at(id, at);
    let name = status.node.and_then(|node| facts.cluster.member(node)).map(|member| &member.name);
    if (status.online, status.epoch, name) != (answer.online, answer.epoch, answer.node.as_ref()) {
        return told(format!("the log says {status:?} there"));
    }

    if let (Some(epoch), Some(least)) = (answer.epoch, query.least.told)
        && (epoch, !answer.online) < least
    {
        return told(format!("epoch {}, ended: {}, had been answered when the question came", least.0, least.1));
    }

    Ok(())
}
