//! The gauges of fleets. They are read during the scrape and never stored, so they cannot be stale or outlive a fleet.

use crate::{config::Dependencies, data_plane::fleets::responses::alerts_of, in_runtime::InRuntime};
use metrics::{describe_gauge, gauge};
use rollcall_contracts::Membership;
use rollcall_fleets::{AlertCounts, FleetCounts, FleetSummaries};
use std::{pin::pin, time::Duration};

const FLEET_DEVICES: &str = "rollcall_fleet_devices";
const FLEET_ALERTS: &str = "rollcall_fleet_alerts";

/// A partition without a quorum must not make the scrape of the node's own metrics time out.
const READ_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the counts on one node of the cluster only, so that a sum over all nodes is correct.
pub(crate) async fn read(deps: &Dependencies) -> Option<FleetSummaries> {
    if !deps.fleets.has_fleets() || !leads_cluster(&*deps.membership) {
        return None;
    }
    let future = pin!(deps.fleets.summaries());
    tokio::time::timeout(READ_TIMEOUT, InRuntime { runtime: &deps.runtime, future }).await.ok()?.ok()
}

fn leads_cluster(membership: &dyn Membership) -> bool {
    let leader = membership.leader();
    let name = membership.local_node_name();
    membership.members().iter().any(|member| Some(member.id) == leader && member.name == name)
}

pub(crate) fn record(summaries: &FleetSummaries) {
    describe_gauge!(FLEET_DEVICES, "devices of a fleet; only on the cluster's leader, and absent while unknown");
    describe_gauge!(FLEET_ALERTS, "open alerts of a rule; only on the cluster's leader, and absent while unknown");

    for (fleet, summary) in &summaries.fleets {
        let Some(FleetCounts { online, offline, never_connected }) = summary.counts else { continue };
        gauge!(FLEET_DEVICES, "fleet" => fleet.clone(), "state" => "online").set(online as f64);
        gauge!(FLEET_DEVICES, "fleet" => fleet.clone(), "state" => "offline").set(offline as f64);
        gauge!(FLEET_DEVICES, "fleet" => fleet.clone(), "state" => "never_connected").set(never_connected as f64);

        for (rule, alerts) in &summary.rules {
            let AlertCounts { open, muted } = alerts_of(alerts);
            let others = open.saturating_sub(muted);
            gauge!(FLEET_ALERTS, "fleet" => fleet.clone(), "rule" => rule.clone(), "muted" => "true").set(muted as f64);
            gauge!(FLEET_ALERTS, "fleet" => fleet.clone(), "rule" => rule.clone(), "muted" => "false")
                .set(others as f64);
        }
    }
}
