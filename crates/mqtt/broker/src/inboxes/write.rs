//! Proposes subscriptions and messages to the inbox groups.

use crate::{client_session::inbox_link::InboxLink, inboxes::Inboxes, pause_timeout::timeout_after_pause};
use futures_util::future::OptionFuture;
use rollcall_contracts::{CapacityWait, PendingOutcome, RoutePropagation};
use rollcall_inbox::{InboxQueryResponse, MemberChoice, Operation, Outcome, Publish, Query, Recipients, Subscription};
use rollcall_types::{InboxGroup, Incarnation, Message};
use std::{sync::Arc, time::Duration};
use tokio::time::error::Elapsed;

/// How long each phase of a subscription change waits for the other nodes, as a multiple of the lease duration. An
/// unresponsive node is fenced sooner than that.
const CHANGE_TIMEOUT_LEASES: u64 = 3;
/// A path change first has the messages tagged, and then switches the path.
const PATH_CHANGE_PHASES: u32 = 2;
const PAUSE_MAX: Duration = Duration::from_millis(rollcall_contracts::LEASE_MS_MAX as u64);

/// Maximum time that a message waits for capacity in the proposal queue of an inbox group.
pub(crate) const CAPACITY_TIMEOUT: Duration = Duration::from_secs(10);

impl Inboxes {
    /// Returns the timeout for one phase of a subscription change.
    pub(crate) fn change_timeout(&self) -> Duration {
        Duration::from_millis(self.lease.lease_ms().saturating_mul(CHANGE_TIMEOUT_LEASES))
    }

    /// Runs one phase of a subscription change with a timeout. A pause of this node restarts the timeout.
    pub(crate) fn limit_change<F: Future>(&self, phase: F) -> impl Future<Output = Result<F::Output, Elapsed>> {
        timeout_after_pause(&*self.lease, self.change_timeout(), phase)
    }

    /// Returns the maximum duration of a path change, including a pause.
    pub(crate) fn tagging_period(&self) -> Duration {
        self.change_timeout() * PATH_CHANGE_PHASES + PAUSE_MAX
    }

    /// Waits until the messages that this node has accepted so far are in their inbox groups. The caller sets a timeout.
    pub(crate) async fn flush_writes(&self) {
        self.routing.wait().await;
        self.pending_writes.wait().await;
        if let Some(log) = self.log() {
            log.flush().await;
        }
    }

    /// Resolves once the subscriptions are committed and every node with a lease knows them.
    pub(crate) fn subscribe(&self, link: &InboxLink, subscriptions: Vec<Subscription>) -> RoutePropagation {
        let proposed = link.propose(Operation::Subscribe(link.attachment, subscriptions));
        let announcer = self.subscriptions.route_announcer();
        let group = link.group.id;
        Box::pin(async move {
            let Ok(Outcome::Subscribed(index)) = proposed.await else { return false };
            match announcer {
                Some(announcer) => announcer.wait_for_inbox_routes(group, index).await,
                None => true,
            }
        })
    }

    /// Like [`Self::subscribe`] without a commit. Returns false unless the inbox already has these subscriptions.
    pub(crate) async fn confirm_subscribed(&self, link: &InboxLink, subscriptions: Vec<Subscription>) -> bool {
        let log = &link.group.log;
        let group = link.group.id;
        let query = Query::HasSubscriptions(link.attachment, subscriptions);
        let response = match log.query_local(group, &query) {
            found @ Some(InboxQueryResponse::HasSubscriptions(Some(_))) => found,
            // This node has no replica, or one that may not have applied the attach yet.
            _ => log.query(group, query).await.ok().map(|(_, response)| response),
        };

        let Some(InboxQueryResponse::HasSubscriptions(Some(index))) = response else { return false };

        // The inbox has the subscriptions. Wait until all nodes know the group's routes up to that log index.
        let Some(announcer) = self.subscriptions.route_announcer() else { return true };
        announcer.wait_for_inbox_routes(group, index).await
    }

    /// Finds the first of these inbox groups whose proposal queue is full, and returns a future that resolves when it
    /// has capacity. Returns `None` if no queue is full.
    pub(crate) fn wait_for_capacity(&self, mut groups: impl Iterator<Item = InboxGroup>) -> Option<CapacityWait> {
        let log = self.log.as_ref()?;
        groups.find_map(|group| log.wait_for_capacity(group))
    }

    pub(crate) fn propose_publish(
        &self,
        group: InboxGroup,
        incarnation: Incarnation,
        publish: Publish,
    ) -> OptionFuture<PendingOutcome> {
        self.log.as_ref().map(|log| log.propose(group, incarnation, Operation::Publish(publish))).into()
    }

    /// Offers a message to the members of a shared subscription in one inbox group. Returns whether a member accepted
    /// it, or `None` if the group did not respond.
    pub(crate) async fn offer_to_members(
        &self,
        group: InboxGroup,
        message: &Arc<Message>,
        filter: &Arc<str>,
        choice: MemberChoice,
        id: u64,
    ) -> Option<bool> {
        if let Some(capacity_wait) = self.wait_for_capacity([group].into_iter())
            && timeout_after_pause(&*self.lease, CAPACITY_TIMEOUT, capacity_wait).await.is_err()
        {
            return None;
        }

        let incarnation = self.lease.current()?;
        let to = Recipients { shared: vec![filter.clone()], choice, ..Recipients::default() };
        let publish = Publish { message: message.clone(), publisher: None, id, to };
        let outcome = self.propose_publish(group, incarnation, publish).await?.ok()?;
        Some(matches!(outcome, Outcome::Queued(queued) if queued.unserved.is_empty()))
    }
}
