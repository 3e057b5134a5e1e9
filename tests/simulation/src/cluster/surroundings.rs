//! Stands in for admission and quotas, which are not simulated: there is no limit, and a script can deny one topic.

use crate::world::node::Policy;
use async_trait::async_trait;
use parking_lot::Mutex;
use rollcall_contracts::{
    Account, Admission, AuthError, CapacityUsage, ClientIdRules, ConnectPermission, Explanation, PerCapacity, PerRate,
    PermissionRequest, PresentedCredentials, QuotaGranted, QuotaRefusal, QuotaShare, RateLimitedPacket, RateUsage,
    SourceAddress,
};
use std::sync::Arc;

pub(super) struct Surroundings(pub(super) Arc<Mutex<Policy>>);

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
    fn is_action_allowed(&self, _: &Account, request: &PermissionRequest<'_>) -> bool {
        self.0.lock().denied.as_deref() != Some(request.resource)
    }
    fn explain(&self, _: &Account, _: &PermissionRequest<'_>) -> Explanation {
        Explanation { allowed: true, decided_by: "default", rule: None }
    }
    fn account_exists(&self, _: &Account) -> bool {
        true
    }
    fn access_version(&self) -> u64 {
        1 + self.0.lock().version
    }
    fn charge(&self, _: u32) -> Result<(), QuotaRefusal> {
        Ok(())
    }
    fn charge_with_debt(&self, _: u32) {}
    fn admit(&self, _: RateLimitedPacket) -> Result<(), QuotaRefusal> {
        Ok(())
    }
    fn client_id_rules(&self) -> ClientIdRules {
        ClientIdRules { bind_account: false, identities_reserve: false }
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
