//! Decodes a request from another node's broker and passes it to the responsible component.

use crate::{
    calls::Calls,
    connect::takeover::TakeoverCoordinator,
    export_flush::ExportFlush,
    inboxes::Inboxes,
    local_admin::LocalAdmin,
    member_loads::MemberLoads,
    peers::{
        PeerClient,
        wire::{PeerReply, PeerRequest, decode, encode},
    },
    publish::slow_subscribers::SlowSubscribers,
    resources::Resources,
    wills::Wills,
};
use bytes::Bytes;
use std::sync::Arc;

/// Dispatches the requests of other nodes' brokers.
pub struct PeerServer {
    peer_client: PeerClient,
    inboxes: Arc<Inboxes>,
    wills: Arc<Wills>,
    takeovers: Arc<TakeoverCoordinator>,
    slow_subscribers: SlowSubscribers,
    member_loads: MemberLoads,
    export_flush: ExportFlush,
    admin: Arc<LocalAdmin>,
    calls: Arc<Calls>,
}

impl PeerServer {
    pub(crate) fn new(
        resources: &Resources,
        inboxes: &Arc<Inboxes>,
        wills: &Arc<Wills>,
        takeovers: &Arc<TakeoverCoordinator>,
        admin: &Arc<LocalAdmin>,
        calls: &Arc<Calls>,
    ) -> Arc<Self> {
        Arc::new(PeerServer {
            peer_client: resources.peer_client.clone(),
            inboxes: inboxes.clone(),
            wills: wills.clone(),
            takeovers: takeovers.clone(),
            slow_subscribers: SlowSubscribers::new(resources, inboxes),
            member_loads: MemberLoads::new(resources, inboxes),
            export_flush: ExportFlush::new(resources),
            admin: admin.clone(),
            calls: calls.clone(),
        })
    }

    /// Handles a request from another node's broker and returns the encoded reply. Returns an error message if the
    /// request is invalid or unsupported.
    pub async fn handle_request(self: &Arc<Self>, request: &[u8]) -> Result<Bytes, String> {
        match decode(request)? {
            PeerRequest::Calls(batch) => self.calls.handle_batch(batch),
            PeerRequest::Flush { to } => {
                self.inboxes.routing.wait().await;
                if let Some(links) = self.peer_client.links.as_ref() {
                    links.flush(to).await;
                }
                encode(&PeerReply::Flushed)
            }
            PeerRequest::TagMessages { filters, to } => {
                self.inboxes.tagger.start(&filters, self.inboxes.tagging_period());
                self.inboxes.routing.wait().await;
                if let Some(links) = self.peer_client.links.as_ref() {
                    links.flush(to).await;
                }
                encode(&PeerReply::Flushed)
            }
            PeerRequest::ListBacklogs(audience) => {
                encode(&PeerReply::Backlogs(self.slow_subscribers.local_backlogs(&audience)))
            }
            PeerRequest::ListCongestedTopics(query) => {
                encode(&PeerReply::CongestedTopics(self.slow_subscribers.local_congested_topics(&query)))
            }
            PeerRequest::FindFullSubscriber(clients) => {
                encode(&PeerReply::SlowSubscriber(self.slow_subscribers.find_local_full(&clients)))
            }
            PeerRequest::FindIdleSubscriber { filters, except } => {
                encode(&PeerReply::IdleSubscribers(self.slow_subscribers.local_idle(&filters, &except)))
            }
            PeerRequest::ListMemberWaits(keys) => {
                encode(&PeerReply::MemberWaits(self.member_loads.local_waits(&keys).await))
            }
            PeerRequest::FlushInboxWrites => {
                let flushed = tokio::time::timeout(self.inboxes.change_timeout(), self.inboxes.flush_writes());
                encode_flushed(flushed.await.is_ok())
            }
            PeerRequest::FlushExports { sink, pinned, group } => {
                encode_flushed(self.export_flush.flush_local(sink, pinned, group).await)
            }
            PeerRequest::FlushWills { partition, through } => {
                encode_flushed(self.wills.flush(partition, through).await)
            }
            PeerRequest::FlushWill { partition, through, client_id, topic } => {
                encode_flushed(self.wills.flush_one(partition, through, &client_id, &topic).await)
            }
            PeerRequest::FlushRetained(wills) => encode(
                &self.wills.flush_retained(wills).await.map_or(PeerReply::Unavailable, PeerReply::RetainedFlushed),
            ),
            PeerRequest::FlushReplaced { to, waits } => {
                encode(&self.wills.retained.in_flight.handle_flush(to, waits).await)
            }
            PeerRequest::RetainedStalled(node) => {
                self.wills.retained.peer_flush.record_stall(node);
                encode(&PeerReply::None)
            }
            PeerRequest::StandbyWills(partition, request) => {
                encode(&PeerReply::StandbyWills(self.wills.unowed.reply(partition, &request)))
            }
            PeerRequest::PrepareTakeover { client_id, claim, discard_backlog } => {
                encode(&self.takeovers.prepare(&client_id, claim, discard_backlog).await)
            }
            request => encode(&self.admin.handle(request).await?),
        }
    }
}

fn encode_flushed(is_flushed: bool) -> Result<Bytes, String> {
    encode(&if is_flushed { PeerReply::Flushed } else { PeerReply::Unavailable })
}
