//! Plans changes of identities against the stored ones and the devices' last logins. Every way to change an identity
//! uses it.

use super::{
    effects::{CLIENT_CONCURRENCY, Changes, STATUS_BATCH_MAX, with_retries},
    harm::{self, Effect, Login, Tally},
    leading_zeros::find_shortened,
};
use crate::call::Call;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use rollcall_api_model::ChangeFinding;
use rollcall_contracts::{ControlError, OnlineStatus};
use rollcall_fleets::Fleet;
use rollcall_http_gateway::error_response::Problem;
use rollcall_identities::{Identity, IdentityChange, IdentityOutcome, IdentityState, PROPERTIES_MAX};
use rollcall_resources::{FleetKind, ResourceSnapshot};
use rollcall_types::ClientId;
use std::collections::BTreeMap;

/// What one change would do.
pub(super) struct Planned {
    pub(super) outcome: IdentityOutcome,
    /// Set only if the change updates it.
    pub(super) stored: Option<Identity>,
    /// Why the change cannot be applied.
    pub(super) conflict: Option<String>,
    pub(super) effects: Vec<Effect>,
}

/// What is known about one changed identity.
struct Facts {
    before: Option<Identity>,
    after: Identity,
    /// The user of the last login. It is read only if the change can depend on it.
    username: Option<Box<str>>,
    is_online: bool,
}

pub(super) fn findings(changes: &Changes, planned: &[Planned]) -> Vec<ChangeFinding> {
    let mut tally = Tally::default();
    for ((client_id, _), planned) in changes.iter().zip(planned) {
        tally.add(client_id, &planned.effects);
    }

    tally.findings()
}

/// Returns one entry for each change.
pub(super) async fn of(call: &Call<'_>, changes: &Changes) -> Result<Vec<Planned>, Problem> {
    let fleets = ResourceSnapshot::new(call.read_state(|state| state.resources().clone())?).compiled::<FleetKind>();

    let mut planned = Vec::with_capacity(changes.len());
    for batch in changes.chunks(STATUS_BATCH_MAX) {
        planned.extend(call.in_runtime(of_batch(call, batch, &fleets)).await?);

        // A local replica can respond without waiting, and this thread serves other requests too.
        tokio::task::yield_now().await;
    }

    Ok(planned)
}

async fn of_batch(call: &Call<'_>, changes: &Changes, fleets: &[Fleet]) -> Result<Vec<Planned>, Problem> {
    let deps = call.deps;
    let (outcomes, _) = with_retries(|| deps.identities.preview(changes.to_vec())).await?;

    let is_changed = |at: &usize| matches!(outcomes[*at], IdentityOutcome::Created | IdentityOutcome::Updated);
    let changed: Vec<usize> = (0..outcomes.len()).filter(is_changed).collect();

    let mut planned: Vec<Planned> = changes.iter().zip(&outcomes).map(without_effects).collect();
    if changed.is_empty() {
        return Ok(planned);
    }

    let client_ids: Vec<ClientId> = changed.iter().map(|at| changes[*at].0.clone()).collect();
    let (statuses, _) = with_retries(|| deps.queries.statuses(client_ids.clone())).await?;

    let is_new =
        |(at, status): &(&usize, &OnlineStatus)| outcomes[**at] == IdentityOutcome::Created && status.epoch.is_none();
    let new_ids = Vec::from_iter(changed.iter().zip(&statuses).filter(is_new).map(|(at, _)| &changes[*at].0));
    let shortened = find_shortened(call, &new_ids).await?;

    let reads = stream::iter(changed.iter().zip(statuses)).map(|(at, status)| {
        let is_stored = outcomes[*at] == IdentityOutcome::Updated;
        with_retries(move || read_facts(call, &changes[*at], is_stored, status.epoch.is_some()))
    });
    let all_facts: Vec<(Option<Facts>, bool)> = reads.buffered(CLIENT_CONCURRENCY).try_collect().await?;
    let all_facts: Vec<(usize, Facts)> =
        changed.into_iter().zip(all_facts).filter_map(|(at, (facts, _))| Some((at, facts?))).collect();

    let keys = keys_in_use(call, all_facts.iter().map(|(at, facts)| (&changes[*at].0, facts))).await;
    let rules = deps.admission.client_id_rules();
    let mut displaced = Vec::new();
    for (at, facts) in all_facts {
        let (client_id, change) = &changes[at];
        let login = facts.username.as_deref().map(|username| Login { username, key: keys.get(client_id).copied() });
        let lockout = login.and_then(|it| harm::lockout(rules, client_id, (facts.before.as_ref(), &facts.after), it));

        // A device with a token has its client id as its user name, and resumes that user's session.
        let is_own_name = facts.username.as_deref() == Some(client_id.as_str());
        if lockout == Some(Effect::NamesOtherUser) || (lockout == Some(Effect::Reserved) && !is_own_name) {
            displaced.push(at);
        }

        planned[at].effects = facts.effects(client_id, fleets);
        planned[at].effects.extend(lockout);
        planned[at].effects.extend(shortened.contains(client_id).then_some(Effect::ZerosLost));
        planned[at].conflict = facts.misspelled_label(change);
        planned[at].stored = facts.before;
    }

    let checks = stream::iter(&displaced).map(|at| has_session(call, &changes[*at].0));
    let sessions: Vec<bool> = checks.buffered(CLIENT_CONCURRENCY).try_collect().await?;
    for (at, has_session) in displaced.into_iter().zip(sessions) {
        planned[at].effects.extend(has_session.then_some(Effect::SessionLost));
    }

    Ok(planned)
}

