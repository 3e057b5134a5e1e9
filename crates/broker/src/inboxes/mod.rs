//! Persistent sessions, whose subscriptions and messages of QoS 1 and 2 stand in the logs of the inbox groups.
//!
//! A CONNECT attaches to its inbox (`attach.rs`). Publishers write (`write.rs`), and each group has tasks that read and report
//! for all connections of this node (`read.rs`). Messages of QoS 0 go straight to the connection, as for any session.

pub(crate) mod attach;
mod barriers;
mod ended_shares;
pub(crate) mod import;
pub(crate) mod link;
mod path_change;
mod pressure;
pub(crate) mod read;
pub(crate) mod subscribe;
mod transfers;
pub(crate) mod upkeep;
pub(crate) mod write;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use parking_lot::Mutex;
use rollcall_contracts::InboxLog;
use rollcall_inbox::Attachment;
use rollcall_types::{ClientId, InboxGroup};
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::Broker;
use crate::client_session::ClientSession;
use link::GroupLink;
use pressure::PressureProbe;

/// The inbox groups, and who of this node is attached to them.
pub(crate) struct Inboxes {
    log: Option<Arc<dyn InboxLog>>,
    groups: BTreeMap<InboxGroup, Arc<Readers>>,
    /// Clients whose last connection here has not proposed its detach yet.
    detaching: Arc<Mutex<HashMap<ClientId, CancellationToken>>>,
}

/// The connections of this node in one group.
struct Readers {
    link: Arc<GroupLink>,
    sessions: Mutex<BTreeMap<Attachment, Arc<ClientSession>>>,
    one_came: Notify,
    probe: PressureProbe,
}

impl Inboxes {
    pub(crate) fn new(log: Option<Arc<dyn InboxLog>>) -> Self {
        let links = log.iter().flat_map(|log| log.groups().into_iter().map(|id| GroupLink::new(id, log.clone())));
        let readers = |link| Readers {
            link: Arc::new(link),
            sessions: Mutex::default(),
            one_came: Notify::new(),
            probe: PressureProbe::default(),
        };
        let groups = links.map(|link| (link.id, Arc::new(readers(link)))).collect();
        Inboxes { log, groups, detaching: Arc::default() }
    }
}

impl Readers {
    fn find(&self, attachments: &[Attachment]) -> Vec<Arc<ClientSession>> {
        let sessions = self.sessions.lock();
        attachments.iter().filter_map(|attachment| sessions.get(attachment).cloned()).collect()
    }
}

impl Broker {
    /// `None` until the cluster has founded its inbox groups.
    pub(crate) fn inbox_log(&self) -> Option<&Arc<dyn InboxLog>> {
        self.inboxes.log.as_ref().filter(|log| log.is_founded())
    }

    /// Reads inboxes for this node's connections and keeps the groups that it leads in order, for as long as it is polled.
    pub async fn serve_inboxes(self: Arc<Self>) {
        let mut tasks = JoinSet::new();
        for readers in self.inboxes.groups.values() {
            tasks.spawn(self.clone().serve_readers(readers.clone()));
        }
        self.keep_up_inboxes().await;
    }
}
