//! Notifies the former owners of a client id of a new claim, until each has confirmed it or is retired.

use crate::{
    config::{TAKEOVER_NOTIFY_TIMEOUT, UNAVAILABLE_RETRY_DELAY},
    groups::Groups,
    reads::displaced::notify,
};
use futures_util::future::join_all;
use parking_lot::Mutex;
use rollcall_contracts::{ClaimEndReason, ClaimGranted, RoutePropagation, mutants::Mutant};
use rollcall_presence::RevokedClaim;
use rollcall_types::{ClientId, NodeId, Owner};
use std::{collections::BTreeMap, sync::Arc};
use tokio::{sync::Semaphore, time::sleep};

/// When a node fails, all its clients reconnect at once. Their requests must leave most of the link's calls to Raft
/// and leases, and must not delay the requests to other nodes.
const REQUESTS_PER_NODE_MAX: usize = 512;

pub(crate) struct RevocationNotifier {
    groups: Arc<Groups>,
    permits: Mutex<BTreeMap<NodeId, Arc<Semaphore>>>,
}

impl RevocationNotifier {
    pub(crate) fn new(groups: Arc<Groups>) -> Arc<Self> {
        Arc::new(RevocationNotifier { groups, permits: Mutex::default() })
    }

    /// Implements [`rollcall_contracts::PresenceStore::confirm_revocations`].
    pub(crate) fn confirm(self: &Arc<Self>, client_id: &ClientId, granted: &ClaimGranted) -> Option<RoutePropagation> {
        let mut claims = granted.history.as_ref()?.revoked.clone();
        let (partition, confirmed) = (self.groups.partition_of(client_id), self.groups.confirmed_claim_ends());
        claims.retain(|claim| claim.owner.node != self.groups.me() && !confirmed.is_confirmed(partition, claim.epoch));
        if Mutant::OnlyLastOwnerConfirms.is_on() {
            claims.retain(|claim| granted.displaced.is_some_and(|displaced| displaced.epoch == claim.epoch));
        }
        if claims.is_empty() {
            return None;
        }
        let (this, client_id) = (Arc::clone(self), client_id.clone());
        Some(Box::pin(async move {
            let requests = claims.into_iter().map(|claim| this.request(claim.owner, this.revoke(&client_id, claim)));
            join_all(requests).await;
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
            while !self.is_retired(to) {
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
        while notify(&self.groups, owner.node, client_id, epoch, reason, TAKEOVER_NOTIFY_TIMEOUT).await.is_err() {
            sleep(UNAVAILABLE_RETRY_DELAY).await;
        }
        self.groups.confirmed_claim_ends().record(self.groups.partition_of(client_id), epoch);
    }

    /// An incarnation that the local cluster state does not know yet is not retired.
    fn is_retired(&self, owner: Owner) -> bool {
        let applied = self.groups.cluster().replica().read();
        applied.state.fences().any(|(node, retired)| node == owner.node && retired >= owner.incarnation)
    }
}
