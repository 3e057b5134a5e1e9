//! The whole state of a group, at a read point: from the replica here, or sent by a node that has one. It goes the way
//! of snapshots, on a connection of its own, since it may be large.
//!
//! What does not belong here: what becomes of the states.

use crate::{
    config::{READ_TRY, RETRY_PAUSE, STATE_WITHIN, STATES_AT_ONCE_MAX},
    groups::Groups,
    payload,
    reads::{
        read_point::{Ask, PointAnswer, ReadPoints},
        reader::Reader,
    },
    replica::{Replica, Replicated, machine::beside},
    wire,
};
use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message as _;
use rollcall_contracts::StatusError;
use rollcall_proto::{Kind, ReadPointReply};
use rollcall_types::{GroupId, InboxGroup, LogIndex, NodeId};
use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};
use tokio::{
    sync::{Semaphore, oneshot},
    time::Instant,
};

/// The first byte of the head of a state that is sent: that of a Raft snapshot begins with its version, which is above.
const STATE_HEAD: u8 = 0;

/// A state, encoded as in a snapshot, and where the log stood.
type State = (LogIndex, Bytes);

/// Says what is sent.
#[derive(Serialize, Deserialize)]
struct StateHead {
    /// The asker's number of the question.
    ticket: u64,
    index: LogIndex,
}

/// Reads whole states.
pub struct StateReads {
    groups: Arc<Groups>,
    points: Arc<ReadPoints>,
    reader: Arc<Reader>,
    tickets: AtomicU64,
    awaited: Mutex<BTreeMap<u64, oneshot::Sender<State>>>,
    room: Semaphore,
}

impl StateReads {
    pub(crate) fn new(groups: Arc<Groups>, points: Arc<ReadPoints>, reader: Arc<Reader>) -> Self {
        StateReads {
            groups,
            points,
            reader,
            tickets: AtomicU64::new(1),
            awaited: Mutex::default(),
            room: Semaphore::new(STATES_AT_ONCE_MAX),
        }
    }

    /// The state of a group at a position that covers everything acknowledged before this call.
    ///
    /// # Errors
    /// When no quorum confirms that in time, or no node with a replica sends it.
    pub async fn state_of(&self, group: GroupId) -> Result<State, StatusError> {
        let Some(partition) = group.as_partition() else { return self.cluster_state().await };
        if self.groups.answering_replica_of(partition).is_some() {
            return self.state_here(group).await;
        }
        self.state_there(group).await
    }

    /// The state of an inbox group at a read point that the caller has, or behind it.
    pub(crate) async fn inboxes_at(&self, group: InboxGroup, point: LogIndex) -> Result<State, StatusError> {
        let state = match self.groups.answering_inbox_replica(group) {
            Some(hosted) if reaches(hosted.replica(), point, Instant::now() + READ_TRY).await => {
                self.encoded(Arc::clone(hosted.replica()), point).await?
            }
            _ => self.state_there(GroupId::inboxes(group)).await?,
        };
        if state.0 < point { Err(StatusError::NoQuorum) } else { Ok(state) }
    }

