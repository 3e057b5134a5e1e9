//! Links a connection's session to its inbox, and queues the connections that need to read their inbox or report how
//! far they have delivered it.
//!
//! An *inbox* is the replicated message queue of a persistent session. An *inbox group* is the Raft group that stores
//! it. An *attachment* identifies the binding of one connection to one inbox.

use crate::client_session::duplicates::DuplicateFilter;
use parking_lot::Mutex;
use rollcall_contracts::{InboxLog, PendingOutcome};
use rollcall_inbox::{Attachment, Operation, Outcome, Progress};
use rollcall_session::{InboxProgressReport, ReportDue};
use rollcall_types::{Epoch, InboxGroup, Incarnation};
use std::{
    collections::HashMap,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
};
use tokio::{sync::Notify, time::Instant};
use tokio_util::sync::CancellationToken;

const DEFERRED_OPERATIONS_MAX: usize = 4096;

/// The state that this node's connections share for one inbox group. A connection appears in each work list at most
/// once.
pub(crate) struct GroupLink {
    pub(crate) id: InboxGroup,
    pub(crate) log: Arc<dyn InboxLog>,
    /// The highest log index of the group that this node has seen. Reads must reflect at least this index.
    pub(crate) last_seen_index: AtomicU64,
    /// True once an attach has shown that the group may hold messages which their recipients may not read.
    pub(crate) requires_read_checks: AtomicBool,
    pub(crate) to_read: Worklist,
    pub(crate) to_report: Worklist,
    /// Connections that must look up the current end of their inbox, so that later QoS 0 messages do not overtake its
    /// contents.
    pub(crate) to_resolve: Worklist,
    /// Wakes the task that reports acknowledgements, when a report must not wait for the next interval.
    pub(crate) report_now: Notify,
}

/// A queue of connections that one task processes.
#[derive(Default)]
pub(crate) struct Worklist {
    waiting: Mutex<Vec<Attachment>>,
    item_added: Notify,
}

/// The attachment of one connection to its inbox.
pub(crate) struct InboxLink {
    pub(crate) group: Arc<GroupLink>,
    pub(crate) attachment: Attachment,
    pub(crate) incarnation: Incarnation,
    /// The epoch at which the session started.
    pub(crate) session: Epoch,
    /// When the connection began to accept QoS 0 messages, before its CONNACK. Unset for a new session.
    pub(crate) resumed_at: OnceLock<Instant>,
    /// A token that is cancelled once the client's latest QoS 2 message is proposed to the inbox group. Operations that
    /// must follow that message wait for the token.
    pub(crate) qos_2_proposed: Mutex<Option<CancellationToken>>,
    /// How many SUBSCRIBEs of each filter still wait for retained messages.
    pub(crate) retained_copies: Mutex<HashMap<String, usize>>,
    /// True once the connection has had a non-shared QoS 0 subscription. A topic may then switch between delivery
    /// through the inbox and direct delivery.
    pub(crate) has_qos_0: AtomicBool,
    /// Until this is true, every replica that knows the attachment has the session's current subscriptions.
    pub(crate) has_changed_subscriptions: AtomicBool,
    pub(crate) duplicates: Mutex<DuplicateFilter>,
    /// A token that is cancelled once a delayed UNSUBSCRIBE is proposed to the inbox group.
    pub(crate) unsubscribe_proposed: Mutex<Option<CancellationToken>>,
    /// See [`Self::propose_with_next`].
    pub(crate) deferred: Mutex<Vec<Operation>>,
}

/// The inbox reads and delivery position reports that a session needs and has not requested before.
#[derive(Clone, Copy, Default)]
pub(crate) struct InboxWork {
    /// The next messages must be read from the inbox.
    pub(crate) read: bool,
    /// The current end of the inbox must be looked up; see `GroupLink::to_resolve`.
    pub(crate) resolve: bool,
    /// The client's acknowledgements must be reported to the inbox.
    pub(crate) report: bool,
    pub(crate) report_due: ReportDue,
}

impl GroupLink {
    pub(crate) fn new(id: InboxGroup, log: Arc<dyn InboxLog>) -> Self {
        GroupLink {
            id,
            log,
            last_seen_index: AtomicU64::new(0),
            requires_read_checks: AtomicBool::new(false),
            to_read: Worklist::default(),
            to_report: Worklist::default(),
            to_resolve: Worklist::default(),
            report_now: Notify::new(),
        }
    }
}

impl Worklist {
    pub(crate) fn push(&self, attachment: Attachment) {
        self.waiting.lock().push(attachment);
        self.item_added.notify_one();
    }

    /// Waits until the list is not empty, then removes and returns all entries.
    pub(crate) async fn take(&self) -> Vec<Attachment> {
        loop {
            let all = std::mem::take(&mut *self.waiting.lock());
            if !all.is_empty() {
                return all;
            }
            self.item_added.notified().await;
        }
    }
}

