//! Issues read points on the leader. A read point is the log index that a linearizable read must reach, and it is valid
//! only if a quorum still recognizes the leader.
//!
//! The leader proves that by checking the voters' Raft terms. Each voter records its term
//! (`rollcall_storage::LogStore::saved_term`), and raises that record before it grants or casts a vote in a later term.
//! Suppose that, at some moment after a query arrived, every voter of a quorum still had a recorded term no higher than
//! the leader's. Then no later leader had been elected at that moment, and this leader's commit index covers every
//! write acknowledged by then.
//!
//! If the requesting node is a voter, it reads its recorded term after its queries arrive and includes the term in the
//! request. With three replicas, one round trip is then enough. Otherwise the leader contacts the other voters
//! (`term_check`).
//!
//! The read point is the maximum of the leader's applied index and the highest commit index that it has sent to
//! followers, so it is never behind a state that another replica has already served.
//! `docs/decisions/0004-read-points-by-term-check.md` has the full argument.

use crate::{
    groups::{Groups, term_check::TermCheck},
    replica::AppliedPosition,
};
use futures_util::{FutureExt as _, future::join_all};
use rollcall_contracts::mutants::Mutant;
use rollcall_types::{GroupId, NodeId};
use std::{sync::Arc, time::Duration};
use tokio::time::Instant;

/// A request for the read point of one group.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ReadPointQuery {
    pub group: GroupId,
    /// The Raft term in the requesting node's log store for this group, read after the queries that need the read point
    /// arrived. `None` if that node has no replica of the group.
    pub saved_term: Option<u64>,
}

/// The response to [`ReadPointQuery`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ReadPointResult {
    /// A read at this index or a later one is linearizable.
    Point {
        /// The leader's term.
        term: u64,
        index: u64,
    },
    /// The given node is the leader.
    Redirect(NodeId),
    /// No leader is known, or no quorum confirmed this node's leadership.
    Unavailable,
}

/// Issues read points for the groups that this node leads.
pub struct ReadPoints {
    groups: Arc<Groups>,
    check: TermCheck,
    /// Confirms leadership for inbox groups. It is separate from the check for other groups, so that presence queries
    /// never wait for the voters of an inbox group.
    inbox_check: TermCheck,
}

impl ReadPoints {
    pub(crate) fn new(groups: Arc<Groups>, check: TermCheck, inbox_check: TermCheck) -> Self {
        ReadPoints { groups, check, inbox_check }
    }

    /// Returns one result per query, in order. Only quorum checks that start after this call are used.
    pub async fn resolve(&self, caller: NodeId, queries: &[ReadPointQuery], timeout: Duration) -> Vec<ReadPointResult> {
        let deadline = Instant::now() + timeout;
        join_all(queries.iter().map(|query| self.resolve_one(caller, *query, deadline))).await
    }

    /// Returns the group's read point if that needs no wait, because this node is its only voter.
    pub(crate) fn resolve_now(&self, group: GroupId) -> Option<u64> {
        self.groups.handle(group).filter(|handle| handle.forms_quorum_with(None))?;

        let query = ReadPointQuery { group, saved_term: None };
        match self.resolve_one(self.groups.me(), query, Instant::now()).now_or_never()? {
            ReadPointResult::Point { index, .. } => Some(index),
            ReadPointResult::Redirect(_) | ReadPointResult::Unavailable => None,
        }
    }

    /// Returns the group's read point if this node can prove before `deadline` that it still leads the group.
    async fn resolve_one(&self, caller: NodeId, query: ReadPointQuery, deadline: Instant) -> ReadPointResult {
        let group = query.group;
        let me = self.groups.me();
        let Some(handle) = self.groups.handle(group) else { return ReadPointResult::Unavailable };

        // Only the leader issues read points, and only while it is active, which means that it can write to its disk.
        let term = match handle.leading_term() {
            Some(term) if handle.is_active() => term,
            _ => {
                return match handle.leader() {
                    Some(leader) if leader != me => ReadPointResult::Redirect(leader),
                    _ => ReadPointResult::Unavailable,
                };
            }
        };

        // A group whose commits have stalled issues no read points. The cluster group is exempt, because nodes need it
        // to renew their leases (their time-limited permission to serve clients). Otherwise a slow or hung disk could
        // make healthy nodes disconnect their clients.
        if group != GroupId::CLUSTER && !handle.check_commit_progress() {
            return ReadPointResult::Unavailable;
        }

        // If this node or the caller has moved on to a later term, another leader may have been elected.
        if handle.log.saved_term() != term || query.saved_term.is_some_and(|caller_term| caller_term > term) {
            return ReadPointResult::Unavailable;
        }

        // A caller that sent a term, which is no higher than this leader's, counts as a voter that confirms the leader.
        // If this node and the caller are not a quorum, the terms of the other voters are checked.
        let confirmed_caller = if query.saved_term.is_some() { Some(caller) } else { None };
        // A mutant is a bug that only tests turn on.
        let skip_quorum_mutant =
            if group == GroupId::CLUSTER { Mutant::HeartbeatsWithoutQuorum } else { Mutant::ReadPointsWithoutQuorum };
        if !handle.forms_quorum_with(confirmed_caller) && !skip_quorum_mutant.is_on() {
            let check = if group.as_inbox_group().is_some() { &self.inbox_check } else { &self.check };
            // This is a set, so it holds only this node if the caller sent no term.
            let confirmed_voters = [me, confirmed_caller.unwrap_or(me)].into();
            if !check.confirm(group, term, handle.voter_sets(), confirmed_voters, deadline).await {
                return ReadPointResult::Unavailable;
            }
        }

        // A leader does not know the commit index of earlier terms until it has applied an entry of its own term.
        let Some(applied) = self.until_applied_in_term(group, term, deadline).await else {
            return ReadPointResult::Unavailable;
        };

        // A follower may already have applied and served entries that this leader has committed but not yet applied.
        ReadPointResult::Point { term, index: applied.index.max(handle.outbound.highest_commit_sent()) }
    }

    /// Waits until the local replica has applied an entry of `term`, and returns its position. Returns `None` at the
    /// deadline, or if the replica has reached a later term.
    async fn until_applied_in_term(&self, group: GroupId, term: u64, deadline: Instant) -> Option<AppliedPosition> {
        let mut positions = self.groups.watch(group)?;
        let current = *positions.borrow_and_update();
        if current.term == term {
            return Some(current);
        }

        let term_reached = positions.wait_for(|applied| applied.term >= term);
        match tokio::time::timeout_at(deadline, term_reached).await {
            Ok(Ok(applied)) if applied.term == term => Some(*applied),
            _ => None,
        }
    }
}
