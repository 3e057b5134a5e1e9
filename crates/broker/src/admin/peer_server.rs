//! Decodes a request from another node's broker and passes it to the responsible component.

use crate::{
    admin::{clients::ClientAdmin, interests::InterestQueries, refusals::RefusalLog},
    handover::Handover,
    inboxes::Inboxes,
    peers::{
        PeerClient,
        wire::{Reply, Request, decode, encode, named},
    },
    resources::Resources,
};
use bytes::Bytes;
use rollcall_contracts::ControlError;
use std::sync::Arc;

/// Dispatches the requests of other nodes' brokers.
pub struct PeerServer {
    peer_client: PeerClient,
    inboxes: Arc<Inboxes>,
    handover: Arc<Handover>,
    clients: Arc<ClientAdmin>,
    interests: Arc<InterestQueries>,
    refusals: Arc<RefusalLog>,
}

impl PeerServer {
    pub(crate) fn new(
        resources: &Resources,
        inboxes: &Arc<Inboxes>,
        handover: &Arc<Handover>,
        clients: &Arc<ClientAdmin>,
        interests: &Arc<InterestQueries>,
        refusals: &Arc<RefusalLog>,
    ) -> Arc<Self> {
        Arc::new(PeerServer {
            peer_client: resources.peer_client.clone(),
            inboxes: inboxes.clone(),
            handover: handover.clone(),
            clients: clients.clone(),
            interests: interests.clone(),
            refusals: refusals.clone(),
        })
    }

    /// Handles a request from another node's broker and returns the encoded reply. Returns an error message if the
    /// request is invalid or unsupported.
    pub async fn answer_handover(self: &Arc<Self>, request: &[u8]) -> Result<Bytes, String> {
        match decode(request)? {
            Request::Reserved0 | Request::Reserved2 => Err("unsupported session request".to_owned()),
            Request::Flush { to } => {
                if let Some(links) = self.peer_client.links.as_ref() {
                    links.flush(to).await;
                }
                encode(&Reply::Flushed)
            }
            Request::FlushInboxWrites => {
                self.inboxes.flush_inbox_writes().await;
                encode(&Reply::Flushed)
            }
            Request::Discard { client_id, epoch } => self.handover.discard_session(&client_id, epoch).await,
            Request::Held { client_id } => encode(&self.clients.held_for_peer(&named(&client_id)?).await),
            Request::Subscribe { client_id, epoch, wanted } => {
                done(self.clients.subscribe_here(&named(&client_id)?, epoch, wanted).await)
            }
            Request::Unsubscribe { client_id, epoch, filter } => {
                done(self.clients.unsubscribe_here(&named(&client_id)?, epoch, &filter).await)
            }
            Request::Interests { prefix, after, most, with_members } => {
                let (interests, more) = self.interests.interests_here(&prefix, &after, most, with_members);
                encode(&Reply::Interests { interests, more })
            }
            Request::Refusals { text, most } => encode(&Reply::Refusals(self.refusals.refusals_here(&text, most))),
            Request::Seek(seek) => encode(&self.handover.seek(seek).await?),
            Request::Copy { client_id, epoch, to, events } => {
                self.handover.copy_session(&client_id, (epoch, to), &events).await
            }
            Request::Confirm { client_id, to } => self.handover.confirm_moved(&client_id, to).await,
            Request::End { client_id, up_to } => done(self.clients.end_session_here(&named(&client_id)?, up_to).await),
        }
    }
}

fn done(result: Result<bool, ControlError>) -> Result<Bytes, String> {
    encode(&Reply::Done(result.into()))
}
