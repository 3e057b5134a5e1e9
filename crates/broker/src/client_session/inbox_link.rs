//! What ties a connection's session to its inbox, and the lists of connections that have something to read or to report.

use parking_lot::Mutex;
use rollcall_contracts::{InboxLog, Proposed};
use rollcall_inbox::{Attachment, Operation, Outcome, Progress};
use rollcall_session::{Report, ReportDue};
use rollcall_types::{InboxGroup, Incarnation};
use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64},
    },
};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

/// One inbox group, as the connections of this node share it. A connection stands in each list at most once.
pub(crate) struct GroupLink {
    pub(crate) id: InboxGroup,
    pub(crate) log: Arc<dyn InboxLog>,
    /// The latest entry that this node has heard of. Reads are at least that new.
    pub(crate) heard: AtomicU64,
    pub(crate) to_read: Worklist,
    pub(crate) to_report: Worklist,
    /// Connections with barriers whose position is not known yet.
    pub(crate) to_resolve: Worklist,
    pub(crate) report_now: Notify,
}

/// Connections that wait for one task.
#[derive(Default)]
pub(crate) struct Worklist {
    waiting: Mutex<Vec<Attachment>>,
    grew: Notify,
}

/// One connection at its inbox.
pub(crate) struct InboxLink {
    pub(crate) group: Arc<GroupLink>,
    pub(crate) attachment: Attachment,
    pub(crate) incarnation: Incarnation,
    /// Cancelled once the client's latest QoS 2 message is proposed. What must come behind it waits for this.
    pub(crate) accepting: Mutex<Option<CancellationToken>>,
    /// How many SUBSCRIBEs of each filter still wait for retained messages.
    pub(crate) copying: Mutex<HashMap<String, usize>>,
    /// The connection has had a QoS 0 subscription that is not shared, so a topic may change between the inbox and the node.
    pub(crate) has_qos_0: AtomicBool,
    /// Cancelled once a delayed UNSUBSCRIBE is proposed.
    pub(crate) unsubscribing: Mutex<Option<CancellationToken>>,
}

/// What a session has come to need since it was last looked at.
#[derive(Clone, Copy, Default)]
pub(crate) struct Needs {
    pub(crate) read: bool,
    pub(crate) report: bool,
    pub(crate) report_due: ReportDue,
}

impl GroupLink {
    pub(crate) fn new(id: InboxGroup, log: Arc<dyn InboxLog>) -> Self {
        let (to_read, to_report, to_resolve) = Default::default();
        GroupLink { id, log, heard: AtomicU64::new(0), to_read, to_report, to_resolve, report_now: Notify::new() }
    }
}

impl Worklist {
    pub(crate) fn push(&self, attachment: Attachment) {
        self.waiting.lock().push(attachment);
        self.grew.notify_one();
    }

    /// Waits for some, and takes all.
    pub(crate) async fn take(&self) -> Vec<Attachment> {
        loop {
            let all = std::mem::take(&mut *self.waiting.lock());
            if !all.is_empty() {
                return all;
            }
            self.grew.notified().await;
        }
    }
}

impl InboxLink {
    pub(crate) fn new(group: Arc<GroupLink>, attachment: Attachment, incarnation: Incarnation) -> Self {
        let (accepting, copying, has_qos_0, unsubscribing) = Default::default();
        InboxLink { group, attachment, incarnation, accepting, copying, has_qos_0, unsubscribing }
    }

    pub(crate) fn propose(&self, operation: Operation) -> Proposed {
        self.group.log.propose(self.group.id, self.incarnation, operation)
    }

    /// Resolves when all that was proposed for this connection is applied. False when it may not count.
    pub(crate) fn committed(&self) -> impl Future<Output = bool> + Send + use<> {
        let proposed = self.propose(Operation::Progress(vec![self.progress(Report::default())]));
        async move {
            matches!(proposed.await, Ok(Outcome::Reported(stale) | Outcome::ReportedByCount(stale)) if stale.is_empty())
        }
    }

    /// Detaches where no connection came about.
    pub(crate) fn abandon(&self, expiry_s: u32) {
        drop(self.propose(Operation::Detach { progress: self.progress(Report::default()), sent: 0, expiry_s }));
    }

    pub(crate) fn progress(&self, Report { below, finished, received, released }: Report) -> Progress {
        Progress { attachment: self.attachment, below, finished, received, released }
    }

    /// Wakes tasks: not to be called under the session's lock.
    pub(crate) fn ask_for(&self, needs: Needs) {
        if needs.read {
            self.group.to_read.push(self.attachment);
        }
        if needs.report {
            self.group.to_report.push(self.attachment);
        }
        if needs.report_due == ReportDue::Now {
            self.group.report_now.notify_one();
        }
    }

    /// One SUBSCRIBE more waits for the retained messages of this filter.
    pub(crate) fn begin_copies(&self, filter: &str) {
        *self.copying.lock().entry(filter.to_owned()).or_default() += 1;
    }

    /// One less does. After the last, the subscription's bookmark goes.
    pub(crate) fn end_copies(&self, filter: &str) {
        let mut copying = self.copying.lock();
        let Some(waiting) = copying.get_mut(filter) else { return };
        *waiting -= 1;
        if *waiting == 0 {
            copying.remove(filter);
            if copying.is_empty() {
                copying.shrink_to_fit();
            }
            let (attachment, filter, (partition, messages)) = (self.attachment, filter.to_owned(), Default::default());
            drop(self.propose(Operation::CopyRetained { attachment, filter, partition, messages, is_last: true }));
        }
    }
}
