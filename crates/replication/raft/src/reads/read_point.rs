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
use futures_util::future::join_all;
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
    pub async fn resolve(&self, caller: NodeId, asks: &[ReadPointQuery], within: Duration) -> Vec<ReadPointResult> {
        let until = Instant::now() + within;
        join_all(asks.iter().map(|ask| self.resolve_one(caller, *ask, until))).await
    }

    async fn resolve_one(&self, caller: NodeId, ask: ReadPointQuery, until: Instant) -> ReadPointResult {
        let Some(handle) = self.groups.handle(ask.group) else { return ReadPointResult::Unavailable };
        let Some(term) = handle.leading_term().filter(|_| handle.is_active()) else {
            return match handle.leader() {
                Some(leader) if leader != self.groups.me() => ReadPointResult::Redirect(leader),
                _ => ReadPointResult::Unavailable,
            };
        };
        let me = self.groups.me();
        // A group whose commits have stalled issues no read points. The cluster group is exempt so that leases are
        // still renewed: a slow disk, or a hung disk on another node, must not disconnect this node's clients.
        let is_stuck = ask.group != GroupId::CLUSTER && !handle.check_commit_progress();
        if is_stuck || handle.log.saved_term() != term || ask.saved_term.is_some_and(|saved| saved > term) {
            return ReadPointResult::Unavailable;
        }
        let confirmed_caller = ask.saved_term.map(|_| caller);
        let mutant = if ask.group == GroupId::CLUSTER {
            Mutant::HeartbeatsWithoutQuorum
        } else {
            Mutant::ReadPointsWithoutQuorum
        };
        if !handle.forms_quorum_with(confirmed_caller) && !mutant.is_on() {
            let check = if ask.group.as_inbox_group().is_some() { &self.inbox_check } else { &self.check };
            let confirmed = [me, confirmed_caller.unwrap_or(me)].into();
            if !check.confirm(ask.group, term, handle.voter_sets(), confirmed, until).await {
                return ReadPointResult::Unavailable;
            }
        }
        // A leader does not know the commit index of earlier terms until it has applied an entry of its own term.
        let Some(applied) = self.until_applied_in_term(ask.group, term, until).await else {
            return ReadPointResult::Unavailable;
        };
        ReadPointResult::Point { term, index: applied.index.max(handle.outbound.highest_commit_sent()) }
    }

    async fn until_applied_in_term(&self, group: GroupId, term: u64, until: Instant) -> Option<AppliedPosition> {
        let mut watch = self.groups.watch(group)?;
        let now = *watch.borrow_and_update();
        if now.term == term {
            return Some(now);
        }
        let applied = tokio::time::timeout_at(until, watch.wait_for(|p| p.term >= term)).await.ok()?.ok()?;
        (applied.term == term).then_some(*applied)
    }
}