    async fn state_there(&self, group: GroupId) -> Result<State, StatusError> {
        let until = Instant::now() + self.groups.config().status_deadline;
        loop {
            if let Some(to) = self.groups.whom_to_ask(group)
                && let Some(state) = self.sent_by(to, group).await
            {
                self.groups.note_leader(group, Some(to));
                return Ok(state);
            }
            self.groups.note_leader(group, None);
            if Instant::now() >= until {
                return Err(StatusError::NoQuorum);
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    async fn sent_by(&self, to: NodeId, group: GroupId) -> Option<State> {
        let ticket = self.tickets.fetch_add(1, Ordering::Relaxed);
        let (sender, state) = oneshot::channel();
        self.awaited.lock().insert(ticket, sender);
        let request = Bytes::copy_from_slice(&ticket.to_le_bytes());
        let answer = self.groups.mesh().call(to, Kind::State as u32, group.0, 0, request, STATE_WITHIN).await;
        self.awaited.lock().remove(&ticket);
        // It has come before the answer, or it does not come.
        answer.ok()?;
        state.await.ok()
    }

    /// Sends the state of the replica here to a peer that asks for it, and answers once it has it.
    pub(crate) async fn answer_peer(&self, from: NodeId, group: u32, request: &[u8]) -> Result<Bytes, String> {
        let ticket = u64::from_le_bytes(request.try_into().map_err(|_| "a question for a state is a number")?);
        let group = GroupId(group);
        let (index, state) = self.state_here(group).await.map_err(|e| e.to_string())?;
        let head = payload::encode_as(STATE_HEAD, &StateHead { ticket, index }).map_err(|e| e.to_string())?;
        let sent = self.groups.mesh().send_snapshot(from, group.0, Bytes::from(head), state, STATE_WITHIN).await;
        sent.map(|_| Bytes::new()).map_err(|e| e.to_string())
    }

    /// Takes what a peer sent as a snapshot, if it is a state that was asked for.
    pub(crate) fn take(&self, head: &[u8], data: Bytes) -> Option<Result<Bytes, String>> {
        let (&STATE_HEAD, body) = head.split_first()? else { return None };
        let taken = || {
            let StateHead { ticket, index } = payload::decode_body(body).map_err(|e| e.to_string())?;
            let awaited = self.awaited.lock().remove(&ticket).ok_or("nobody waits for this state any more")?;
            awaited.send((index, data)).map_err(|_| "nobody waits for this state any more")?;
            Ok(Bytes::new())
        };
        Some(taken())
    }

    async fn state_here(&self, group: GroupId) -> Result<State, StatusError> {
        if let Some(hosted) = group.as_inboxes().and_then(|group| self.groups.answering_inbox_replica(group)) {
            // The asker holds it against its own read point.
            return self.encoded(Arc::clone(hosted.replica()), LogIndex(0)).await;
        }
        let partition = group.as_partition().ok_or(StatusError::NoQuorum)?;
        self.groups.answering_replica_of(partition).ok_or(StatusError::NoQuorum)?;
        let point = self.reader.read_point(partition).await?;
        let hosted = self.groups.answering_replica_of(partition).ok_or(StatusError::NoQuorum)?;
        self.encoded(Arc::clone(&hosted.group.replica), point).await
    }

    async fn cluster_state(&self) -> Result<State, StatusError> {
        let point = self.catch_up_with_cluster().await?;
        self.encoded(Arc::clone(&self.groups.cluster().replica), point).await
    }

    /// Waits until the cluster group's replica here has everything that was acknowledged before this call.
    ///
    /// # Errors
    /// When no quorum confirms that in time.
    pub async fn catch_up_with_cluster(&self) -> Result<LogIndex, StatusError> {
        let until = Instant::now() + self.groups.config().status_deadline;
        let point = loop {
            if let Some(point) = self.cluster_point().await {
                break point;
            }
            if Instant::now() >= until {
                return Err(StatusError::NoQuorum);
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        };
        let reached = reaches(&self.groups.cluster().replica, point, until).await;
        if reached { Ok(point) } else { Err(StatusError::NoQuorum) }
    }

    /// A read point of the cluster group, from its leader.
    async fn cluster_point(&self) -> Option<LogIndex> {
        let to = self.groups.whom_to_ask(GroupId::CLUSTER)?;
        let handle = &self.groups.cluster().handle;
        // Read after the question came; only a voter's own vote is part of the proof.
        let asks = [Ask { group: GroupId::CLUSTER, saved_term: handle.votes().then(|| handle.saved_term()) }];
        let answers = if to == self.groups.me() {
            self.points.answer(to, &asks, READ_TRY).await
        } else {
            let request = Bytes::from(wire::read_point_request(&asks).encode_to_vec());
            let reply = self.groups.mesh().call(to, Kind::ReadPoint as u32, 0, 0, request, READ_TRY).await;
            wire::point_answers(&asks, &ReadPointReply::decode(reply.ok()?).ok()?)
        };
        match answers.first()? {
            PointAnswer::Point { index, .. } => Some(LogIndex(*index)),
            PointAnswer::Elsewhere(_) | PointAnswer::Unavailable => None,
        }
    }

    /// What the replica shows now, which is at the point or behind it.
    async fn encoded<S: Replicated>(&self, replica: Arc<Replica<S>>, point: LogIndex) -> Result<State, StatusError> {
        let _room = self.room.acquire().await.map_err(|_| StatusError::NotReady)?;
        let encoded = beside(move || {
            let applied = replica.read();
            Some((applied.index(), Bytes::from(applied.state.encode().ok()?)))
        });
        let (index, state) = encoded.await.ok().flatten().ok_or(StatusError::NotReady)?;
        // Closed and opened again in between: it stands where its snapshot does.
        if index < point { Err(StatusError::NoQuorum) } else { Ok((index, state)) }
    }
}

async fn reaches<S: Replicated>(replica: &Replica<S>, point: LogIndex, until: Instant) -> bool {
    let mut watch = replica.watch();
    let reached = tokio::time::timeout_at(until, watch.wait_for(|position| position.index >= point.0));
    matches!(reached.await, Ok(Ok(_)))
}
