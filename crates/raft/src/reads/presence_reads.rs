//! Runs batch, detail and list queries on one partition, each at one read point. A query is served by the local
//! replica, or forwarded once to a node that has a replica.
//!
//! `queries` merges the results of several partitions.

use crate::{
    config::{BATCH_IDS_MAX, CLIENT_LOOKS_PER_PAGE, CLIENTS_PAGE_BYTES, CLIENTS_PER_PAGE_MAX, READ_TRY, RETRY_PAUSE},
    groups::Groups,
    payload,
    reads::{
        displaced::{self, Displaced},
        reader::Reader,
    },
    replica::{Applied, partition::Partition},
};
use bytes::Bytes;
use rollcall_contracts::StatusError;
use rollcall_presence::{
    ClientFacts, ClientFilter, ClientPage, ClientPageLimits, Offline, OwedWill, PagePlace, PartitionState, Status,
};
use rollcall_proto::Kind;
use rollcall_types::{ClientId, Epoch, GroupId, LogIndex, NodeId, PartitionId};
use serde::{Deserialize, Serialize};
use std::{pin::pin, sync::Arc};
use tokio::time::Instant;

/// A query for one partition. It is sent to peers, so variants and fields may only be appended.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Look {
    /// The online status of each of these clients.
    Statuses(Vec<ClientId>),
    /// The record of one client.
    Facts(ClientId),
    /// The next `limit` or fewer clients that match the filter.
    Page { filter: ClientFilter, from: Option<PagePlace>, limit: u32 },
    /// The pending will of one client.
    Will(ClientId),
    /// The record of one client, and how its most recently closed connection ended.
    Client(ClientId),
}

/// A partition's response to a query.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Seen {
    /// The replica's applied index at the time of the read.
    pub(crate) index: LogIndex,
    pub(crate) what: SeenWhat,
}

/// The result of each kind of [`Look`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum SeenWhat {
    Statuses(Vec<SeenStatus>),
    Facts(Option<ClientFacts>),
    Page(ClientPage),
    Will(Option<OwedWill>),
    Client(Option<(ClientFacts, Option<Offline>)>),
}

impl SeenWhat {
    /// Returns the nodes of all clients that the result reports as online.
    fn nodes(&self) -> impl Iterator<Item = NodeId> + '_ {
        let (statuses, one, page) = match self {
            SeenWhat::Statuses(statuses) => (&statuses[..], None, &[][..]),
            SeenWhat::Facts(facts) => (&[][..], facts.as_ref(), &[][..]),
            SeenWhat::Client(client) => (&[][..], client.as_ref().map(|(facts, _)| facts), &[][..]),
            SeenWhat::Page(page) => (&[][..], None, &page.clients[..]),
            SeenWhat::Will(_) => (&[][..], None, &[][..]),
        };
        let of_statuses = statuses.iter().filter_map(|status| status.node);
        of_statuses.chain(one.into_iter().chain(page).filter_map(|facts| facts.node))
    }
}

/// The status of one client in a batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct SeenStatus {
    pub(crate) online: bool,
    pub(crate) epoch: Option<Epoch>,
    pub(crate) node: Option<NodeId>,
}

/// Delay before retrying a local read that failed because a claim's owner is suspected or no quorum responded.
const DOUBT_PAUSE: std::time::Duration = std::time::Duration::from_millis(100);

/// Runs queries on single partitions.
#[derive(Clone)]
pub(crate) struct PresenceReads {
    pub(crate) groups: Arc<Groups>,
    pub(crate) reader: Arc<Reader>,
}

