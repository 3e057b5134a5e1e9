//! What a member asks of the parts that are not simulated. Everybody may do everything, without a quota; no message leaves its
//! node; no member objects to another.

use async_trait::async_trait;
use rollcall_cluster::Objection;
use rollcall_contracts::{
    Account, Admission, Announced, Asked, AuthError, ConnectPermission, Explanation, FanOut, InboxRouteSink, LevelUse,
    NodeDelivery, OfCapacities, OfRates, PeerPublisher, PendingAcks, Presented, QueryRefusal, Queueing, QuotaGranted,
    QuotaShare, QuotaUse, Rated, SourceAddress, Unserved,
};
use rollcall_serving::OtherMembers;
use rollcall_types::{ClientId, Home, InboxGroup, Incarnation, Message, NodeId, QoS};
use std::sync::Arc;

pub(super) struct Surroundings;

#[async_trait]
impl Admission for Surroundings {
    fn cached_basic(&self, _: &[u8]) -> Option<Arc<Account>> {
        None
    }
    async fn authenticate_basic(&self, _: Option<&[u8]>, _: SourceAddress) -> Result<Arc<Account>, AuthError> {
        Err(AuthError::Rejected)
    }
    async fn authenticate_mqtt(&self, _: &Presented<'_>) -> Result<Arc<Account>, AuthError> {
        Ok(Arc::new(Account::anonymous()))
    }
    fn authenticate_bearer(&self, _: &[u8], _: SourceAddress) -> Result<Arc<Account>, AuthError> {
        Err(AuthError::Rejected)
    }
    fn may_connect(&self, _: &Account, _: Option<&str>, _: SourceAddress) -> ConnectPermission {
        ConnectPermission::Allowed
    }
    fn may(&self, _: &Account, _: &Asked<'_>) -> bool {
        true
    }
    fn explain(&self, _: &Account, _: &Asked<'_>) -> Explanation {
        Explanation { allowed: true, by: "default", rule: None }
    }
    fn is_known(&self, _: &Account) -> bool {
        true
    }
    fn access_version(&self) -> u64 {
        1
    }
    fn charge(&self, _: u32) -> Result<(), QueryRefusal> {
        Ok(())
    }
    fn owe(&self, _: u32) {}
    fn admit(&self, _: Rated) -> Result<(), QueryRefusal> {
        Ok(())
    }
    fn bind_account(&self) -> bool {
        false
    }
}

impl QuotaShare for Surroundings {
    fn report(&self) -> OfRates<Option<QuotaUse>> {
        OfRates::default()
    }
    fn report_capacities(&self) -> OfCapacities<LevelUse> {
        OfCapacities::default()
    }
    fn apply_grant(&self, _: QuotaGranted) -> bool {
        false
    }
    fn is_starved(&self) -> bool {
        false
    }
    fn revoke(&self) {}
}

impl InboxRouteSink for Surroundings {
    fn set_inbox_routes(&self, _: InboxGroup, _: &[rollcall_inbox::Route]) {}
}

impl PeerPublisher for Surroundings {
    fn spread(&self, _: &str, _: QoS, _: u64) -> FanOut {
        FanOut::here()
    }
    fn spread_about(&self, _: &str, _: &ClientId) -> FanOut {
        FanOut::here()
    }
    fn choose_again(&self, _: &Unserved) -> Option<Home> {
        None
    }
    fn member_homes(&self, _: &str) -> Vec<(Home, bool)> {
        Vec::new()
    }
    fn inbox_routes_pending(&self) -> Option<Announced> {
        None
    }
    fn publish_to_peers(&self, _: Arc<Message>, _: Vec<(NodeId, NodeDelivery)>) {}
    fn publish(self: Arc<Self>, _: Arc<Message>, _: FanOut) -> Queueing {
        PendingAcks::none().queued()
    }
    fn concerns_nobody(&self, _: &FanOut) -> bool {
        true
    }
}

#[async_trait]
impl OtherMembers for Surroundings {
    async fn introduce(&self) -> Result<(), Objection> {
        Ok(())
    }
    async fn objection(&self) -> Option<Objection> {
        None
    }
    async fn routes_known(&self, _: Incarnation) {}
}
