//! The connections of this node that are attached to one inbox group.

use crate::{
    client_session::{ClientSession, inbox_link::GroupLink},
    inboxes::pressure::PressureProbe,
};
use parking_lot::Mutex;
use rollcall_inbox::{Answer, Attachment, Query, Reader};
use rollcall_types::LogIndex;
use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};
use tokio::{sync::Notify, time::sleep};

/// Inboxes in one query.
const RESOLVED_AT_ONCE: usize = 4096;

impl Readers {
    /// Asks the group where the inboxes end. Without an answer the barriers are removed, and order is not kept.
    pub(crate) async fn resolve_barriers(&self) {
        loop {
            for attachments in self.link.to_resolve.take().await.chunks(RESOLVED_AT_ONCE) {
                let sessions = self.find(attachments);
                let placed: Vec<u64> = sessions.iter().map(|session| session.begin_resolving()).collect();
                let links = sessions.iter().filter_map(|session| session.inbox.as_deref());
                let query = Query::Numbers(links.map(|link| Reader::Connection(link.attachment)).collect());
                let numbers = match self.link.log.query(self.link.id, query).await {
                    Ok((_, Answer::Numbers(numbers))) => numbers,
                    _ => Vec::new(),
                };
                for (position, (session, placed)) in sessions.iter().zip(placed).enumerate() {
                    session.resolve_barriers(placed, numbers.get(position).map_or(0, |numbers| numbers.end));
                }
            }
        }
    }
}

/// The connections of this node in one group.
pub(crate) struct Readers {
    pub(crate) link: Arc<GroupLink>,
    pub(crate) sessions: Mutex<BTreeMap<Attachment, Arc<ClientSession>>>,
    pub(crate) one_came: Notify,
    pub(crate) probe: PressureProbe,
}

impl Readers {
    pub(super) fn new(link: GroupLink) -> Self {
        Readers {
            link: Arc::new(link),
            sessions: Mutex::default(),
            one_came: Notify::new(),
            probe: PressureProbe::default(),
        }
    }

    pub(crate) fn find(&self, attachments: &[Attachment]) -> Vec<Arc<ClientSession>> {
        let sessions = self.sessions.lock();
        attachments.iter().filter_map(|attachment| sessions.get(attachment).cloned()).collect()
    }
}

/// Pause after a group gave no answer.
pub(crate) const RETRY_PAUSE: Duration = Duration::from_millis(25);

impl Readers {
    pub(crate) async fn watch(&self) {
        let mut after = LogIndex(0);
        loop {
            while self.sessions.lock().is_empty() {
                self.one_came.notified().await;
            }
            let Ok(changed) = self.link.log.changed(self.link.id, after).await else {
                sleep(RETRY_PAUSE).await;
                continue;
            };
            after = after.max(changed.through);
            // First: a connection that is not entered yet then finds it with its first read.
            self.link.heard.fetch_max(after.0, Ordering::SeqCst);
            let sessions = match changed.attachments {
                Some(attachments) => self.find(&attachments),
                None => self.sessions.lock().values().cloned().collect(),
            };
            sessions.iter().for_each(|session| session.inbox_changed());
        }
    }
}
