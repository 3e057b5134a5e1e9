//! Reads new messages from the inboxes for this node's connections, and reports to the inbox groups how far each
//! connection has delivered them.
//!
//! An *inbox* is the replicated queue of a persistent session. An *inbox group* is a Raft group that stores inboxes.
//! An *attachment* identifies one connection to an inbox. It becomes outdated when the connection loses the session.

use crate::{
    client_session::ClientSession,
    delivery::LocalDelivery,
    inboxes::{
        Inboxes,
        readers::{GROUP_RETRY_DELAY, GroupReaders},
    },
    metrics::Metrics,
    resources::Resources,
    sessions::Sessions,
};
use rollcall_contracts::{FetchedPage, LeaseGate, WhenWoken};
use rollcall_inbox::{Item, Operation, Outcome};
use rollcall_session::Delivery;
use rollcall_types::{BootTime, LogIndex, Message};
use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep, timeout_at},
};

/// Maximum number of inboxes in one read.
const READ_BATCH: usize = 512;
/// Maximum number of connections whose delivery position is reported to an inbox group in one operation.
const REPORT_BATCH: usize = 64;
/// Minimum interval between reports of delivery positions to an inbox group, unless a connection is waiting for its
/// report.
const REPORT_INTERVAL: Duration = Duration::from_millis(100);

/// Reads the inboxes of this node's connections, and reports to the inbox groups how far the messages are delivered.
pub(crate) struct InboxReader {
    metrics: Arc<Metrics>,
    lease: Arc<dyn LeaseGate>,
    inboxes: Arc<Inboxes>,
    delivery: Arc<LocalDelivery>,
    sessions: Arc<Sessions>,
}

impl InboxReader {
    pub(crate) fn new(
        resources: &Resources,
        inboxes: &Arc<Inboxes>,
        delivery: &Arc<LocalDelivery>,
        sessions: &Arc<Sessions>,
    ) -> Arc<Self> {
        Arc::new(InboxReader {
            metrics: resources.metrics.clone(),
            lease: resources.lease.clone(),
            inboxes: inboxes.clone(),
            delivery: delivery.clone(),
            sessions: sessions.clone(),
        })
    }

    /// Starts the background tasks for each inbox group. Dropping the returned set stops them.
    pub(crate) fn spawn_tasks(self: &Arc<Self>) -> JoinSet<()> {
        self.inboxes.groups.values().map(|readers| self.clone().serve_group(readers.clone())).collect()
    }

    /// Runs this node's four loops for one inbox group. The first three watch for changed inboxes, read the new
    /// messages, and report the delivery positions. The fourth serves sessions that delay their QoS 0 messages, which
    /// bypass the inbox, until the earlier inbox messages are read: it queries where those inboxes end.
    async fn serve_group(self: Arc<Self>, readers: Arc<GroupReaders>) {
        let read_loop = async {
            loop {
                // Wait until some inboxes need a read, and then read them in batches.
                for attachments in readers.link.to_read.take().await.chunks(READ_BATCH) {
                    let has_response = self.read_pages(&readers, readers.find(attachments)).await;
                    if !has_response {
                        sleep(GROUP_RETRY_DELAY).await;
                    }
                    tokio::task::consume_budget().await;
                }
            }
        };

        // `join!` polls all its futures on every wake-up. `WhenWoken` skips a future that was not woken itself.
        tokio::join!(
            readers.watch_changes(),
            WhenWoken::new(read_loop),
            WhenWoken::new(self.report_progress(&readers)),
            WhenWoken::new(readers.resolve_barriers())
        );
    }

    /// Reads one page of messages from each session's inbox. Returns false if the inbox group did not respond.
    pub(crate) async fn read_pages(&self, readers: &GroupReaders, sessions: Vec<Arc<ClientSession>>) -> bool {
        // Pair each session with its read request. A session that has ended has none.
        let started_reads = sessions.into_iter().filter_map(|session| Some((session.begin_read()?, session)));
        let (requests, mut sessions): (Vec<_>, Vec<_>) = started_reads.unzip();
        if requests.is_empty() {
            return true;
        }

        // The read must reflect at least the highest log index of the group that this node has seen.
        let link = &readers.link;
        let pages = link.log.read(link.id, LogIndex(link.last_seen_index.load(Ordering::SeqCst)), requests).await;
        let has_response = pages.is_ok();
        if !has_response {
            // The first inbox in the batch may be the only cause of the failed read, so put it last for the retry.
            sessions.rotate_left(1);
        }

        // The pages are in the order of the requests. After a failed read there are none, so every session retries.
        let mut pages = pages.into_iter().flatten();
        for session in sessions {
            match pages.next() {
                Some(page) => self.deliver_page(&session, page),
                None => session.retry_read(),
            }
        }

        has_response
    }