impl InboxLink {
    /// Creates the link for a committed attach. `session` is a placeholder, which a caller that needs it overwrites.
    pub(crate) fn new(group: Arc<GroupLink>, attachment: Attachment, incarnation: Incarnation) -> Self {
        InboxLink {
            group,
            attachment,
            incarnation,
            session: Epoch(0),
            resumed_at: OnceLock::new(),
            qos_2_proposed: Mutex::default(),
            retained_copies: Mutex::default(),
            has_qos_0: AtomicBool::new(false),
            has_changed_subscriptions: AtomicBool::new(false),
            duplicates: Mutex::default(),
            unsubscribe_proposed: Mutex::default(),
            deferred: Mutex::default(),
        }
    }

    /// Proposes an operation to the inbox group. It is proposed even if the caller drops the returned future.
    pub(crate) fn propose(&self, operation: Operation) -> PendingOutcome {
        self.propose_deferred();
        self.propose_now(operation)
    }

    /// Keeps an operation until the connection's next proposal or progress report, so that they share a commit.
    pub(crate) fn propose_with_next(&self, operation: Operation) {
        let mut deferred = self.deferred.lock();
        match (deferred.last_mut(), operation) {
            (Some(Operation::Unsubscribe(_, earlier)), Operation::Unsubscribe(_, filters)) => earlier.extend(filters),
            (_, operation) => deferred.push(operation),
        }

        if deferred.len() >= DEFERRED_OPERATIONS_MAX {
            drop(deferred);
            self.propose_deferred();
        }
    }

    fn propose_deferred(&self) {
        // The lock keeps another thread's proposal behind these.
        let mut deferred = self.deferred.lock();
        std::mem::take(&mut *deferred).into_iter().for_each(|operation| drop(self.propose_now(operation)));
    }

    fn propose_now(&self, operation: Operation) -> PendingOutcome {
        let changes_subscriptions = matches!(
            operation,
            Operation::Subscribe(..) | Operation::Unsubscribe(..) | Operation::ChangeSuspensions(..)
        );
        if changes_subscriptions {
            self.has_changed_subscriptions.store(true, Ordering::SeqCst);
        }
        self.group.log.propose(self.group.id, self.incarnation, operation)
    }

    /// Resolves when all earlier proposals of this connection are applied. Returns false if the attachment is stale or
    /// the proposal failed.
    pub(crate) fn wait_committed(&self) -> impl Future<Output = bool> + Send + use<> {
        // Proposals are applied in order, so an empty progress report serves as a barrier. Its outcome lists this
        // attachment as stale if the connection is no longer attached to the inbox.
        let proposed = self.propose(Operation::Progress(vec![self.progress(InboxProgressReport::default())]));
        async move {
            matches!(proposed.await, Ok(Outcome::Reported(stale) | Outcome::ReportedByCount(stale)) if stale.is_empty())
        }
    }

    /// Detaches from the inbox after a CONNECT that did not result in a connection.
    pub(crate) fn abandon(&self, expiry_s: u32) {
        // The client was sent no message, so there is no progress to report. The outcome is not awaited.
        drop(self.propose(Operation::Detach {
            progress: self.progress(InboxProgressReport::default()),
            sent_below: 0,
            expiry_s,
        }));
    }

    /// Converts the session's report of acknowledged messages to the form that the inbox group stores.
    pub(crate) fn progress(
        &self,
        InboxProgressReport { below, finished, received, released }: InboxProgressReport,
    ) -> Progress {
        // Another connection's link may propose the report.
        self.propose_deferred();

        Progress { attachment: self.attachment, finished_below: below, finished, received, released }
    }

    /// Adds the connection to the group's work lists. This wakes tasks, so do not hold the session's lock.
    pub(crate) fn schedule(&self, needs: InboxWork) {
        if needs.read {
            self.group.to_read.push(self.attachment);
        }

        if needs.resolve {
            self.group.to_resolve.push(self.attachment);
        }

        if needs.report {
            self.group.to_report.push(self.attachment);
        }

        if needs.report_due == ReportDue::Now {
            self.group.report_now.notify_one();
        }
    }

    /// Records that another SUBSCRIBE waits for the retained messages of this filter.
    pub(crate) fn begin_retained_copy(&self, filter: &str) {
        *self.retained_copies.lock().entry(filter.to_owned()).or_default() += 1;
    }

    /// Records that one SUBSCRIBE has stopped waiting for the retained messages of this filter. If it was the last,
    /// marks the filter's retained messages as complete in the inbox.
    pub(crate) fn end_retained_copy(&self, filter: &str) {
        let mut counts_by_filter = self.retained_copies.lock();
        let Some(waiting_subscribes) = counts_by_filter.get_mut(filter) else { return };
        *waiting_subscribes -= 1;
        if *waiting_subscribes == 0 {
            counts_by_filter.remove(filter);
            if counts_by_filter.is_empty() {
                counts_by_filter.shrink_to_fit();
            }

            // A `CopyRetained` with `is_last` and no messages only marks the filter as complete, so its partition is a
            // placeholder. The outcome is not awaited.
            let attachment = self.attachment;
            let filter = filter.to_owned();
            let (partition, messages) = Default::default();
            self.propose_with_next(Operation::CopyRetained { attachment, filter, partition, messages, is_last: true });

            if counts_by_filter.is_empty() {
                self.propose_deferred();
            }
        }
    }
}