impl PresenceReads {
    /// Runs a query, and retries it until the status deadline.
    pub(crate) async fn ask(&self, partition: PartitionId, look: Look) -> Result<Seen, StatusError> {
        let until = Instant::now() + self.groups.config().status_deadline;
        while self.groups.answering_replica_of(partition).is_some() {
            match tokio::time::timeout_at(until, self.look_here(partition, &look)).await {
                // The owner may be confirmed as alive shortly.
                Ok(Err(StatusError::NoQuorum)) if Instant::now() + DOUBT_PAUSE < until => {
                    tokio::time::sleep(DOUBT_PAUSE).await
                }
                seen => return seen.unwrap_or(Err(StatusError::NoQuorum)),
            }
        }
        let group = GroupId::partition(partition);
        let request = Bytes::from(payload::encode(&look).map_err(|_| StatusError::NotReady)?);
        loop {
            let left = until.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return Err(StatusError::NoQuorum);
            }
            if let Some(to) = self.groups.whom_to_ask(group) {
                // Limit the attempt, so that a dead node leaves time to try another one.
                let within = READ_TRY.max(left / 2).min(left);
                let call = self.groups.mesh().call(to, Kind::PresenceRead as u32, group.0, 0, request.clone(), within);
                if let Ok(reply) = call.await
                    && let Ok(seen) = payload::decode(&reply)
                {
                    self.groups.note_leader(group, Some(to));
                    return Ok(seen);
                }
                self.groups.note_leader(group, None);
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    /// Runs a query on the local replica, after the replica has applied a read point taken after this call.
    async fn look_here(&self, partition: PartitionId, look: &Look) -> Result<Seen, StatusError> {
        let mut reading = pin!(self.reader.read_point(partition));
        let mut early = None;
        let point = tokio::select! {
            biased;
            point = &mut reading => point?,
            // The read point requests for this and the other partitions are now in flight. A thousand lookups take
            // about as long as that round trip, so they run in the meantime.
            () = tokio::task::yield_now(), if matches!(look, Look::Statuses(_)) => {
                let hosted = self.groups.answering_replica_of(partition);
                early = hosted.map(|hosted| seen_in(&hosted.replica().read(), look));
                reading.await?
            }
        };
        let hosted = self.groups.answering_replica_of(partition).ok_or(StatusError::NoQuorum)?;
        let (seen, displaced) = {
            let applied = hosted.replica().read();
            if applied.index() < point {
                // The replica was closed and reopened in the meantime, and is back at the index of its snapshot.
                return Err(StatusError::NoQuorum);
            }
            let seen = early.filter(|seen| seen.index == applied.index()).unwrap_or_else(|| seen_in(&applied, look));
            if seen.what.nodes().any(|node| self.groups.living().doubts_in(node, &applied.state.presence)) {
                return Err(StatusError::NoQuorum);
            }
            let displaced = self.displaced(partition, &applied.state.presence, look, &seen.what);
            (seen, displaced)
        };
        if !displaced.is_empty() && !displaced::have_ended(&self.groups, partition, &displaced).await {
            return Err(StatusError::NoQuorum);
        }

        Ok(seen)
    }

    /// Returns the taken-over or kicked claims of the offline clients in the result, if their owners have not confirmed
    /// the end.
    fn displaced(
        &self,
        partition: PartitionId,
        state: &PartitionState,
        look: &Look,
        seen: &SeenWhat,
    ) -> Vec<Displaced> {
        let offline: Vec<&ClientId> = match (look, seen) {
            (Look::Statuses(ids), SeenWhat::Statuses(seen)) => {
                ids.iter().zip(seen).filter(|(_, status)| !status.online).map(|(id, _)| id).collect()
            }
            (_, SeenWhat::Facts(Some(facts)) | SeenWhat::Client(Some((facts, _)))) if !facts.online() => {
                vec![&facts.client_id]
            }
            (_, SeenWhat::Page(page)) => {
                page.clients.iter().filter(|facts| !facts.online()).map(|facts| &facts.client_id).collect()
            }
            _ => Vec::new(),
        };
        let claims =
            offline.into_iter().flat_map(|id| state.ended_by_others(id.as_str()).map(move |claim| (id.clone(), claim)));
        claims.filter(|(_, claim)| !self.groups.endings().is_heard(partition, claim.epoch)).collect()
    }

    /// Serves a peer's query from the local replica. The query is never forwarded, which prevents loops.
    pub(crate) async fn answer_peer(&self, partition: PartitionId, request: &[u8]) -> Result<Bytes, String> {
        let look: Look = payload::decode(request).map_err(|e| e.to_string())?;
        if matches!(&look, Look::Statuses(ids) if ids.len() > BATCH_IDS_MAX) {
            return Err(format!("more than {BATCH_IDS_MAX} client ids in one query"));
        }
        self.groups
            .answering_replica_of(partition)
            .ok_or_else(|| format!("partition {partition} has no readable replica on this node"))?;
        let seen = self.look_here(partition, &look).await.map_err(|e| e.to_string())?;
        payload::encode(&seen).map(Bytes::from).map_err(|e| e.to_string())
    }
}

/// Runs a query on the replica's current state, without a read point.
fn seen_in(applied: &Applied<Partition>, look: &Look) -> Seen {
    Seen { index: applied.index(), what: look_at(&applied.state.presence, look) }
}

pub(crate) fn look_at(state: &PartitionState, look: &Look) -> SeenWhat {
    match look {
        Look::Statuses(ids) => {
            let seen = |Status { online, epoch, node }| SeenStatus { online, epoch, node };
            SeenWhat::Statuses(state.statuses(ids).into_iter().map(seen).collect())
        }
        Look::Facts(id) => SeenWhat::Facts(state.facts(id)),
        Look::Client(id) => SeenWhat::Client(state.facts(id).map(|facts| (facts, state.last_end(id)))),
        Look::Will(id) => SeenWhat::Will(state.will_of(id.as_str())),
        Look::Page { filter, from, limit } => {
            let clients = usize::try_from(*limit).unwrap_or(usize::MAX).clamp(1, CLIENTS_PER_PAGE_MAX);
            let limits = ClientPageLimits { clients, bytes: CLIENTS_PAGE_BYTES, looks: CLIENT_LOOKS_PER_PAGE };
            SeenWhat::Page(state.clients_page(filter, from.as_ref(), limits))
        }
    }
}
