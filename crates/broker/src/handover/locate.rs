//! Finds the node that has the in-memory session of a connecting client. `fetch.rs` then moves the session.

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

/// Timeout for locating a session. Unresponsive nodes are retried until it passes.
const FOUND_WITHIN: Duration = Duration::from_millis(2500);
const PAUSE: Duration = Duration::from_millis(50);

/// Identifies a session that may be on another node.
pub(crate) struct Sought {
    pub(crate) client_id: ClientId,
    pub(crate) username: Arc<str>,
    /// True if the client requests a persistent session. Only such a client is refused because an unresponsive node may
    /// have its session.
    pub(crate) is_kept: bool,
    /// The epoch of the last recorded claim before the new one.
    pub(crate) last: Epoch,
    /// The partition whose feed contains both claims.
    pub(crate) partition: PartitionId,
    /// The epoch of the claim that will resume the session.
    pub(crate) to: Epoch,
}

pub(crate) struct Found {
    pub(crate) node: NodeId,
    /// The epoch of the session's last connection.
    pub(crate) epoch: Epoch,
    pub(crate) subscriptions: Vec<MovedSubscription>,
}

/// One node's response to a session lookup.
enum Has {
    Session(Found),
    Nothing,
    Unavailable,
    Silence,
}

/// Returns the node that has the session of the previous claim or, failing that, the newest session from an earlier
/// claim. Fails if a node cannot read its sessions now, or if a live node does not respond and the client requests a
/// persistent session.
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
