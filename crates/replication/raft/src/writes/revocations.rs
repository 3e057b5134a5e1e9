//! Notifies the former owners and the watchers of a client id of a new claim, until each has confirmed it or is retired.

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
        let mut claims = history.revoked.clone();
        let (partition, confirmed) = (self.groups.partition_of(client_id), self.groups.confirmed_claim_ends());
        claims.retain(|claim| claim.owner.node != self.groups.me() && !confirmed.is_confirmed(partition, claim.epoch));
        if Mutant::OnlyLastOwnerConfirms.is_on() {
            claims.retain(|claim| displaced.is_some_and(|displaced| displaced.epoch == claim.epoch));
        }
        let mut watchers = if Mutant::WatchersNotNotified.is_on() { Vec::new() } else { history.watchers.clone() };
        if watchers.extract_if(.., |watcher| watcher.node == self.groups.me()).count() > 0 {
            self.groups.connections.claim_ended(client_id, NO_CLAIM, ClaimEndReason::Takeover);
        }
        if claims.is_empty() && watchers.is_empty() {
            return None;
        }
        let (this, client_id) = (Arc::clone(self), client_id.clone());
        Some(Box::pin(async move {
            let requests = claims.into_iter().map(|claim| this.request(claim.owner, this.revoke(&client_id, claim)));
            let invalidations = watchers.into_iter().map(|watcher| {
                this.request(
                    watcher,
                    this.notify_until_confirmed(watcher.node, &client_id, NO_CLAIM, ClaimEndReason::Takeover),
                )
            });
            join(join_all(requests), join_all(invalidations)).await;
            true
        }))
    }

    /// Runs a request to a node until it completes or the node's incarnation is retired.
    async fn request(&self, to: Owner, request: impl Future<Output = ()>) {
        let permits = Arc::clone(
            self.permits.lock().entry(to.node).or_insert_with(|| Arc::new(Semaphore::new(REQUESTS_PER_NODE_MAX))),
        );
        let _permit = permits.acquire().await;
        let retired = async {
            let mut position = self.groups.cluster().replica().watch();
            while !self.is_retired(to) || Mutant::FencedOwnerAwaited.is_on() {
                let _ = position.changed().await;
            }
        };
        tokio::select! {
            biased;
            () = retired => {}
            () = request => {}
        }
    }

    async fn revoke(&self, client_id: &ClientId, RevokedClaim { epoch, owner, kicked }: RevokedClaim) {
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
        applied.state.fences().any(|(node, retired)| node == owner.node && retired >= owner.incarnation)
    }
}
