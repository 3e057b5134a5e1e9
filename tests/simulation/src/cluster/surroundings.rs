//! What a member asks of the parts that are not simulated. Everybody may do everything, without a quota; no message leaves its
//! node; no member objects to another.

use async_trait::async_trait;
use rollcall_cluster::RejoinRejection;
use rollcall_contracts::{
    Account, Admission, AuthError, CapacityUsage, ConditionCheck, ConnectPermission, EnqueueFuture, Explanation,
    FanOut, InboxRouteSink, NodeDelivery, PeerPublisher, PendingAcks, PerCapacity, PerRate, PermissionRequest,
    PresentedCredentials, QuotaGranted, QuotaRefusal, QuotaShare, RateLimitedPacket, RateUsage, RoutePropagation,
    SourceAddress, UnservedGroup,
};
use rollcall_serving::OtherMembers;
use rollcall_types::{ClientId, Destination, InboxGroup, Incarnation, Message, NodeId, QoS};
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
    async fn authenticate_mqtt(&self, _: &PresentedCredentials<'_>) -> Result<Arc<Account>, AuthError> {
        Ok(Arc::new(Account::anonymous()))
    }
    fn authenticate_bearer(&self, _: &[u8], _: SourceAddress) -> Result<Arc<Account>, AuthError> {
        Err(AuthError::Rejected)
    }
    fn may_connect(&self, _: &Account, _: Option<&str>, _: SourceAddress) -> ConnectPermission {
        ConnectPermission::Allowed
    }
    fn is_action_allowed(&self, _: &Account, _: &PermissionRequest<'_>) -> bool {
        true
    }
    fn explain(&self, _: &Account, _: &PermissionRequest<'_>) -> Explanation {
        Explanation { allowed: true, decided_by: "default", rule: None }
    }
    fn account_exists(&self, _: &Account) -> bool {
        true
    }
    fn access_version(&self) -> u64 {
        1
    }
    fn charge(&self, _: u32) -> Result<(), QuotaRefusal> {
        Ok(())
    }
    fn charge_with_debt(&self, _: u32) {}
    fn admit(&self, _: RateLimitedPacket) -> Result<(), QuotaRefusal> {
        Ok(())
    }
    fn bind_account(&self) -> bool {
        false
    }
}

impl QuotaShare for Surroundings {
    fn report(&self) -> PerRate<Option<RateUsage>> {
        PerRate::default()
    }
    fn report_capacities(&self) -> PerCapacity<CapacityUsage> {
        PerCapacity::default()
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
    fn set_inbox_index(&self, _: InboxGroup, _: rollcall_types::LogIndex) {}

    fn set_inbox_routes(&self, _: InboxGroup, _: &[rollcall_inbox::Route]) {}
}

impl PeerPublisher for Surroundings {
    fn plan_fan_out(&self, _: &str, _: QoS, _: u64, _: &dyn ConditionCheck) -> FanOut {
        FanOut::local_only()
    }
    fn plan_event_fan_out(&self, _: &str, _: &ClientId, _: &dyn ConditionCheck) -> FanOut {
        FanOut::local_only()
    }
    fn choose_next_destination(&self, _: &UnservedGroup) -> Option<Destination> {
        None
    }
    fn member_destinations(&self, _: &str) -> Vec<(Destination, bool)> {
        Vec::new()
    }
    fn inbox_routes_pending(&self) -> Option<RoutePropagation> {
        None
    }
    fn publish_to_peers(&self, _: Arc<Message>, _: Vec<(NodeId, NodeDelivery)>) {}
    fn publish(self: Arc<Self>, _: Arc<Message>, _: FanOut) -> EnqueueFuture {
        PendingAcks::none().into_ready()
    }
    fn has_no_remote_targets(&self, _: &FanOut) -> bool {
        true
    }
}

#[async_trait]
impl OtherMembers for Surroundings {
    async fn wait_until_accepted(&self) -> Result<(), RejoinRejection> {
        Ok(())
    }
    async fn current_rejection(&self) -> Option<RejoinRejection> {
        None
    }
    async fn wait_for_routes(&self, _: Incarnation) {}
}
