//! Decides which clients a caller may know of: all, the members of its fleets, or if it is isolated its own.
//!
//! A hidden client and one that does not exist both get 404. Reporting them as offline would be wrong for the first.

use crate::{config::Dependencies, error_response::Problem, in_runtime::InRuntime};
use rollcall_contracts::{
    Account, AccountOrigin, ConnectPermission, PermissionRequest, Role, SourceAddress, StatusError,
};
use rollcall_resources::FleetKind;
use rollcall_types::ClientId;
use std::pin::pin;

const NOT_IN_FLEETS: &str = "the fleets of this credential have no device with this client id";
const NOT_OWN: &str = "this user has no client with this id, and is isolated from those of other users: by \
    auth.isolate_clients, or by a policy with a variable unless it may also subscribe to $events/#";
/// Stands for the id of any request that names none.
pub const ASSIGNED_CLIENT_ID: &str = "http-0";
/// A subscriber of one of these filters learns about other clients anyway.
const ABOUT_ALL_CLIENTS: [&str; 3] = ["#", "$events/#", "$rollcall-alerts/#"];

/// Returns true if the caller may know only of its own clients.
pub(crate) fn is_isolated(deps: &Dependencies, account: &Account, source: SourceAddress) -> bool {
    if account.role != Role::Client {
        return false;
    }

    let may_subscribe = |filter| {
        deps.admission.is_action_allowed(account, &PermissionRequest::subscribe(ASSIGNED_CLIENT_ID, filter, source))
    };
    deps.isolate_clients
        || (deps.admission.has_own_topics(account, source) && !ABOUT_ALL_CLIENTS.into_iter().any(may_subscribe))
}

/// Returns true if a publish must reveal nothing about other clients. Isolation by a policy does not go that far,
/// because MQTT shows the same to such a device, and it may publish under a client id that has never connected.
pub(crate) fn limits_publishing(deps: &Dependencies, account: &Account) -> bool {
    account.restriction.fleets.is_some() || (deps.isolate_clients && account.role == Role::Client)
}

/// Returns true if any client can be hidden from the caller.
pub(crate) fn is_limited(deps: &Dependencies, account: &Account, source: SourceAddress) -> bool {
    account.restriction.fleets.is_some() || is_isolated(deps, account, source)
}

/// One caller's view of the clients. It reads nothing for a caller that sees all of them.
#[derive(Clone, Copy)]
pub struct Visibility<'a> {
    deps: &'a Dependencies,
    pub(crate) account: &'a Account,
    source: SourceAddress,
}

impl<'a> Visibility<'a> {
    pub fn new(deps: &'a Dependencies, account: &'a Account, source: SourceAddress) -> Self {
        Visibility { deps, account, source }
    }

    pub(crate) fn is_limited(self) -> bool {
        is_limited(self.deps, self.account, self.source)
    }

    /// Fails with 404 unless the client is visible. See `are_visible` for `user`.
    pub async fn require(self, client_id: &ClientId, user: Option<&str>) -> Result<(), Problem> {
        if self.is_limited() && self.are_visible(&[(client_id, user)]).await? != [true] {
            return Err(self.not_found());
        }
        Ok(())
    }

    /// Fails with the position of the first client that is not visible.
    pub(crate) async fn require_all(self, client_ids: &[ClientId]) -> Result<(), Problem> {
        if !self.is_limited() {
            return Ok(());
        }
        let clients: Vec<_> = client_ids.iter().map(|client_id| (client_id, None)).collect();
        let hidden = self.are_visible(&clients).await?.into_iter().position(|is_visible| !is_visible);
        hidden.map_or(Ok(()), |position| Err(self.not_found().with_position(position)))
    }

    /// Returns one result for each client. A record or an event comes with its user, because the id may have passed
    /// to another user since.
    pub(crate) async fn are_visible(self, clients: &[(&ClientId, Option<&str>)]) -> Result<Vec<bool>, Problem> {
        let mut visible = match &self.account.restriction.fleets {
            Some(fleets) if !clients.is_empty() => {
                let future = pin!(self.deps.fleets.are_members(fleets, clients));
                // A more exact error could report a change of another fleet.
                let members = InRuntime { runtime: &self.deps.runtime, future }.await;
                members.map_err(|_| StatusError::NoQuorum)?
            }
            _ => vec![true; clients.len()],
        };

        if is_isolated(self.deps, self.account, self.source) {
            for (is_visible, (client_id, user)) in visible.iter_mut().zip(clients) {
                *is_visible = *is_visible && self.is_own(client_id, *user).await?;
            }
        }

        Ok(visible)
    }

    /// Returns true if the caller may see what happened in a fleet at this Unix time. What precedes the fleet's
    /// creation belongs to a deleted fleet of the same name.
    pub(crate) fn sees_fleet_at(self, fleet: &str, at_ms: u64) -> bool {
        let Some(fleets) = &self.account.restriction.fleets else { return true };
        let mut is_visible = false;
        if fleets.contains(fleet) {
            self.deps.access.inspect_state(&mut |state| {
                is_visible = FleetKind::created_at(state.resources(), fleet).is_none_or(|created| created <= at_ms);
            });
        }

        is_visible
    }

    /// An id belongs to the user of its last connection, and before the first one to the user of the same name.
    async fn is_own(self, client_id: &ClientId, user: Option<&str>) -> Result<bool, Problem> {
        let Visibility { deps, account, source } = self;
        if account.origin == AccountOrigin::Anonymous
            || deps.admission.may_connect(account, Some(client_id.as_str()), source) != ConnectPermission::Allowed
        {
            return Ok(false);
        }

        if let Some(user) = user {
            return Ok(user == account.username);
        }

        let future = pin!(deps.queries.presence(client_id.clone()));
        let found = InRuntime { runtime: &deps.runtime, future }.await?;
        let owner: &str = found.client.as_ref().map_or(client_id.as_str(), |client| &client.facts.username);
        Ok(owner == account.username)
    }

    fn not_found(self) -> Problem {
        Problem::NO_SUCH_CLIENT.with_detail(if self.account.restriction.fleets.is_some() {
            NOT_IN_FLEETS
        } else {
            NOT_OWN
        })
    }
}
