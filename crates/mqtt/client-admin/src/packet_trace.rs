//! Runs one packet trace for an operator: polls all nodes and merges their packets.

use crate::nodes::ClientAdmin;
use futures_util::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use rollcall_broker::{PeerReply, PeerRequest};
use rollcall_contracts::{LiveEvent, LiveStreamError, PacketFilter, TracedPacket};
use rollcall_types::NodeId;
use std::{
    collections::BTreeSet,
    hash::{BuildHasher as _, RandomState},
    sync::Arc,
    time::Duration,
};
use tokio::time::{Instant, sleep};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// After a longer pause between two polls, a node may have let the trace expire.
const POLL_GAP_MAX: Duration = Duration::from_secs(5);

type TraceEvent = LiveEvent<(Option<NodeId>, TracedPacket)>;

pub(crate) struct TracePoller {
    request: PeerRequest,
    admin: Arc<ClientAdmin>,
    polled_at: Instant,
    /// The peers that responded to the last poll.
    responsive: BTreeSet<NodeId>,
    /// The peers whose current outage was reported.
    reported: BTreeSet<NodeId>,
}

impl TracePoller {
    pub(crate) async fn start(
        admin: Arc<ClientAdmin>,
        filter: PacketFilter,
    ) -> Result<BoxStream<'static, TraceEvent>, LiveStreamError> {
        let id = RandomState::new().hash_one(());
        let polled_at = Instant::now();
        let (responsive, reported) = Default::default();
        let request = PeerRequest::PollPacketTrace { id, filter };
        let mut poller = TracePoller { request, admin, polled_at, responsive, reported };
        let first = poller.poll().await.ok_or(LiveStreamError::TooMany)?;

        let later = stream::unfold(Some(poller), |poller| async move {
            let mut poller = poller?;
            sleep(POLL_INTERVAL).await;

            let is_on_time = poller.polled_at.elapsed() < POLL_GAP_MAX;
            Some(match poller.poll().await.filter(|_| is_on_time) {
                Some(events) => (events, Some(poller)),
                None => (vec![LiveEvent::Ended("the trace was read too slowly".to_owned())], None),
            })
        });

        Ok(stream::iter([first]).chain(later).flat_map(stream::iter).boxed())
    }

    /// Returns `None` if the local node has no capacity for the trace.
    async fn poll(&mut self) -> Option<Vec<TraceEvent>> {
        self.polled_at = Instant::now();
        let Some(PeerReply::PacketTrace(local)) = self.admin.request_one(None, &self.request).await else {
            return None;
        };

        let mut pages = vec![(None, local)];

        // This includes a peer that is no longer live and is therefore not asked.
        let mut missing = std::mem::take(&mut self.responsive);
        for (node, reply) in self.admin.request_peers(&self.request).await {
            if let Some(PeerReply::PacketTrace(page)) = reply {
                pages.push((Some(node), page));
                self.responsive.insert(node);
                self.reported.remove(&node);
                missing.remove(&node);
            } else {
                missing.insert(node);
            }
        }

        let dropped: u64 = pages.iter().map(|(_, page)| page.dropped).sum();
        let mut packets: Vec<_> =
            pages.into_iter().flat_map(|(node, page)| page.packets.into_iter().map(move |one| (node, one))).collect();
        packets.sort_by_key(|(_, packet)| packet.at_ms);

        let mut events: Vec<_> = packets.into_iter().map(LiveEvent::Item).collect();
        events.extend((dropped > 0).then_some(LiveEvent::Dropped(dropped)));
        events.extend(missing.into_iter().filter(|node| self.reported.insert(*node)).map(LiveEvent::Unanswered));
        Some(events)
    }
}
