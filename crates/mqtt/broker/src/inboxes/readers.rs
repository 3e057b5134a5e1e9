//! Tracks the local connections attached to one inbox group and notifies them of new messages. Also looks up where an
//! inbox ends, for sessions that hold back later messages until they have read that far.

use crate::{
    client_session::{ClientSession, inbox_link::GroupLink},
    inboxes::pressure::PressureProbe,
};
use parking_lot::Mutex;
use rollcall_inbox::{Attachment, InboxQueryResponse, Query, Reader};
use rollcall_types::LogIndex;
use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};
use tokio::{sync::Notify, time::sleep};

/// Maximum number of inboxes whose end position is requested in one query.
const BARRIER_QUERY_BATCH: usize = 4096;

impl GroupReaders {
    /// Runs a loop that queries the end position of an inbox for each session that holds back later messages until it
    /// has read that far. If a query fails, the sessions stop waiting and message order is not guaranteed.
    pub(crate) async fn resolve_barriers(&self) {
        loop {
            for attachments in self.link.to_resolve.take().await.chunks(BARRIER_QUERY_BATCH) {
                let sessions = self.find(attachments);
                let placed: Vec<u64> = sessions.iter().map(|session| session.begin_resolving_barriers()).collect();
                let links = sessions.iter().filter_map(|session| session.inbox.as_deref());
                let query = Query::NumberRanges(links.map(|link| Reader::Connection(link.attachment)).collect());
                let numbers = match self.link.log.query(self.link.id, query).await {
                    Ok((_, InboxQueryResponse::NumberRanges(numbers))) => numbers,
                    _ => Vec::new(),
                };

                for (position, (session, placed)) in sessions.iter().zip(placed).enumerate() {
                    session.resolve_barriers(placed, numbers.get(position).map_or(0, |numbers| numbers.end));
                }
            }
        }
    }
}

/// The local connections attached to one inbox group.
pub(crate) struct GroupReaders {
    pub(crate) link: Arc<GroupLink>,
    pub(crate) sessions: Mutex<BTreeMap<Attachment, Arc<ClientSession>>>,
    pub(crate) session_added: Notify,
    pub(crate) probe: PressureProbe,
}

impl GroupReaders {
    pub(super) fn new(link: GroupLink) -> Self {
        GroupReaders {
            link: Arc::new(link),
            sessions: Mutex::default(),
            session_added: Notify::new(),
            probe: PressureProbe::default(),
        }
    }

    pub(crate) fn find(&self, attachments: &[Attachment]) -> Vec<Arc<ClientSession>> {
        let sessions = self.sessions.lock();
        attachments.iter().filter_map(|attachment| sessions.get(attachment).cloned()).collect()
    }
}

/// Delay before retrying a failed request to an inbox group.
pub(crate) const GROUP_RETRY_DELAY: Duration = Duration::from_millis(25);

impl GroupReaders {
    pub(crate) async fn watch_changes(&self) {
        let mut after = LogIndex(0);
        loop {
            while self.sessions.lock().is_empty() {
                self.session_added.notified().await;
            }

            let Ok(changed) = self.link.log.wait_for_changes(self.link.id, after).await else {
                sleep(GROUP_RETRY_DELAY).await;
                continue;
            };

            after = after.max(changed.through);

            // Update the last seen log index before notifying the connections, so that a connection that is not
            // registered yet sees the change in its first read.
            self.link.last_seen_index.fetch_max(after.0, Ordering::SeqCst);

            let sessions = match changed.attachments {
                Some(attachments) => self.find(&attachments),
                None => self.sessions.lock().values().cloned().collect(),
            };
            sessions.iter().for_each(|session| session.inbox_changed());
        }
    }
}
