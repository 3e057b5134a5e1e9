//! Reads inboxes from the local replica while it is in sync, and from the leader otherwise.

use crate::{
    config::READ_TRY,
    groups::{Groups, hosted::HostedInboxes},
    inboxes::{
        bounds::{ASKS_PER_READ_MAX, CHANGE_WAIT, LAG_ENTRIES_MAX, LAG_WAIT, READ_WITHIN},
        leader_search::ask_leader,
        pages,
        proposer::TurnedAway,
    },
    payload::{self, INBOX_FORMAT_VERSION},
    reads::read_point::{self, PointAnswer, ReadPoints},
};
use bytes::Bytes;
use rollcall_contracts::Fetched;
use rollcall_inbox::{Answer, Ask, Changed, Query};
use rollcall_proto::Kind;
use rollcall_types::{GroupId, InboxGroup, LogIndex, NodeId};
use serde::{Deserialize, Serialize};
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::time::{Instant, timeout, timeout_at};

/// A read request to an inbox group's leader.
#[derive(Serialize, Deserialize)]
enum Question {
    Read { at_least: LogIndex, asks: Vec<Ask> },
    Changed { after: LogIndex, waits: bool },
    Query(Query),
}

#[derive(Serialize, Deserialize)]
enum Reply {
    Read(Vec<Fetched>),
    Changed(Changed),
    Query(LogIndex, Answer),
}

/// Reads from one inbox group. The async methods return `None` if no replica responds in time.
pub(crate) struct InboxReads {
    groups: Arc<Groups>,
    points: Arc<ReadPoints>,
    group: InboxGroup,
    /// The last log index up to which the leader has reported changes. Later reads must include it, so that a reader
    /// woken by a change finds its messages.
    told: AtomicU64,
    /// True if the last read of the local log failed. Readers retry often, so only the first failure is logged.
    is_failing: AtomicBool,
}

impl InboxReads {
    pub(crate) fn new(groups: Arc<Groups>, points: Arc<ReadPoints>, group: InboxGroup) -> Self {
        InboxReads { groups, points, group, told: AtomicU64::new(0), is_failing: AtomicBool::new(false) }
    }

    pub(crate) async fn read(&self, at_least: LogIndex, mut asks: Vec<Ask>) -> Option<Vec<Fetched>> {
        let at_least = at_least.max(LogIndex(self.told.load(Ordering::SeqCst)));
        asks.truncate(ASKS_PER_READ_MAX);
        if let Some(hosted) = self.replica_at(at_least).await
            && let Ok(Some(pages)) = timeout(READ_TRY, self.pages(&hosted, &asks)).await
        {
            return Some(pages);
        }
        let Reply::Read(pages) = self.ask(&Question::Read { at_least, asks }).await? else { return None };
        Some(pages)
    }

    pub(crate) async fn changed(&self, after: LogIndex) -> Option<Changed> {
        let Some(hosted) = self.replica_at(after).await else { return self.changed_at_leader(after, true).await };
        let here = changed_here(&hosted, self.groups.me(), after, CHANGE_WAIT).await;
        if has_changes(&here) {
            return Some(here);
        }
        // A disconnected replica looks the same as an idle one, so the leader is queried as well.
        tokio::select! {
            biased;
            changed = changed_here(&hosted, self.groups.me(), here.through, READ_WITHIN) => Some(changed),
            Some(changed) = self.changed_at_leader(here.through, false) => Some(changed),
        }
    }

    async fn changed_at_leader(&self, after: LogIndex, waits: bool) -> Option<Changed> {
        let Reply::Changed(changed) = self.ask(&Question::Changed { after, waits }).await? else { return None };
        self.told.fetch_max(changed.through.0, Ordering::SeqCst);
        Some(changed)
    }

    pub(crate) async fn query(&self, query: Query) -> Option<(LogIndex, Answer)> {
        let Reply::Query(index, answer) = self.ask(&Question::Query(query)).await? else { return None };
        Some((index, answer))
    }

    pub(crate) fn peek(&self, query: &Query) -> Option<Answer> {
        let hosted = self.groups.answering_inbox_replica(self.group)?;
        let keeps_up = hosted.handle().behind().is_some_and(|behind| behind <= LAG_ENTRIES_MAX);
        let now = hosted.replica().now();
        (keeps_up || hosted.handle().is_leader()).then(|| hosted.replica().read().state.state.answer(query, now))
    }

    /// Returns the local replica if it is in sync and has applied `index`, or applies it after a short wait.
    async fn replica_at(&self, index: LogIndex) -> Option<Arc<HostedInboxes>> {
        let hosted = self.groups.answering_inbox_replica(self.group)?;
        let lacks = index.0.saturating_sub(hosted.replica().position().index);
        let keeps_up = lacks.max(hosted.handle().behind().unwrap_or(0)) <= LAG_ENTRIES_MAX;
        (keeps_up && (lacks == 0 || applied(&hosted, index, LAG_WAIT).await.is_ok())).then_some(hosted)
    }

    async fn pages(&self, hosted: &HostedInboxes, asks: &[Ask]) -> Option<Vec<Fetched>> {
        let pages = pages::read(hosted, asks).await;
        if !self.is_failing.swap(pages.is_err(), Ordering::Relaxed)
            && let Err(error) = &pages
        {
            tracing::warn!(group = %hosted.handle().id(), %error, "cannot read an inbox from the local replica");
        }
        pages.ok()
    }