fn without_effects(((client_id, _), outcome): (&(ClientId, IdentityChange), &IdentityOutcome)) -> Planned {
    let conflict = (*outcome == IdentityOutcome::TooManyProperties).then(|| too_many_labels(client_id));
    Planned { outcome: *outcome, stored: None, conflict, effects: Vec::new() }
}

pub(super) fn too_many_labels(client_id: &ClientId) -> String {
    format!("with its stored properties, {:?} would have more than {PROPERTIES_MAX}", client_id.as_str())
}

/// Returns `None` if the change leaves no identity.
async fn read_facts(
    call: &Call<'_>,
    (client_id, change): &(ClientId, IdentityChange),
    is_stored: bool,
    has_record: bool,
) -> Result<Option<Facts>, Problem> {
    let before = if is_stored { call.deps.identities.get(client_id).await? } else { None };
    let Some(after) = IdentityState::result_of(client_id, before.clone(), change.clone()) else { return Ok(None) };

    let only_adds_labels = before.is_none() && after.enabled && after.username.is_none() && !after.has_keys();
    let client = match has_record && !only_adds_labels {
        true => call.deps.queries.presence(client_id.clone()).await?.client,
        false => None,
    };

    let is_online = client.as_ref().is_some_and(|client| client.facts.online());
    Ok(Some(Facts { before, after, username: client.map(|client| client.facts.username), is_online }))
}

/// Only its node knows which key a connected device uses.
async fn keys_in_use<'a>(
    call: &Call<'_>,
    devices: impl Iterator<Item = (&'a ClientId, &'a Facts)>,
) -> BTreeMap<ClientId, usize> {
    let may_lose_key = |(client_id, facts): &(&ClientId, &Facts)| {
        let known = facts.before.as_ref().zip(facts.username.as_deref()).filter(|_| facts.is_online);
        known.is_some_and(|(before, username)| {
            harm::may_lose_key(client_id, before, &facts.after, Login { username, key: None })
        })
    };

    let client_ids: Vec<ClientId> = devices.filter(may_lose_key).map(|(client_id, _)| client_id.clone()).collect();
    if client_ids.is_empty() {
        return BTreeMap::new();
    }

    call.deps.clients.keys_in_use(client_ids).await.into_iter().collect()
}

async fn has_session(call: &Call<'_>, client_id: &ClientId) -> Result<bool, Problem> {
    match call.deps.clients.persistent_session(client_id).await {
        Ok(_) => Ok(true),
        Err(ControlError::NoSession | ControlError::NotConnected) => Ok(false),
        Err(error) => Err(error.into()),
    }
}

impl Facts {
    /// Returns the effects that do not depend on how the device logs in.
    fn effects(&self, client_id: &ClientId, fleets: &[Fleet]) -> Vec<Effect> {
        let Facts { before, after, username, .. } = self;
        let was_usable = before.as_ref().map_or(username.is_some(), |before| before.enabled);
        let mut effects = Vec::from_iter((was_usable && !after.enabled).then_some(Effect::Disabled));

        let Some(before) = before else {
            effects.push(Effect::Created);
            return effects;
        };

        effects.push(Effect::Updated);
        if before.properties.iter().any(|(name, _)| after.properties.iter().all(|(kept, _)| kept != name)) {
            effects.push(Effect::LabelsRemoved);
        }

        let is_member = |fleet: &Fleet, identity: &Identity| {
            let user = username.as_deref().or(identity.username.as_deref());
            fleet.selector.matches(client_id, user, Some(&identity.properties))
        };
        let left = fleets.iter().filter(|fleet| is_member(fleet, before) && !is_member(fleet, after));
        effects.extend(left.map(|fleet| Effect::FleetLeft(fleet.name.clone())));
        effects
    }

    /// A merge would keep the outdated value under the stored name.
    fn misspelled_label(&self, change: &IdentityChange) -> Option<String> {
        if !matches!(change, IdentityChange::Merge(_) | IdentityChange::PutWithUsername { merge: true, .. }) {
            return None;
        }

        let stored = &self.before.as_ref()?.properties;
        let mut added = self.after.properties.iter().filter(|(name, _)| stored.iter().all(|(old, _)| old != name));
        added.find_map(|(name, _)| {
            let (old, _) = stored.iter().find(|(old, _)| old.eq_ignore_ascii_case(name))?;
            Some(format!("{name:?} is stored as {old:?}, and property names are case-sensitive"))
        })
    }
}
