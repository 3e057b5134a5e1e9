//! Finds the devices that a changed selector removes from their fleet.

use super::{ChangeSet, Live, QUOTED_MAX, identities::visit_identities, not_checked, quoted, resources::about};
use rollcall_api_model::ChangeFinding;
use rollcall_cluster::Resources;
use rollcall_fleets::{DeviceQuery, Selector};
use rollcall_resources::{FleetKind, ResourceKind as _, ResourceSnapshot};
use rollcall_types::ClientId;
use std::{collections::BTreeSet, ops::ControlFlow};

const PAGE_ROWS: usize = 1_000;

pub(super) async fn of(live: &Live, changes: &ChangeSet) -> Vec<ChangeFinding> {
    let mut findings = Vec::new();
    for key in changes.resource_keys.iter().filter(|key| key.kind == FleetKind::PATH) {
        let selector = |resources: &Resources| {
            let fleets = ResourceSnapshot::new(resources.clone()).compiled::<FleetKind>();
            fleets.iter().find(|fleet| fleet.name == key.name).map(|fleet| fleet.selector.clone())
        };
        let both = selector(&changes.resources.before).zip(selector(&changes.resources.after));
        let Some((before, after)) = both.filter(|(before, after)| before != after) else { continue };

        match leaving(live, &key.name, &before, &after).await {
            Some(ids) if ids.is_empty() => {}
            Some(ids) => {
                let examples = quoted(ids.iter().take(QUOTED_MAX + 1).map(ClientId::as_str));
                let message = format!("it loses devices ({}) with their alerts: {examples}", ids.len());
                findings.push(about(key, "fleet_narrowed", message));
            }
            None => findings.push(not_checked(&key.kind, &key.name, "the devices that leave it")),
        }
    }

    findings
}

/// Reads the labels and the user of a member only if the selector's demands on them have changed.
async fn leaving(live: &Live, fleet: &str, before: &Selector, after: &Selector) -> Option<Vec<ClientId>> {
    let mut labelled = None;
    if !after.properties.iter().all(|wanted| before.properties.contains(wanted)) {
        let ids = labelled.insert(BTreeSet::new());
        visit_identities(live, |client_id, identity| {
            ids.extend(after.properties.iter().all(|one| identity.properties.contains(one)).then_some(client_id));
            ControlFlow::Continue(())
        })
        .await?;
    }

    let needs_user = !after.users.is_empty() && after.users != before.users;
    let changed = Selector { users: if needs_user { after.users.clone() } else { Vec::new() }, ..after.clone() };

    let mut leaving = Vec::new();
    let mut query = DeviceQuery { fleet: fleet.to_owned(), limit: PAGE_ROWS, ..DeviceQuery::default() };
    loop {
        let page = live.query(live.deps.fleets.devices(query.clone())).await?;
        query.after = page.next_cursor();

        for client_id in page.into_items().into_iter().map(|device| device.client_id) {
            let user = if needs_user { user_of(live, &client_id).await? } else { None };
            let has_labels = labelled.as_ref().is_none_or(|ids| ids.contains(&client_id));
            if !has_labels || !changed.matches_client(client_id.as_str(), user.as_deref()) {
                leaving.push(client_id);
            }
        }

        if query.after.is_none() {
            return Some(leaving);
        }
    }
}

/// A device that has never connected has the user that its identity names.
async fn user_of(live: &Live, client_id: &ClientId) -> Option<Option<String>> {
    if let Some(client) = live.query(live.deps.queries.presence(client_id.clone())).await?.client {
        return Some(Some(client.facts.username.into()));
    }

    let identity = live.query(live.deps.identities.get(client_id)).await?;
    Some(identity.and_then(|identity| identity.username.as_deref().map(str::to_owned)))
}