    async fn ask(&self, question: &Question) -> Option<Reply> {
        let within = question.wait() + READ_WITHIN;
        let try_at = |to| async move {
            if to == self.groups.me() {
                return self.answer(to, question).await;
            }
            let request = payload::encode_as(INBOX_FORMAT_VERSION, question).map_err(|_| TurnedAway::Unavailable)?;
            let id = GroupId::inboxes(self.group).0;
            let reply = self.groups.mesh().call(to, Kind::InboxRead as u32, id, 0, request.into(), within).await;
            let reply = reply.ok().and_then(|reply| payload::decode_up_to(INBOX_FORMAT_VERSION, &reply).ok());
            reply.unwrap_or(Err(TurnedAway::Unavailable))
        };
        // The future is boxed so that it does not enlarge the futures of local reads.
        timeout(within, Box::pin(ask_leader(&self.groups, self.group, question.wait(), try_at))).await.ok()
    }

    /// Handles a peer's read request locally. The request is never forwarded, so it cannot loop between nodes.
    pub(crate) async fn answer_peer(&self, from: NodeId, request: &[u8]) -> Result<Bytes, String> {
        let question = payload::decode_up_to(INBOX_FORMAT_VERSION, request).map_err(|e| e.to_string())?;
        let reply = self.answer(from, &question).await;
        payload::encode_as(INBOX_FORMAT_VERSION, &reply).map(Bytes::from).map_err(|e| e.to_string())
    }

    async fn answer(&self, asker: NodeId, question: &Question) -> Result<Reply, TurnedAway> {
        let hosted = self.groups.inbox_replica(self.group).ok_or(TurnedAway::Unavailable)?;
        TurnedAway::unless_leader(hosted.handle())?;
        match question {
            Question::Read { at_least, asks } => {
                applied(&hosted, *at_least, READ_TRY).await?;
                let asks = asks.get(..ASKS_PER_READ_MAX).unwrap_or(asks);
                self.pages(&hosted, asks).await.map(Reply::Read).ok_or(TurnedAway::Unavailable)
            }
            Question::Changed { after, .. } => {
                applied(&hosted, *after, READ_TRY).await?;
                Ok(Reply::Changed(changed_here(&hosted, asker, *after, question.wait()).await))
            }
            Question::Query(query) => {
                let asks = [read_point::Ask { group: hosted.handle().id(), saved_term: None }];
                let [PointAnswer::Point { index, .. }] = self.points.answer(asker, &asks, READ_TRY).await[..] else {
                    return Err(TurnedAway::Unavailable);
                };
                applied(&hosted, LogIndex(index), READ_TRY).await?;
                let now = hosted.replica().now();
                let applied = hosted.replica().read();
                Ok(Reply::Query(applied.index(), applied.state.state.answer(query, now)))
            }
        }
    }
}

impl Question {
    /// Returns how long the leader may hold back its response while it waits for a change.
    fn wait(&self) -> Duration {
        if matches!(self, Question::Changed { waits: true, .. }) { CHANGE_WAIT } else { Duration::ZERO }
    }
}

async fn applied(hosted: &HostedInboxes, index: LogIndex, within: Duration) -> Result<(), TurnedAway> {
    match timeout(within, hosted.replica().watch().wait_for(|position| position.index >= index.0)).await {
        Ok(Ok(_)) => Ok(()),
        _ => Err(TurnedAway::Unavailable),
    }
}

/// Waits for the first changes after index `after` that affect the connections of `node`. Returns no changes on
/// timeout.
async fn changed_here(hosted: &HostedInboxes, node: NodeId, mut after: LogIndex, wait: Duration) -> Changed {
    let until = Instant::now() + wait;
    let mut positions = hosted.replica().watch();
    loop {
        let mut changed = hosted.replica().read().state.state.changed(node, after);
        // The state machine does not see Raft's internal entries, so its index can be lower than `after`.
        after = after.max(changed.through);
        changed.through = after;
        if has_changes(&changed) || Instant::now() >= until || timeout_at(until, positions.changed()).await.is_err() {
            return changed;
        }
    }
}

fn has_changes(changed: &Changed) -> bool {
    changed.attachments.as_ref().is_none_or(|attachments| !attachments.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;
    use rollcall_types::PartitionId;

    #[test]
    fn the_bytes_of_questions_and_replies_are_part_of_the_protocol() {
        let questions = (
            Question::Read { at_least: LogIndex(7), asks: Vec::new() },
            Question::Changed { after: LogIndex(8), waits: true },
            Question::Query(Query::Bookmark(PartitionId(9))),
        );
        assert_eq!(postcard::to_stdvec(&questions).unwrap(), [0, 7, 0, 1, 8, 1, 2, 3, 9]);
        let replies = (
            Reply::Read(vec![None]),
            Reply::Changed(Changed { through: LogIndex(8), attachments: None }),
            Reply::Query(LogIndex(9), Answer::Bookmark(None)),
        );
        assert_eq!(postcard::to_stdvec(&replies).unwrap(), [0, 1, 0, 1, 8, 0, 2, 9, 2, 0]);
    }
}
