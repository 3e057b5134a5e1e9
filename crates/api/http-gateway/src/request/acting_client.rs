//! Lets a request act only under a client id with which its user could connect.

use crate::{
    config::Dependencies,
    error_response::Problem,
    in_runtime::InRuntime,
    request::{
        authentication::source_address,
        connection_number::default_client_id,
        visibility::{Visibility, limits_publishing},
    },
};
use actix_http::Request;
use rollcall_contracts::{Account, ClientIdRules, ConnectPermission, Role, StatusError};
use rollcall_types::ClientId;
use std::pin::pin;

/// Runs the checks of a CONNECT.
pub(crate) async fn authorize(
    deps: &Dependencies,
    request: &Request,
    account: &Account,
    client_id: &ClientId,
) -> Result<(), Problem> {
    check_policies(deps, request, account, client_id)?;
    check_client_id(deps, request, account, client_id).await
}

/// Call it after the body is read, because a device can connect during a slow upload.
pub(crate) async fn check_client_id(
    deps: &Dependencies,
    request: &Request,
    account: &Account,
    client_id: &ClientId,
) -> Result<(), Problem> {
    let mut rules = deps.admission.client_id_rules();

    // The node has chosen this id. An MQTT client that takes it must not block the caller.
    let is_assigned = client_id.as_str() == default_client_id(request);
    if !is_assigned && limits_publishing(deps, account) {
        // Otherwise the checks below would show whether a hidden client id is in use.
        Visibility::new(deps, account, source_address(request)).require(client_id, None).await?;
    }

    if is_assigned && !rules.identities_reserve {
        return Ok(());
    }

    // An operator can act as any client through the management API.
    rules.bind_account &= !is_assigned && account.role < Role::Operator;
    check_usage(deps, rules, account, client_id).await
}

/// The part of [`authorize`] that needs no read of a partition.
pub(crate) fn check_policies(
    deps: &Dependencies,
    request: &Request,
    account: &Account,
    client_id: &ClientId,
) -> Result<(), Problem> {
    match deps.admission.may_connect(account, Some(client_id.as_str()), source_address(request)) {
        ConnectPermission::Allowed => Ok(()),
        ConnectPermission::Denied | ConnectPermission::Blocked => Err(Problem::FORBIDDEN),
    }
}

/// Rejects a client id that belongs to another user or to a device identity.
pub(crate) async fn check_usage(
    deps: &Dependencies,
    rules: ClientIdRules,
    account: &Account,
    client_id: &ClientId,
) -> Result<(), Problem> {
    let future = pin!(deps.identities.usage(client_id));
    let usage = InRuntime { runtime: &deps.runtime, future }.await.map_err(|_| StatusError::NoQuorum)?;
    rules.check(account, &usage).map_err(|denial| Problem::FORBIDDEN.with_detail(denial.description()))
}
