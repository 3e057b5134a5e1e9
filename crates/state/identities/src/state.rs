//! The identities of one partition: applies changes and serves queries.

use crate::{Identity, IdentityChange, IdentityCommand, IdentityOutcome, IdentityUpdate, PROPERTIES_MAX, Precondition};
use rollcall_search::{SearchText, SortedMap};
use rollcall_types::ClientId;
use serde::{Deserialize, Serialize};
use std::ops::Bound;

/// A page ends when it reaches this size. Its last identity may exceed the limit.
const PAGE_BYTES_MAX: usize = 512 << 10;
/// One step of a search compares this many client ids, so that it delays no log entry for long.
const SEARCH_STEP_IDS_MAX: usize = 20_000;

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct IdentityState {
    by_client: SortedMap<ClientId, Identity>,
    bytes: u64,
}

/// The result of one command.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct AppliedChanges {
    /// One outcome per change.
    pub outcomes: Vec<IdentityOutcome>,
    /// The clients whose identity was enabled and is now disabled or deleted. Their connections must end.
    pub revoked: Vec<ClientId>,
}

/// Selects identities in the order of their client ids.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct IdentityPageQuery {
    pub prefix: String,
    /// Only client ids greater than this one.
    pub after: String,
    /// The number of matching identities to skip.
    pub skip: u64,
    pub limit: u32,
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct IdentityPage {
    pub identities: Vec<(ClientId, Identity)>,
    pub has_more: bool,
    /// The number of all identities in the partition.
    pub total: u64,
}

enum UsernameUpdate {
    Keep,
    Set(Option<String>),
}

impl IdentityState {
    /// Applies the changes in order. `now_ms` is the Unix time of the log entry.
    pub fn apply(&mut self, now_ms: u64, command: IdentityCommand) -> AppliedChanges {
        let mut applied = AppliedChanges::default();
        for (client_id, change) in command.changes {
            let was_enabled = self.is_enabled(&client_id);
            applied.outcomes.push(match change {
                IdentityChange::Put(update) => {
                    self.put(&client_id, update, UsernameUpdate::Keep, now_ms, command.bytes_max)
                }
                IdentityChange::Merge(update) => {
                    let update = update.merged_with(self.get(&client_id));
                    self.put(&client_id, update, UsernameUpdate::Keep, now_ms, command.bytes_max)
                }
                IdentityChange::PutWithUsername { update, merge, username } => {
                    let update = if merge { update.merged_with(self.get(&client_id)) } else { update };
                    self.put(&client_id, update, UsernameUpdate::Set(username), now_ms, command.bytes_max)
                }
                IdentityChange::Restore(identity) => self.insert(&client_id, identity),
                IdentityChange::Delete => self.remove(&client_id),
            });

            if was_enabled && !self.is_enabled(&client_id) {
                applied.revoked.push(client_id);
            }
        }

        applied
    }

    /// Returns the outcomes that the changes would have now, without the size limit.
    #[must_use]
    pub fn preview(&self, changes: Vec<(ClientId, IdentityChange)>) -> Vec<IdentityOutcome> {
        let affected =
            changes.iter().filter_map(|(client_id, _)| Some((client_id.clone(), self.get(client_id)?.clone())));
        let mut copy = IdentityState { by_client: affected.collect(), bytes: self.bytes };
        copy.apply(0, IdentityCommand { bytes_max: u64::MAX, changes }).outcomes
    }

    /// Returns the identity that the change makes of the stored one, without the size limit.
    #[must_use]
    pub fn result_of(client_id: &ClientId, stored: Option<Identity>, change: IdentityChange) -> Option<Identity> {
        let restore = stored.map(IdentityChange::Restore);
        let changes = restore.into_iter().chain([change]).map(|change| (client_id.clone(), change)).collect();

        let mut copy = IdentityState::default();
        copy.apply(0, IdentityCommand { bytes_max: u64::MAX, changes });
        copy.by_client.remove(client_id)
    }

