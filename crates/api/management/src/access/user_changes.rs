//! Validates and commits changes to users. A new password takes two commits: its hash, and then its SCRAM keys.

use crate::{call::Call, sso_names::reject_reserved};
use rollcall_api_model::PASSWORD_BYTES_MAX;
use rollcall_cluster::{Condition, ManagedChange, PasswordHash, Role, User, UserError};
use rollcall_contracts::{AuthError, HashedPassword};
use rollcall_http_gateway::{error_response::Problem, in_runtime::InRuntime};
use std::pin::pin;

/// Creates or replaces a user.
pub(crate) async fn put(
    call: &Call<'_>,
    only_if: Condition,
    username: &str,
    role: Role,
    password: String,
) -> Result<(), Problem> {
    // Validate the user first, because hashing is expensive.
    validate(username, role)?;
    call.read_state(|state| reject_reserved(state, username))??;

    let hashed = hash_password(call, password).await?;
    let keys = scram_keys_change(username, &hashed);
    let user = User { username: username.to_owned(), password_hash: hashed.hash, role };
    call.submit_change(only_if, ManagedChange::PutUser(user)).await?;
    store_scram_keys(call, keys).await
}

pub(crate) async fn set_role(call: &Call<'_>, only_if: Condition, username: &str, role: Role) -> Result<(), Problem> {
    validate(username, role)?;
    call.submit_change(only_if, ManagedChange::SetUserRole { username: username.to_owned(), role }).await
}

pub(crate) async fn set_password(
    call: &Call<'_>,
    only_if: Condition,
    username: String,
    password: String,
) -> Result<(), Problem> {
    call.read_state(|state| state.user(&username).map(|_| ()))?.ok_or(Problem::NO_SUCH_USER)?;
    let hashed = hash_password(call, password).await?;
    let keys = scram_keys_change(&username, &hashed);
    let password_hash = PasswordHash(hashed.hash);
    call.submit_change(only_if, ManagedChange::SetUserPassword { username, password_hash }).await?;
    store_scram_keys(call, keys).await
}

pub(crate) fn validate(username: &str, role: Role) -> Result<(), Problem> {
    let user = User { username: username.to_owned(), password_hash: "$".to_owned(), role };
    user.validate().map_err(user_problem)
}

/// Returns the change that stores the SCRAM-SHA-256 keys for a new password, or `None` if no keys were derived.
fn scram_keys_change(username: &str, hashed: &HashedPassword) -> Option<ManagedChange> {
    let username = username.to_owned();
    let password_hash = PasswordHash(hashed.hash.clone());
    hashed.scram_keys.clone().map(|keys| ManagedChange::SetScramKeys { username, password_hash, keys })
}

async fn store_scram_keys(call: &Call<'_>, keys: Option<ManagedChange>) -> Result<(), Problem> {
    match keys {
        // A failed precondition means that the password was changed again in the meantime, so these SCRAM keys are no
        // longer needed.
        Some(change) => match call.submit_change(Condition::Always, change).await {
            Err(problem) if problem == Problem::PRECONDITION_FAILED => Ok(()),
            outcome => outcome,
        },
        None => Ok(()),
    }
}

pub(crate) fn check_password_length(password: &str) -> Result<(), Problem> {
    if password.is_empty() || password.len() > PASSWORD_BYTES_MAX {
        return Err(Problem::invalid("invalid_password", "a password must be 1 to 1024 bytes long"));
    }
    Ok(())
}

pub(crate) async fn hash_password(call: &Call<'_>, password: String) -> Result<HashedPassword, Problem> {
    check_password_length(&password)?;
    let future = pin!(call.deps.access.hash_password(password));
    let unavailable = Problem::from(AuthError::Busy);
    InRuntime { runtime: &call.deps.runtime, future }.await.map_err(|_| unavailable)
}

pub(super) fn user_problem(error: UserError) -> Problem {
    let detail = match error {
        UserError::EmptyName => "the user name must not be empty",
        UserError::NameTooLong => "a user name must be at most 256 bytes long",
        UserError::InvalidName => "a user name must not contain a control character, or start with token: or key:",
        UserError::ColonNeedsClientRole => {
            "a user whose name contains a colon can use only MQTT, and must have the role client"
        }
        UserError::InvalidHash => "the password cannot be stored",
    };

    Problem::invalid("invalid_user", detail)
}
