//! Reads the full state of a Raft group at a read point, from the local replica or from a peer that has one. A state
//! can be large, so a peer sends it like a snapshot, on a separate connection.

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

/// The first header byte of a state transfer. A Raft snapshot header starts with its format version, which is always
/// greater.
const STATE_HEAD: u8 = 0;

/// The applied log index of a group, and its state in snapshot encoding.
type State = (LogIndex, Bytes);

/// The header of a state transfer.
#[derive(Serialize, Deserialize)]
struct StateHead {
    /// The id that the requesting node gave to its request.
    ticket: u64,
    index: LogIndex,
}

/// Reads the full states of Raft groups.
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

    /// Returns a group's state at a position that includes every write acknowledged before this call. Fails if no
    /// quorum confirms that position in time, or if no replica sends the state.
    pub async fn state_of(&self, group: GroupId) -> Result<State, StatusError> {
        let Some(partition) = group.as_partition() else { return self.cluster_state().await };
        if self.groups.answering_replica_of(partition).is_some() {
            return self.state_here(group).await;
        }
        self.state_there(group).await
    }

    /// Returns an inbox group's state at or after the given read point.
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
        // The peer responds only after the transfer, so the state has either arrived by now or will never arrive.
        answer.ok()?;
        state.await.ok()
    }

    /// Sends the local replica's state to the requesting peer, and responds once the peer has received it.
    pub(crate) async fn answer_peer(&self, from: NodeId, group: u32, request: &[u8]) -> Result<Bytes, String> {
        let ticket =
            u64::from_le_bytes(request.try_into().map_err(|_| "invalid state request: expected an 8-byte request id")?);
        let group = GroupId(group);
        let (index, state) = self.state_here(group).await.map_err(|e| e.to_string())?;
        let head = payload::encode_as(STATE_HEAD, &StateHead { ticket, index }).map_err(|e| e.to_string())?;
        let sent = self.groups.mesh().send_snapshot(from, group.0, Bytes::from(head), state, STATE_WITHIN).await;
        sent.map(|_| Bytes::new()).map_err(|e| e.to_string())
    }

    /// Delivers an incoming snapshot transfer to the pending state request. Returns `None` if the transfer is a Raft
    /// snapshot.
    pub(crate) fn take(&self, head: &[u8], data: Bytes) -> Option<Result<Bytes, String>> {
        let (&STATE_HEAD, body) = head.split_first()? else { return None };
        let taken = || {
            let StateHead { ticket, index } = payload::decode_body(body).map_err(|e| e.to_string())?;
            let awaited =
                self.awaited.lock().remove(&ticket).ok_or("the request for this state is no longer pending")?;
            awaited.send((index, data)).map_err(|_| "the request for this state is no longer pending")?;
            Ok(Bytes::new())
        };
        Some(taken())
    }

    async fn state_here(&self, group: GroupId) -> Result<State, StatusError> {
        if let Some(hosted) = group.as_inboxes().and_then(|group| self.groups.answering_inbox_replica(group)) {
            // The requesting node checks the returned index against its own read point.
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

    /// Waits until the local replica of the cluster group has applied every write acknowledged before this call. Fails
    /// if no quorum confirms the read point in time.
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

    /// Requests a read point from the cluster group's leader.
    async fn cluster_point(&self) -> Option<LogIndex> {
        let to = self.groups.whom_to_ask(GroupId::CLUSTER)?;
        let handle = &self.groups.cluster().handle;
        // The saved term must be read after the request arrived. Only a voter's term counts towards the quorum
        // confirmation.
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

    /// Encodes the replica's current state. Fails if the replica has not applied the log up to `point`.
    async fn encoded<S: Replicated>(&self, replica: Arc<Replica<S>>, point: LogIndex) -> Result<State, StatusError> {
        let _room = self.room.acquire().await.map_err(|_| StatusError::NotReady)?;
        let encoded = beside(move || {
            let applied = replica.read();
            Some((applied.index(), Bytes::from(applied.state.encode().ok()?)))
        });
        let (index, state) = encoded.await.ok().flatten().ok_or(StatusError::NotReady)?;
        // If the replica was closed and reopened in the meantime, it is back at the index of its snapshot.
        if index < point { Err(StatusError::NoQuorum) } else { Ok((index, state)) }
    }
}

async fn reaches<S: Replicated>(replica: &Replica<S>, point: LogIndex, until: Instant) -> bool {
    let mut watch = replica.watch();
    let reached = tokio::time::timeout_at(until, watch.wait_for(|position| position.index >= point.0));
    matches!(reached.await, Ok(Ok(_)))
}
