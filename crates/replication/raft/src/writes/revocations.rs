//! Notifies the former owners and the watchers of a client id of a new claim, until each has confirmed it or is retired.
//!
//! A former owner held an earlier claim and may still have the client's connection open. A watcher may have cached the
//! client's location. The `Mutant` switches are bugs that only tests turn on.

use crate::{
    config::{TAKEOVER_NOTIFY_TIMEOUT, UNAVAILABLE_RETRY_DELAY},
    groups::Groups,
    reads::displaced::notify,
};
use futures_util::future::{join, join_all};
use parking_lot::Mutex;
use rollcall_contracts::{ClaimEndReason, RoutePropagation, mutants::Mutant};
use rollcall_presence::{ClaimHistory, ReplacedClaim, RevokedClaim};
use rollcall_types::{ClientId, Epoch, NodeId, Owner};
use std::{collections::BTreeMap, sync::Arc};
use tokio::{sync::Semaphore, time::sleep};

/// When a node fails, all its clients reconnect at once. Their requests must leave most of the link's calls to Raft
/// and leases, and must not delay the requests to other nodes.
const REQUESTS_PER_NODE_MAX: usize = 512;
/// A notification with this epoch closes no connection, and only drops the client's cached location.
const NO_CLAIM: Epoch = Epoch(0);

pub(crate) struct RevocationNotifier {
    groups: Arc<Groups>,
    permits: Mutex<BTreeMap<NodeId, Arc<Semaphore>>>,
}

impl RevocationNotifier {
    pub(crate) fn new(groups: Arc<Groups>) -> Arc<Self> {
        Arc::new(RevocationNotifier { groups, permits: Mutex::default() })
    }

    /// Implements [`rollcall_contracts::PresenceStore::confirm_revocations`].
    pub(crate) fn confirm(
        self: &Arc<Self>,
        client_id: &ClientId,
        history: &ClaimHistory,
        displaced: Option<ReplacedClaim>,
    ) -> Option<RoutePropagation> {
        // The former owners to notify are the other nodes that have not confirmed the end of their claim yet.
        let mut claims = history.revoked.clone();
        let partition = self.groups.partition_of(client_id);
        let confirmed = self.groups.confirmed_claim_ends();
        claims.retain(|claim| claim.owner.node != self.groups.me() && !confirmed.is_confirmed(partition, claim.epoch));
        if Mutant::OnlyLastOwnerConfirms.is_on() {
            claims.retain(|claim| displaced.is_some_and(|displaced| displaced.epoch == claim.epoch));
        }

        // If this node is one of the watchers, it drops its cached location without a request.
        let mut watchers = if Mutant::WatchersNotNotified.is_on() { Vec::new() } else { history.watchers.clone() };
        let local_watchers = watchers.extract_if(.., |watcher| watcher.node == self.groups.me()).count();
        if local_watchers > 0 {
            self.groups.connections.claim_ended(client_id, NO_CLAIM, ClaimEndReason::Takeover);
        }

        if claims.is_empty() && watchers.is_empty() {
            return None;
        }

        let this = Arc::clone(self);
        let client_id = client_id.clone();
        Some(Box::pin(async move {
            let revocations = claims.into_iter().map(|claim| this.request(claim.owner, this.revoke(&client_id, claim)));
            let invalidations = watchers.into_iter().map(|watcher| {
                this.request(
                    watcher,
                    this.notify_until_confirmed(watcher.node, &client_id, NO_CLAIM, ClaimEndReason::Takeover),
                )
            });
            join(join_all(revocations), join_all(invalidations)).await;
            true
        }))
    }

    /// Runs a request to a node until it completes or the node's incarnation is retired.
    async fn request(&self, target: Owner, request: impl Future<Output = ()>) {
        let permits = Arc::clone(
            self.permits.lock().entry(target.node).or_insert_with(|| Arc::new(Semaphore::new(REQUESTS_PER_NODE_MAX))),
        );
        let _permit = permits.acquire().await;

        let until_retired = async {
            let mut applied_position = self.groups.cluster().replica().watch();
            while !self.is_retired(target) || Mutant::FencedOwnerAwaited.is_on() {
                let _ = applied_position.changed().await;
            }
        };

        tokio::select! {
            biased;
            () = until_retired => {}
            () = request => {}
        }
    }

    async fn revoke(&self, client_id: &ClientId, claim: RevokedClaim) {
        let RevokedClaim { epoch, owner, kicked } = claim;
        let reason = if kicked { ClaimEndReason::Kicked } else { ClaimEndReason::Takeover };
        self.notify_until_confirmed(owner.node, client_id, epoch, reason).await;
        self.groups.confirmed_claim_ends().record(self.groups.partition_of(client_id), epoch);
    }

    async fn notify_until_confirmed(&self, node: NodeId, client_id: &ClientId, epoch: Epoch, reason: ClaimEndReason) {
        while notify(&self.groups, node, client_id, epoch, reason, TAKEOVER_NOTIFY_TIMEOUT).await.is_err() {
            sleep(UNAVAILABLE_RETRY_DELAY).await;
        }
    }

    /// An incarnation that the local cluster state does not know yet is not retired.
    fn is_retired(&self, owner: Owner) -> bool {
        let applied = self.groups.cluster().replica().read();
        applied.state.fences().any(|(node, retired_through)| node == owner.node && retired_through >= owner.incarnation)
    }
}
