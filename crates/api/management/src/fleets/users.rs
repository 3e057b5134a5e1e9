//! Finds the stored users that a fleet selects, but that have no device yet, and are therefore in none of its counts.

use crate::{access::user_list, call::Call};
use rollcall_api_model::FleetCounts;
use rollcall_contracts::FleetError;
use rollcall_fleets::{Fleet, Selector};
use rollcall_http_gateway::error_response::Problem;
use rollcall_resources::fleet_definitions;
use std::{collections::BTreeMap, sync::Arc};

/// Other tasks run after this many names.
const NAMES_PER_STEP: usize = 4096;

/// Sets `never_connected_users` for the fleets that select by user.
pub(crate) async fn add_to_counts(call: &Call<'_>, fleets: &mut [FleetCounts]) -> Result<(), Problem> {
    let names: Vec<&str> = fleets.iter().map(|counts| counts.fleet.as_str()).collect();
    let found = never_connected(call, &names).await?;
    for counts in fleets {
        counts.never_connected_users = found.get(&counts.fleet).map(|users| users.len() as u64);
    }

    Ok(())
}

/// Returns the sorted users for each of these fleets that selects by user.
pub(crate) async fn never_connected(call: &Call<'_>, names: &[&str]) -> Result<BTreeMap<String, Vec<String>>, Problem> {
    let resources = call.read_state(|state| state.resources().clone())?;
    let mut selected = fleet_definitions(&resources).fleets;
    selected.retain(|fleet| names.contains(&fleet.name.as_str()) && can_select_users(&fleet.selector));

    if selected.is_empty() {
        return Ok(BTreeMap::new());
    }

    let stored = user_list::client_names(call).await?;
    let fleets = Arc::clone(&call.deps.fleets);
    let search = async move {
        let mut found = BTreeMap::new();
        for Fleet { name, selector } in selected {
            found.insert(name, matching(&selector, &stored).await);
        }

        if found.values().any(|users| !users.is_empty()) {
            let with_devices = fleets.users_with_devices().await?;
            for users in found.values_mut() {
                users.retain(|user| !with_devices.contains(user));
            }
        }

        Ok::<_, FleetError>(found)
    };

    Ok(call.worker.scan_fleets(search).await??)
}

/// A user without a device has no properties.
fn can_select_users(selector: &Selector) -> bool {
    !selector.users.is_empty() && selector.properties.is_empty()
}

/// The client id is still unknown, so the user's name stands for it. Otherwise a fleet of `acme-*` clients with any
/// user would reveal all users.
async fn matching(selector: &Selector, stored: &[String]) -> Vec<String> {
    let mut users = Vec::new();
    for chunk in stored.chunks(NAMES_PER_STEP) {
        users.extend(chunk.iter().filter(|name| selector.matches_client(name, Some(name.as_str()))).cloned());
        tokio::task::yield_now().await;
    }

    users
}
