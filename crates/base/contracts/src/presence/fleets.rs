//! The interface to the fleets and alerts of the whole cluster, and the encoding of alerts in the feeds.

use crate::presence::store::StatusError;
use async_trait::async_trait;
use rollcall_fleets::{
    Alert, AlertChange, AlertQuery, ClientFleets, DeviceQuery, FleetCounts, FleetSummaries, FleetSummary, ListedDevice,
    Page, Retirement, RollCall, RollCallQuery, Selector,
};
use rollcall_presence::{FeedEntry, Transition};
use rollcall_types::ClientId;
use std::collections::BTreeSet;

const ALERT_BYTES_TYPICAL: usize = 256;

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum FleetError {
    #[error("the fleet does not exist")]
    UnknownFleet,
    #[error("the fleet was just created or changed, and its devices are still being counted; retry in a moment")]
    Backfilling,
    /// A partition did not respond in time. Some devices may have been retired.
    #[error(transparent)]
    Unavailable(#[from] StatusError),
}

/// Each result includes all partitions, and every change that was acknowledged before the call.
#[async_trait]
pub trait Fleets: Send + Sync + 'static {
    /// Returns true if this node knows of a fleet. It contacts no other node.
    fn has_fleets(&self) -> bool;

    /// Returns all fleets. One that is still being counted has no counts.
    async fn summaries(&self) -> Result<FleetSummaries, FleetError>;

    /// Returns one fleet, always with counts.
    async fn summary(&self, fleet: &str) -> Result<FleetSummary, FleetError>;

    /// Counts each device that is in at least one of these fleets once. It scans all members.
    async fn count_union(&self, fleets: &BTreeSet<String>) -> Result<FleetCounts, FleetError>;

    async fn devices(&self, query: DeviceQuery) -> Result<Page<ListedDevice>, FleetError>;

    /// Scans all members.
    async fn roll_call(&self, query: RollCallQuery) -> Result<RollCall, FleetError>;

    /// Returns the users that a client record or a device identity names. It scans all of them, and needs the same
    /// format as [`Self::roll_call`].
    async fn users_with_devices(&self) -> Result<BTreeSet<String>, FleetError>;

    async fn alerts(&self, query: AlertQuery) -> Result<Page<Alert>, FleetError>;

    async fn of_client(&self, client_id: &ClientId) -> Result<ClientFleets, FleetError>;

    /// Returns for each client whether it is now a member of one of these fleets. If it comes with a user, that fleet
    /// must select this user too.
    async fn are_members(
        &self,
        fleets: &BTreeSet<String>,
        clients: &[(&ClientId, Option<&str>)],
    ) -> Result<Vec<bool>, FleetError>;

    /// Returns the parts of a selector, by default the fleet's own, that no member matches. It may scan all members.
    async fn unmatched(&self, fleet: &str, selector: Option<Selector>) -> Result<Selector, FleetError>;

    /// Removes members that are not online from all their fleets until they connect, and returns their number.
    async fn retire(&self, fleet: &str, devices: Retirement) -> Result<u64, FleetError>;

    /// Removes a client from all its fleets until its next connect, even if it is online.
    async fn retire_client(&self, client_id: &ClientId) -> Result<(), FleetError>;

    /// Retires a client that is not online, and deletes its record unless it has a session.
    async fn forget_client(&self, client_id: &ClientId) -> Result<(), FleetError>;
}

/// Returns the content of a [`Transition::Alert`].
#[must_use]
pub fn encode_alert_change(change: &AlertChange) -> Box<[u8]> {
    postcard::serialize_with_flavor(change, Vec::with_capacity(ALERT_BYTES_TYPICAL))
        .unwrap_or_default()
        .as_slice()
        .into()
}

/// Returns `None` unless the entry raises or clears an alert.
#[must_use]
pub fn alert_change_of(entry: &FeedEntry) -> Option<AlertChange> {
    let Transition::Alert(bytes) = &entry.transition else { return None };
    postcard::from_bytes(bytes).ok()
}