    /// Queues a page that was read from the inbox for sending to the client. `page` is `None` if the connection has
    /// lost its inbox.
    fn deliver_page(&self, session: &Arc<ClientSession>, page: FetchedPage) {
        let Some(page) = page else { return self.sessions.handle_inbox_lost(session) };

        let now = self.lease.now();

        // An item without a message is a QoS 2 delivery of which only the PUBREL remains, and is not counted as sent.
        let qos_levels: Vec<_> = page.items.iter().filter(|item| item.message.is_some()).map(|item| item.qos).collect();
        let mut items: Vec<_> =
            page.items.into_iter().map(|item| (item.number, delivery_from_item(item, now))).collect();

        // Let sessions that have read the same large message use one copy of it.
        for delivery in items.iter_mut().filter_map(|(_, delivery)| delivery.as_mut()) {
            self.delivery.large_messages.share(delivery);
        }

        // Count the messages toward the quota and the metrics only if the session has accepted the page.
        if session.enqueue_page(items, page.next, page.has_more) {
            self.delivery.in_batch(|_| {
                for qos in qos_levels {
                    self.delivery.charge_delivery(qos);
                    self.metrics.record_sent(qos);
                }
            });
        }

        // Events are messages that the broker itself publishes. The page says how many of them the full inbox has
        // dropped in total. The first page can arrive before the session counts as connected.
        if session.record_missed_events(page.missed_events) {
            self.delivery.missed_events.lock().insert(session.number);
        }
    }

    /// Tells the inbox group how far each connection has delivered its messages, in rounds.
    async fn report_progress(&self, readers: &GroupReaders) {
        loop {
            let sessions = readers.find(&readers.link.to_report.take().await);
            let next_round = Instant::now() + REPORT_INTERVAL;

            // Each entry is a session, its link to the inbox group, and its report.
            let reports = sessions
                .iter()
                .filter_map(|session| Some((session, session.inbox.as_deref()?, session.take_report()?)));
            let reports: Vec<_> = reports.collect();

            // An operation is proposed under one incarnation of this node, so a batch must not mix incarnations.
            let by_incarnation =
                reports.chunk_by(|(_, link, _), (_, next_link, _)| link.incarnation == next_link.incarnation);
            let proposals = by_incarnation.flat_map(|reports| reports.chunks(REPORT_BATCH)).map(|reports| {
                let positions = reports.iter().map(|(_, link, report)| link.progress(report.clone())).collect();
                let (_, first_link, _) = &reports[0];
                (reports, first_link.propose(Operation::Progress(positions)))
            });
            let proposals: Vec<_> = proposals.collect();

            for (reports, proposed) in proposals {
                // A session may send only a limited number of messages whose acknowledgement the group has not
                // recorded. With `ReportedByCount` (storage format 7 and later), that limit applies to their count.
                // With `Reported`, it applies to the range of their sequence numbers in the inbox.
                let (outdated_attachments, is_bounded_by_count) = match proposed.await {
                    Ok(Outcome::Reported(outdated_attachments)) => (outdated_attachments, false),
                    Ok(Outcome::ReportedByCount(outdated_attachments)) => (outdated_attachments, true),
                    // This node's incarnation has ended, which also closes the reporting connections.
                    _ => continue,
                };

                for (session, link, report) in reports {
                    if outdated_attachments.contains(&link.attachment) {
                        self.sessions.handle_inbox_lost(session);
                    } else {
                        session.report_committed(report, is_bounded_by_count);
                    }
                }
            }

            // Wait for the next round, unless a connection needs its report sooner.
            let _ = timeout_at(next_round, readers.link.report_now.notified()).await;
        }
    }
}

/// Returns `None` if the item has no message, because only its PUBREL remains to be sent.
fn delivery_from_item(item: Item<Arc<Message>>, now: BootTime) -> Option<Delivery> {
    Some(Delivery {
        retain: item.retain,
        subscription_ids: item.subscription_ids,
        expires_at: item.expires_in_ms.map(|ms| now.plus_ms(ms)),
        // This is the shared subscription that the message came through, if any, and not an inbox group.
        group: item.shared,
        ..Delivery::new(item.message?, item.qos, now)
    })
}