    fn put(
        &mut self,
        client_id: &ClientId,
        update: IdentityUpdate,
        username: UsernameUpdate,
        now_ms: u64,
        bytes_max: u64,
    ) -> IdentityOutcome {
        let stored = self.by_client.get(client_id);
        match (update.only_if, stored) {
            (Precondition::Absent, Some(_)) => return IdentityOutcome::AlreadyExists,
            (Precondition::Tagged(tag), Some(stored)) if stored.tag() != tag => return IdentityOutcome::AlreadyExists,
            (Precondition::Present | Precondition::Tagged(_), None) => return IdentityOutcome::NotFound,
            _ => {}
        }

        let mut identity = update.resolve(stored, now_ms);
        if let UsernameUpdate::Set(username) = username {
            identity.username = username;
        }

        let growth = size(client_id, Some(&identity)).saturating_sub(size(client_id, stored));
        if stored == Some(&identity) {
            IdentityOutcome::Unchanged
        } else if identity.properties.len() > PROPERTIES_MAX {
            IdentityOutcome::TooManyProperties
        } else if growth > 0 && self.bytes.saturating_add(growth) > bytes_max {
            IdentityOutcome::Full
        } else {
            self.insert(client_id, identity)
        }
    }

    fn insert(&mut self, client_id: &ClientId, identity: Identity) -> IdentityOutcome {
        self.bytes = self.bytes.saturating_add(size(client_id, Some(&identity)));
        let replaced = self.by_client.insert(client_id.clone(), identity);
        self.bytes = self.bytes.saturating_sub(size(client_id, replaced.as_ref()));
        if replaced.is_some() { IdentityOutcome::Updated } else { IdentityOutcome::Created }
    }

    fn remove(&mut self, client_id: &ClientId) -> IdentityOutcome {
        let removed = self.by_client.remove(client_id);
        self.bytes = self.bytes.saturating_sub(size(client_id, removed.as_ref()));
        if removed.is_some() { IdentityOutcome::Deleted } else { IdentityOutcome::NotFound }
    }

    fn is_enabled(&self, client_id: &ClientId) -> bool {
        self.get(client_id).is_some_and(|identity| identity.enabled)
    }

    #[must_use]
    pub fn get(&self, client_id: &ClientId) -> Option<&Identity> {
        self.by_client.get(client_id)
    }

    /// Iterates over the client ids in order, beginning at `start`.
    pub fn client_ids_from(&self, start: Bound<&str>) -> impl Iterator<Item = &ClientId> {
        self.by_client.iter_from::<str>(start).map(|(client_id, _)| client_id)
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.by_client.is_empty()
    }

    /// Returns the size that counts against [`IdentityCommand::bytes_max`].
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    #[must_use]
    pub fn page(&self, query: &IdentityPageQuery) -> IdentityPage {
        self.page_of(self.selected_by(query), query)
    }

    /// Returns the identities of one step whose client id contains the text. Unless the page is full, the search
    /// continues after the returned client id.
    #[must_use]
    pub fn search(&self, query: &IdentityPageQuery, text: &SearchText) -> (IdentityPage, Option<ClientId>) {
        let step = || self.selected_by(query).take(SEARCH_STEP_IDS_MAX);
        let page = self.page_of(step().filter(|(client_id, _)| text.occurs_in(client_id.as_str())), query);
        let last = step().nth(SEARCH_STEP_IDS_MAX - 1).filter(|_| !page.has_more);

        (page, last.map(|(client_id, _)| client_id.clone()))
    }

    fn selected_by<'a>(&'a self, query: &'a IdentityPageQuery) -> impl Iterator<Item = (&'a ClientId, &'a Identity)> {
        let prefix = query.prefix.as_str();
        let after = query.after.as_str();
        let start = if after < prefix { Bound::Included(prefix) } else { Bound::Excluded(after) };

        let following = self.by_client.iter_from::<str>(start);
        following
            .take_while(move |(client_id, _)| client_id.as_str().starts_with(prefix))
            .skip(usize::try_from(query.skip).unwrap_or(usize::MAX))
    }

    fn page_of<'a>(
        &self,
        mut matching: impl Iterator<Item = (&'a ClientId, &'a Identity)>,
        query: &IdentityPageQuery,
    ) -> IdentityPage {
        let mut identities = Vec::new();
        let mut bytes = 0;
        while identities.len() < query.limit as usize
            && bytes < PAGE_BYTES_MAX
            && let Some((client_id, identity)) = matching.next()
        {
            bytes += identity.bytes(client_id.as_str());
            identities.push((client_id.clone(), identity.clone()));
        }

        IdentityPage { identities, has_more: matching.next().is_some(), total: self.by_client.len() as u64 }
    }

    /// Returns the changes that restore all identities in another cluster.
    pub fn into_restored(self) -> impl Iterator<Item = (ClientId, IdentityChange)> {
        self.by_client.into_iter().map(|(client_id, identity)| (client_id, IdentityChange::Restore(identity)))
    }
}

fn size(client_id: &ClientId, identity: Option<&Identity>) -> u64 {
    identity.map_or(0, |identity| identity.bytes(client_id.as_str()) as u64)
}
