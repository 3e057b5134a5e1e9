//! Reads the retained messages of one partition that match a filter, at a read point. It uses the local replica, or
//! makes a single call to a node that has one.

use crate::{
    config::{READ_ATTEMPT_TIMEOUT, RETAINED_PAGE_BYTES, RETAINED_PER_PAGE, RETAINED_SCAN_LIMIT, RETRY_DELAY},
    groups::Groups,
    payload::{self, FORMAT_VERSION},
    reads::reader::Reader,
};
use bytes::Bytes;
use rollcall_proto::Kind;
use rollcall_retained::{
    Page, PageLimits, RecentMessage, RetainedCursor, RetainedListing, RetainedState, TopicSelection,
};
use rollcall_types::{ClusterTime, GroupId, PartitionId};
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

/// Follows a [`PageRequest`] to request a listing.
#[derive(Serialize, Deserialize)]
struct ListRequest {
    prefix: String,
    limit: usize,
}

/// A page, followed by its recent messages, or an empty page followed by a listing.
type Reply = (Page, Option<Vec<RecentMessage>>, Option<RetainedListing>);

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
        if self.groups.readable_replica_of(partition).is_some() {
            return self
                .read_local(partition, |state, now| state.matching(filter, from.as_ref(), now, PAGE_LIMITS))
                .await;
        }

        let (page, recent, _) =
            self.read_remote(partition, PageRequest { filter: filter.to_owned(), from }, None).await?;
        Some(Page { recent: recent.unwrap_or_default(), ..page })
    }

    /// Like [`Self::read_page`], for [`RetainedState::list`].
    pub(crate) async fn read_listing(
        &self,
        partition: PartitionId,
        selection: TopicSelection<'_>,
        from: Option<RetainedCursor>,
        limit: usize,
    ) -> Option<RetainedListing> {
        if self.groups.readable_replica_of(partition).is_some() {
            return self
                .read_local(partition, |state, now| state.list(selection, from.as_ref(), now, list_limits(limit)))
                .await;
        }

        let query = PageRequest { filter: selection.filter.to_owned(), from };
        let list = ListRequest { prefix: selection.prefix.to_owned(), limit };
        let (_, _, listing) = self.read_remote(partition, query, Some(list)).await?;
        listing
    }

    async fn read_remote(
        &self,
        partition: PartitionId,
        query: PageRequest,
        list: Option<ListRequest>,
    ) -> Option<Reply> {
        let deadline = Instant::now() + self.groups.config().status_deadline;
        let group = GroupId::partition(partition);
        let request = Bytes::from(payload::encode_with_tail(&query, list.as_ref()).ok()?);
        while Instant::now() < deadline {
            if let Some(target) = self.groups.request_target(group) {
                let call_timeout = READ_ATTEMPT_TIMEOUT.max(deadline.saturating_duration_since(Instant::now()));
                let call = self.groups.mesh().call(
                    target,
                    Kind::RetainedRead as u32,
                    group.0,
                    0,
                    request.clone(),
                    call_timeout,
                );
                if let Ok(bytes) = call.await
                    && let Ok((_, body)) = payload::split_version(&bytes, FORMAT_VERSION)
                    && let Ok(reply) = payload::decode_body_with_tails(body)
                {
                    return Some(reply);
                }

                self.groups.set_leader_hint(group, None);
            }

            tokio::time::sleep(RETRY_DELAY).await;
        }

        None
    }

    /// Reads from the local replica, once that has reached a read point obtained after this call started.
    async fn read_local<T>(
        &self,
        partition: PartitionId,
        read: impl FnOnce(&RetainedState, ClusterTime) -> T,
    ) -> Option<T> {
        if !self.reader.catch_up(partition).await {
            return None;
        }

        let hosted = self.groups.readable_replica_of(partition)?;
        let replica = hosted.replica();
        let now = replica.now();
        let result = read(&replica.read().state.retained, now);
        Some(result)
    }

    /// Handles a peer's page request locally. The request is never forwarded, so it cannot loop between nodes.
    pub(crate) async fn handle_peer_request(&self, partition: PartitionId, request: &[u8]) -> Result<Bytes, String> {
        let (PageRequest { filter, from }, list) =
            payload::decode_with_tail::<PageRequest, ListRequest>(request).map_err(|e| e.to_string())?;
        rollcall_types::check_topic_filter(&filter).map_err(|e| e.to_string())?;

        let read = self.read_local(partition, |state, now| match &list {
            None => (state.matching(&filter, from.as_ref(), now, PAGE_LIMITS), None),
            Some(list) => {
                let selection = TopicSelection { filter: &filter, prefix: &list.prefix };
                (Page::default(), Some(state.list(selection, from.as_ref(), now, list_limits(list.limit))))
            }
        });

        let (page, listing) =
            read.await.ok_or("this node has no replica of the partition, or did not get a read point in time")?;
        let recent = (!page.recent.is_empty(), &page.recent);
        payload::encode_with_tails(FORMAT_VERSION, &page, recent, listing.as_ref())
            .map(Bytes::from)
            .map_err(|e| e.to_string())
    }
}

fn list_limits(messages: usize) -> PageLimits {
    PageLimits { messages: messages.min(RETAINED_PER_PAGE), ..PAGE_LIMITS }
}
