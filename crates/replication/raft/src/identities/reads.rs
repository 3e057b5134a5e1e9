//! Reads identities at a read point, from the local replica or from a node that has one.

use crate::{config::RETRY_DELAY, groups::Groups, payload, reads::reader::Reader};
use bytes::Bytes;
use rollcall_identities::{Identity, IdentityChange, IdentityOutcome, IdentityPage, IdentityPageQuery, SearchText};
use rollcall_proto::Kind;
use rollcall_types::{ClientId, Epoch, GroupId, PartitionId};
use serde::{Deserialize, Serialize};
use std::{sync::Arc, time::Duration};
use tokio::time::{Instant, sleep, timeout_at};

/// How long a read waits for the local replica to apply a committed claim.
const CLAIM_APPLY_TIMEOUT: Duration = Duration::from_millis(100);

/// This type is sent between nodes: add variants only at the end.
#[derive(Serialize, Deserialize)]
pub(super) enum IdentityQuery {
    One(ClientId),
    Page(IdentityPageQuery),
    Usage(ClientId),
    Preview(Vec<(ClientId, IdentityChange)>),
    Search(IdentityPageQuery, SearchText),
}

#[derive(Serialize, Deserialize)]
pub(super) enum IdentityReply {
    One(Option<Identity>),
    Page(IdentityPage),
    /// The identity, and the user that holds the client id.
    Usage(Option<Identity>, Option<String>),
    Preview(Vec<IdentityOutcome>),
    /// The matches of one step, and the client id after which the next one begins.
    Search(IdentityPage, Option<ClientId>),
}

pub(super) struct IdentityReader {
    pub(super) groups: Arc<Groups>,
    pub(super) reader: Arc<Reader>,
}

impl IdentityReader {
    /// Retries for as long as a claim would, so that a login outlasts an election.
    pub(super) async fn read(&self, partition: PartitionId, query: &IdentityQuery) -> Option<IdentityReply> {
        let attempts = async {
            loop {
                let reply = match self.groups.readable_replica_of(partition) {
                    Some(_) => self.read_local(partition, query).await,
                    None => self.read_remote(GroupId::partition(partition), query).await,
                };

                match reply {
                    Some(reply) => return reply,
                    None => sleep(RETRY_DELAY).await,
                }
            }
        };

        timeout_at(Instant::now() + self.groups.config().claim_deadline, attempts).await.ok()
    }

    pub(super) async fn read_local(&self, partition: PartitionId, query: &IdentityQuery) -> Option<IdentityReply> {
        self.groups.readable_replica_of(partition)?;
        let point = self.reader.read_point(partition).await.ok()?;
        let hosted = self.groups.readable_replica_of(partition)?;
        let now = hosted.replica().now();
        let applied = hosted.replica().read();

        // A replica that was reopened in the meantime is back at its snapshot.
        (applied.index() >= point).then(|| match query {
            IdentityQuery::One(client_id) => IdentityReply::One(applied.state.identities.get(client_id).cloned()),
            IdentityQuery::Page(query) => IdentityReply::Page(applied.state.identities.page(query)),
            IdentityQuery::Search(query, text) => {
                let (page, last) = applied.state.identities.search(query, text);
                IdentityReply::Search(page, last)
            }
            IdentityQuery::Preview(changes) => {
                IdentityReply::Preview(applied.state.identities.preview(changes.clone()))
            }
            IdentityQuery::Usage(client_id) => {
                let holder = applied.state.presence.record(client_id.as_str()).and_then(|record| record.holder(now));
                IdentityReply::Usage(applied.state.identities.get(client_id).cloned(), holder.map(str::to_owned))
            }
        })
    }

    /// Reads the local replica once it has applied the claim, which needs no message to the leader. Returns `None` if
    /// this node has no replica, or if the replica lags.
    pub(super) async fn read_after_claim(&self, client_id: &ClientId, claim: Epoch) -> Option<IdentityReply> {
        let hosted = self.groups.readable_replica_of(self.groups.partition_of(client_id))?;
        let read = || {
            let applied = hosted.replica().read();
            applied.state.presence.record(client_id.as_str()).filter(|record| record.epoch() >= claim)?;
            Some(IdentityReply::One(applied.state.identities.get(client_id).cloned()))
        };

        let mut applied = hosted.replica().watch();
        let deadline = Instant::now() + CLAIM_APPLY_TIMEOUT;
        loop {
            applied.mark_unchanged();
            if let Some(reply) = read() {
                return Some(reply);
            }
            timeout_at(deadline, applied.changed()).await.ok()?.ok()?;
        }
    }

    async fn read_remote(&self, group: GroupId, query: &IdentityQuery) -> Option<IdentityReply> {
        let to = self.groups.request_target(group)?;
        let request = Bytes::from(payload::encode(query).ok()?);
        let timeout = self.groups.config().status_deadline;
        let reply = self.groups.mesh().call(to, Kind::IdentityRead as u32, group.0, 0, request, timeout).await;
        let reply = reply.ok().and_then(|bytes| payload::decode(&bytes).ok());
        self.groups.set_leader_hint(group, reply.as_ref().map(|_| to));
        reply
    }
}
