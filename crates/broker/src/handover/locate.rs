//! Which node has the session of a client that connects here, and how such a question is put. What is done with the answer is
//! `fetch.rs`.

use crate::{
    peers::{
        ANSWER_WITHIN, Answer, ask,
        wire::{MovedSubscription, Reply, Request, Seek},
    },
    sessions::store::SessionsUnavailable,
};
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use rollcall_contracts::SessionLinks;
use rollcall_types::{ClientId, Epoch, NodeId, PartitionId};
use std::{collections::BTreeSet, sync::Arc, time::Duration};
use tokio::time::{Instant, sleep};

/// Longest time for finding out who has the session: a node that says nothing is asked again until then.
const FOUND_WITHIN: Duration = Duration::from_millis(2500);
/// Pause before the silent ones are asked again.
const PAUSE: Duration = Duration::from_millis(50);

/// A session that may be somewhere else.
pub(crate) struct Sought {
    pub(crate) client_id: ClientId,
    pub(crate) username: Arc<str>,
    /// The client wants a session that outlives its connection. One that does not is not kept out for what a silent node may
    /// have.
    pub(crate) is_kept: bool,
    /// The last claim on record before the one that it is for.
    pub(crate) last: Epoch,
    /// In whose feed they are.
    pub(crate) partition: PartitionId,
    /// The claim that it is for.
    pub(crate) to: Epoch,
}

/// Where it is.
pub(crate) struct Found {
    pub(crate) node: NodeId,
    /// Epoch it was last served under.
    pub(crate) epoch: Epoch,
    pub(crate) subscriptions: Vec<MovedSubscription>,
}

/// What one node has.
enum Has {
    Session(Found),
    Nothing,
    Unavailable,
    Silence,
}

/// The node that has the client's session. That of the last claim is the one; of those that were left behind by claims that
/// served nobody, the latest. A node that has it and cannot read it now, or that says nothing and is not counted out, is
/// worth a refusal.
pub(crate) async fn search(links: &dyn SessionLinks, sought: &Sought) -> Result<Option<Found>, SessionsUnavailable> {
    let until = Instant::now() + FOUND_WITHIN;
    let mut unheard: BTreeSet<NodeId> = links.others().into_iter().collect();
    let (mut best, mut unavailable) = (None::<Found>, false);
    while !unheard.is_empty() {
        let asked = unheard.iter().map(|node| async move { (*node, look(links, *node, sought).await) });
        let mut answers: FuturesUnordered<_> = asked.collect();
        let mut heard = Vec::new();
        while let Some((node, has)) = answers.next().await {
            match has {
                Has::Session(found) if found.epoch >= sought.last => return Ok(Some(found)),
                Has::Session(found) => {
                    if best.as_ref().is_none_or(|best| best.epoch < found.epoch) {
                        best = Some(found);
                    }
                }
                Has::Nothing => {}
                Has::Unavailable => unavailable = true,
                Has::Silence => continue,
            }
            heard.push(node);
        }
        drop(answers);
        let live = links.others();
        unheard.retain(|node| !heard.contains(node) && live.contains(node));
        if unavailable || !sought.is_kept || Instant::now() >= until {
            break;
        }
        if !unheard.is_empty() {
            sleep(PAUSE).await;
        }
    }
    let may_be_there = sought.is_kept && !unheard.is_empty();
    if unavailable || may_be_there { Err(SessionsUnavailable) } else { Ok(best) }
}

async fn look(links: &dyn SessionLinks, node: NodeId, sought: &Sought) -> Has {
    let (client_id, username) = (sought.client_id.as_str().to_owned(), sought.username.as_ref().to_owned());
    let (partition, last, to) = (sought.partition, sought.last, sought.to);
    match ask(links, node, &Request::Seek(Seek { client_id, username, partition, last, to }), ANSWER_WITHIN).await {
        Answer::Said(Reply::Held { epoch, subscriptions }) => Has::Session(Found { node, epoch, subscriptions }),
        Answer::Said(Reply::Unavailable) => Has::Unavailable,
        Answer::Said(_) | Answer::Refused => Has::Nothing,
        Answer::Silence => Has::Silence,
    }
}
