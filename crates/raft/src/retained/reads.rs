//! Reads the retained messages of one partition that match a filter, at a read point. It uses the local replica, or
//! makes a single call to a node that has one.

use crate::{
    config::{READ_ATTEMPT_TIMEOUT, RETAINED_PAGE_BYTES, RETAINED_PER_PAGE, RETAINED_SCAN_LIMIT, RETRY_DELAY},
    groups::Groups,
    payload,
    reads::reader::Reader,
};
use bytes::Bytes;
use rollcall_proto::Kind;
use rollcall_retained::{Page, PageLimits, RecentMessage, RetainedCursor};
use rollcall_types::{GroupId, PartitionId};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use tokio::time::Instant;

const PAGE_LIMITS: PageLimits =
    PageLimits { messages: RETAINED_PER_PAGE, bytes: RETAINED_PAGE_BYTES, keys_scanned: RETAINED_SCAN_LIMIT };

/// The page request that a node without a replica sends to a peer.
#[derive(Serialize, Deserialize)]
struct PageRequest {
    filter: String,
    from: Option<RetainedCursor>,
}

pub(crate) struct RetainedReader {
    pub(crate) groups: Arc<Groups>,
    pub(crate) reader: Arc<Reader>,
}

impl RetainedReader {
    /// Reads one page. Returns `None` if no replica can serve it within the status deadline.
    pub(crate) async fn read_page(
        &self,
        partition: PartitionId,
        filter: &str,
        from: Option<RetainedCursor>,
    ) -> Option<Page> {
        let until = Instant::now() + self.groups.config().status_deadline;
        if self.groups.readable_replica_of(partition).is_some() {
            return self.read_local_page(partition, filter, from.as_ref()).await;
        }
        let group = GroupId::partition(partition);
        let query = PageRequest { filter: filter.to_owned(), from };
        let request = Bytes::from(payload::encode(&query).ok()?);
        while Instant::now() < until {
            if let Some(to) = self.groups.request_target(group) {
                let within = READ_ATTEMPT_TIMEOUT.max(until.saturating_duration_since(Instant::now()));
                let call = self.groups.mesh().call(to, Kind::RetainedRead as u32, group.0, 0, request.clone(), within);
                if let Ok(reply) = call.await
                    && let Ok((page, recent)) = payload::decode_with_tail::<Page, Vec<RecentMessage>>(&reply)
                {
                    return Some(Page { recent: recent.unwrap_or_default(), ..page });
                }
                self.groups.set_leader_hint(group, None);
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
        None
    }

    /// Reads one page from the local replica, once that has reached a read point obtained after this call started.
    async fn read_local_page(
        &self,
        partition: PartitionId,
        filter: &str,
        from: Option<&RetainedCursor>,
    ) -> Option<Page> {
        if !self.reader.catch_up(partition).await {
            return None;
        }
        let hosted = self.groups.readable_replica_of(partition)?;
        let replica = hosted.replica();
        let now = replica.now();
        let page = replica.read().state.retained.matching(filter, from, now, PAGE_LIMITS);
        Some(page)
    }

    /// Handles a peer's page request locally. The request is never forwarded, so it cannot loop between nodes.
    pub(crate) async fn handle_peer_request(&self, partition: PartitionId, request: &[u8]) -> Result<Bytes, String> {
        let query: PageRequest = payload::decode(request).map_err(|e| e.to_string())?;
        rollcall_types::check_topic_filter(&query.filter).map_err(|e| e.to_string())?;
        let page = self.read_local_page(partition, &query.filter, query.from.as_ref()).await;
        let page = page.ok_or("this node has no replica of the partition, or did not get a read point in time")?;
        let recent = (!page.recent.is_empty()).then_some(&page.recent);
        payload::encode_with_tail(&page, recent).map(Bytes::from).map_err(|e| e.to_string())
    }
}
