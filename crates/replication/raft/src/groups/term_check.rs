//! Confirms that this node is still the leader by querying the Raft terms of the other voters. One task processes these
//! leadership checks in batches, and sends a peer a single request for all groups in a batch. A check that arrives
//! while a batch is in flight joins the next batch.

use crate::{
    config::READ_ATTEMPT_TIMEOUT,
    groups::{Groups, quorum::is_quorum},
};
use bytes::Bytes;
use futures_util::{StreamExt as _, stream::FuturesUnordered};
use prost::Message as _;
use rollcall_proto::{ConfirmTermReply, ConfirmTermRequest, Kind, TermOf};
use rollcall_types::{GroupId, NodeId};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use tokio::{
    sync::{mpsc, oneshot},
    time::Instant,
};

/// The maximum number of leadership checks that can wait for the next batch.
const WAITING_MAX: usize = 16_384;

/// If a voter has not responded within this time, the next voter is queried as well.
const HEDGE_DELAY: Duration = Duration::from_millis(5);

/// A handle to the task that confirms this node's leadership by querying the Raft terms of the other voters.
#[derive(Clone)]
pub(crate) struct TermCheck {
    waiting: mpsc::Sender<PendingConfirmation>,
}

struct PendingConfirmation {
    group: GroupId,
    term: u64,
    voters: Vec<BTreeSet<NodeId>>,
    confirmed: BTreeSet<NodeId>,
    deadline: Instant,
    reply: oneshot::Sender<bool>,
}

impl TermCheck {
    /// Returns the handle, and the task that the caller must spawn.
    pub(crate) fn new(groups: Arc<Groups>) -> (Self, impl Future<Output = ()> + Send + 'static) {
        let (waiting, queue) = mpsc::channel(WAITING_MAX);
        (TermCheck { waiting }, run(groups, queue))
    }

    /// Returns true if, at some moment after this call began, a quorum of voters still had a Raft term of at most
    /// `term`. The voters in `confirmed` count toward the quorum without being queried.
    pub(crate) async fn confirm(
        &self,
        group: GroupId,
        term: u64,
        voters: Vec<BTreeSet<NodeId>>,
        confirmed: BTreeSet<NodeId>,
        deadline: Instant,
    ) -> bool {
        let (reply, outcome) = oneshot::channel();
        let waiting = PendingConfirmation { group, term, voters, confirmed, deadline, reply };
        if self.waiting.try_send(waiting).is_err() {
            return false;
        }
        matches!(tokio::time::timeout_at(deadline, outcome).await, Ok(Ok(true)))
    }
}

async fn run(groups: Arc<Groups>, mut queue: mpsc::Receiver<PendingConfirmation>) {
    let mut waiting = Vec::new();
    while queue.recv_many(&mut waiting, WAITING_MAX).await > 0 {
        run_round(&groups, std::mem::take(&mut waiting)).await;
    }
}

/// Queries the voters for one batch of leadership checks. Returns when every check is decided, or every voter has
/// responded or failed.
async fn run_round(groups: &Groups, mut checks: Vec<PendingConfirmation>) {
    let now = Instant::now();
    checks.retain(|check| check.deadline > now && !check.reply.is_closed());

    // One voter is usually enough, so the reachable voters come first, and only the first is queried at once.
    let terms_by_voter = terms_to_confirm(&checks);
    let mut voters: Vec<_> = terms_by_voter.iter().collect();
    voters.sort_by_key(|(voter, _)| !groups.mesh().is_reachable(**voter));
    let mut voters = voters.into_iter();
    let mut calls = FuturesUnordered::new();
    if let Some((voter, terms)) = voters.next() {
        calls.push(request_saved_terms(groups, *voter, terms));
    }

    while !checks.is_empty() {
        if let Ok(Some((voter, Some(reply)))) = tokio::time::timeout(HEDGE_DELAY, calls.next()).await {
            checks = apply_reply(checks, voter, &reply);
        }

        // If checks remain, a voter failed, is slow or did not complete the quorum. Query the next one as well.
        match voters.next() {
            Some((voter, terms)) if !checks.is_empty() => calls.push(request_saved_terms(groups, *voter, terms)),
            None if calls.is_empty() => break,
            _ => {}
        }
    }

    // No quorum has confirmed the remaining checks.
    for check in checks {
        let _ = check.reply.send(false);
    }
}

/// Returns, for each voter, the groups and terms that it has not confirmed yet.
fn terms_to_confirm(checks: &[PendingConfirmation]) -> BTreeMap<NodeId, BTreeMap<GroupId, u64>> {
    let mut terms_by_voter: BTreeMap<NodeId, BTreeMap<GroupId, u64>> = BTreeMap::new();
    for check in checks {
        for voter in check.voters.iter().flatten() {
            if !check.confirmed.contains(voter) {
                terms_by_voter.entry(*voter).or_default().insert(check.group, check.term);
            }
        }
    }

    terms_by_voter
}

pub(crate) async fn request_saved_terms(
    groups: &Groups,
    peer: NodeId,
    terms: &BTreeMap<GroupId, u64>,
) -> (NodeId, Option<ConfirmTermReply>) {
    let asks = terms.iter().map(|(group, term)| TermOf { group: group.0, term: *term }).collect();
    let request = Bytes::from(ConfirmTermRequest { asks }.encode_to_vec());
    let reply = groups.mesh().call(peer, Kind::ConfirmTerm as u32, 0, 0, request, READ_ATTEMPT_TIMEOUT).await;
    (peer, reply.ok().and_then(|bytes| ConfirmTermReply::decode(bytes).ok()))
}

/// Applies a voter's reply to the pending leadership checks, and returns those that are still undecided.
fn apply_reply(checks: Vec<PendingConfirmation>, peer: NodeId, reply: &ConfirmTermReply) -> Vec<PendingConfirmation> {
    let saved: BTreeMap<u32, u64> = reply.saved.iter().map(|saved| (saved.group, saved.term)).collect();
    let mut undecided = Vec::with_capacity(checks.len());
    for mut check in checks {
        match saved.get(&check.group.0) {
            Some(&term) if term <= check.term => {
                check.confirmed.insert(peer);
                if is_quorum(&check.voters, &check.confirmed) {
                    let _ = check.reply.send(true);
                    continue;
                }
            }
            // The voter has a higher term, so this leader may be deposed and must not issue a read point.
            Some(_) => {
                let _ = check.reply.send(false);
                continue;
            }
            None => {}
        }

        undecided.push(check);
    }

    undecided
}

/// Returns this node's Raft term for each requested group that has a local replica. The requesting peer uses the terms
/// to confirm that it is still the leader.
pub(crate) fn saved_terms(groups: &Groups, request: &ConfirmTermRequest) -> ConfirmTermReply {
    let saved = request
        .asks
        .iter()
        .filter_map(|requested| {
            let handle = groups.handle(GroupId(requested.group))?;
            let term = handle.log.saved_term();
            // A node that cannot write to disk may be stuck in an election that no other node knows about. Omit its
            // higher term, which would keep the leader from serving reads.
            if !handle.is_active() && term > requested.term {
                return None;
            }
            Some(TermOf { group: requested.group, term })
        })
        .collect();

    ConfirmTermReply { saved, writes: groups.format_version_max().into() }
}

/// Returns the newest format that the sender of an encoded [`ConfirmTermReply`] agrees to write.
#[must_use]
pub fn writable_format_in_reply(reply: Bytes) -> Option<u32> {
    ConfirmTermReply::decode(reply).ok().map(|reply| reply.writes)
}
