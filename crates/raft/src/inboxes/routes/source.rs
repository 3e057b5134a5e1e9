//! Fetches route updates and read points. Routes come from the local replica while it is in sync, and from the group's
//! leader otherwise. Both kinds of request are retried indefinitely; callers apply their own timeouts.

use super::update::{Cursor, Update};
use crate::{
    config::{READ_TRY, RETRY_PAUSE, UNANSWERED_PAUSE},
    groups::Groups,
    inboxes::{leader_search::ask_leader, proposer::TurnedAway},
    payload::{self, INBOX_FORMAT_VERSION},
    reads::read_point::{Ask, PointAnswer, ReadPoints},
    wire,
};
use bytes::Bytes;
use prost::Message as _;
use rollcall_proto::{Kind, ReadPointReply};
use rollcall_types::{GroupId, InboxGroup, LogIndex, NodeId};
use serde::{Deserialize, Serialize};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout_at};

/// The maximum time that one request waits for a route change.
const CHANGE_WAIT: Duration = Duration::from_secs(2);
/// The time allowed for a response, in addition to the request's own wait.
const REPLY_WITHIN: Duration = Duration::from_secs(1);

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Request {
    pub(super) cursor: Cursor,
    /// If set, the replica responds as soon as it has applied this index, even if the update is empty.
    pub(super) until: Option<LogIndex>,
}

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Reply {
    Update(Update),
    /// This node cannot serve the request. Contains the leader, if it is known.
    Elsewhere(Option<NodeId>),
}

impl Request {
    fn wait(&self) -> Duration {
        if self.until.is_some() { READ_TRY } else { CHANGE_WAIT }
    }

    /// Returns true if the update should be returned without further waiting.
    fn is_due(&self, update: &Update) -> bool {
        !update.is_empty() || self.until.is_some_and(|until| update.changes.through >= until)
    }
}

/// Returns the next route update after the request's cursor. Retries until a replica responds.
pub(super) async fn read(groups: &Groups, group: InboxGroup, request: Request) -> Update {
    let (id, mut pause) = (GroupId::inboxes(group), RETRY_PAUSE);
    loop {
        let reply = if groups.answering_inbox_replica(group).is_some() {
            read_here_unless_stalled(groups, group, &request).await.map(Reply::Update)
        } else {
            read_at_leader(groups, id, &request).await
        };
        match reply {
            Some(Reply::Update(update)) => return update,
            Some(Reply::Elsewhere(leader)) => groups.note_leader(id, leader),
            None => groups.note_leader(id, None),
        }
        back_off(&mut pause).await;
    }
}

/// Reads from the local replica, and also from the leader if the replica has not reached an index that is known to
/// exist. Without such an index, a stalled replica looks the same as an idle one.
async fn read_here_unless_stalled(groups: &Groups, group: InboxGroup, request: &Request) -> Option<Update> {
    let here = read_here(groups, group, request, request.wait()).await;
    if here.as_ref().is_some_and(|update| request.until.is_none() || request.is_due(update)) {
        return here;
    }
    let try_at = |to| async move {
        match read_at(groups, to, GroupId::inboxes(group), request).await {
            Some(Reply::Update(update)) => Ok(update),
            Some(Reply::Elsewhere(Some(leader))) => Err(TurnedAway::Elsewhere(leader)),
            Some(Reply::Elsewhere(None)) | None => Err(TurnedAway::Unavailable),
        }
    };
    tokio::select! {
        biased;
        here = read_here(groups, group, request, request.wait() + REPLY_WITHIN) => here,
        update = Box::pin(ask_leader(groups, group, request.wait(), try_at)) => Some(update),
    }
}

async fn read_at_leader(groups: &Groups, group: GroupId, request: &Request) -> Option<Reply> {
    read_at(groups, groups.whom_to_ask(group)?, group, request).await
}

async fn read_at(groups: &Groups, to: NodeId, group: GroupId, request: &Request) -> Option<Reply> {
    if to == groups.me() {
        return None;
    }
    let within = request.wait() + REPLY_WITHIN;
    let request = payload::encode_as(INBOX_FORMAT_VERSION, request).ok()?;
    let reply = groups.mesh().call(to, Kind::InboxRoutes as u32, group.0, 0, request.into(), within).await.ok()?;
    let reply = payload::decode_up_to(INBOX_FORMAT_VERSION, &reply).ok()?;
    if matches!(reply, Reply::Update(_)) {
        groups.note_leader(group, Some(to));
    }
    Some(reply)
}

/// Reads from the local replica. Returns `None` if there is none, or if it does not reach the cursor in time.
async fn read_here(groups: &Groups, group: InboxGroup, request: &Request, wait: Duration) -> Option<Update> {
    let replica = groups.inbox_replica(group)?.replica().clone();
    let look = || {
        let applied = replica.read();
        let index = applied.index();
        (index >= request.cursor.index).then(|| Update::read(&applied.state.state, index, &request.cursor))
    };
    let (mut position, deadline) = (replica.watch(), Instant::now() + wait);
    loop {
        let update = look();
        if update.as_ref().is_some_and(|update| request.is_due(update))
            || timeout_at(deadline, position.changed()).await.is_err()
        {
            return update;
        }
    }
}

pub(super) async fn answer_peer(groups: &Groups, group: InboxGroup, request: &[u8]) -> Result<Bytes, String> {
    let request = payload::decode_up_to(INBOX_FORMAT_VERSION, request).map_err(|e| e.to_string())?;
    let leader = groups.handle(GroupId::inboxes(group)).and_then(|handle| handle.leader());
    let reply = if leader == Some(groups.me()) {
        read_here(groups, group, &request, request.wait()).await.map_or(Reply::Elsewhere(None), Reply::Update)
    } else {
        Reply::Elsewhere(leader)
    };
    payload::encode_as(INBOX_FORMAT_VERSION, &reply).map(Bytes::from).map_err(|e| e.to_string())
}

/// Returns a read point that was obtained after this call started. Retries until the leader provides one.
pub(super) async fn read_point(groups: &Groups, points: &ReadPoints, group: GroupId) -> LogIndex {
    let mut pause = RETRY_PAUSE;
    loop {
        match ask_for_point(groups, points, group).await {
            Some(PointAnswer::Point { index, .. }) => return LogIndex(index),
            Some(PointAnswer::Elsewhere(leader)) => groups.note_leader(group, Some(leader)),
            Some(PointAnswer::Unavailable) | None => groups.note_leader(group, None),
        }
        back_off(&mut pause).await;
    }
}

async fn ask_for_point(groups: &Groups, points: &ReadPoints, group: GroupId) -> Option<PointAnswer> {
    let to = groups.whom_to_ask(group)?;
    let saved_term = groups.handle(group).filter(|handle| handle.votes()).map(|handle| handle.saved_term());
    let asks = [Ask { group, saved_term }];
    if to == groups.me() {
        return points.answer(to, &asks, READ_TRY).await.pop();
    }
    let request = Bytes::from(wire::read_point_request(&asks).encode_to_vec());
    let reply = groups.mesh().call(to, Kind::ReadPoint as u32, 0, 0, request, READ_TRY).await.ok()?;
    wire::point_answers(&asks, &ReadPointReply::decode(reply).ok()?).pop()
}

async fn back_off(pause: &mut Duration) {
    sleep(*pause).await;
    *pause = UNANSWERED_PAUSE.min(*pause * 2);
}
