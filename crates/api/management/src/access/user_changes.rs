//! Validates and commits changes to users. A new password takes two commits: its hash, and then its SCRAM keys.

use super::block_rules::resolve_expiry;
use crate::{call::Call, sso_names::reject_reserved};
use rollcall_api_model::PASSWORD_BYTES_MAX;
use rollcall_cluster::{Condition, ManagedChange, PasswordHash, PasswordRotation, Role, User, UserError, foreign_hash};
use rollcall_contracts::{AuthError, HashedPassword};
use rollcall_http_gateway::{error_response::Problem, in_runtime::InRuntime};
use rollcall_passwords::ForeignHash;
use rollcall_types::WallTime;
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

    let hashed = hash_for_user(call, username, password).await?;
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
    let hashed = hash_for_user(call, &username, password).await?;
    let keys = scram_keys_change(&username, &hashed);
    let password_hash = PasswordHash(hashed.hash);
    call.submit_change(only_if, ManagedChange::SetUserPassword { username, password_hash }).await?;
    store_scram_keys(call, keys).await
}

/// Replaces a password, and keeps the current one valid until `overlap_ends_at`.
pub(crate) async fn rotate(
    call: &Call<'_>,
    only_if: Condition,
    username: &str,
    role: Option<Role>,
    password: String,
    overlap_ends_at: WallTime,
) -> Result<(), Problem> {
    let stored = call.read_state(|state| state.user(username).map(|_| state.access().scram_keys(username).cloned()))?;
    let current_keys = stored.ok_or(Problem::NO_SUCH_USER)?;
    role.map(|role| validate(username, role)).transpose()?;

    let HashedPassword { hash, mut scram_keys } = hash_for_user(call, username, password.clone()).await?;
    if let Some(like) = current_keys {
        let derived = call.in_runtime(call.deps.access.scram_keys_like(password, like)).await;
        scram_keys = derived.map_err(|_| AuthError::Busy)?;
    }

    let username = username.to_owned();
    let rotation = PasswordRotation { username, role, password_hash: PasswordHash(hash), scram_keys, overlap_ends_at };
    call.submit_change(only_if, ManagedChange::RotatePassword(Box::new(rotation))).await
}

pub(crate) fn overlap_end(
    call: &Call<'_>,
    overlap_s: Option<u64>,
    has_password: bool,
) -> Result<Option<WallTime>, Problem> {
    if overlap_s.is_some() && !has_password {
        return Err(Problem::invalid("invalid_overlap", "an overlap needs a new password"));
    }

    let out_of_range =
        Problem::invalid("invalid_overlap", "overlap_s must be from 1 to 316224000; omit it for no overlap");
    resolve_expiry(call, None, overlap_s).map_err(|_| out_of_range)
}

/// Returns the stored form of a user's next password. The same password keeps its hash, because a new salt would look
/// like a new password, and close its connections.
pub(crate) async fn hash_for_user(
    call: &Call<'_>,
    username: &str,
    password: String,
) -> Result<HashedPassword, Problem> {
    check_password_length(&password)?;

    let (current, new) =
        tokio::try_join!(current_hash(call, username, &password), hash_password(call, password.clone()))?;
    let Some(hash) = current else { return Ok(new) };

    let has_keys = call.read_state(|state| state.access().scram_keys(username).is_some())?;
    Ok(HashedPassword { hash, scram_keys: new.scram_keys.filter(|_| !has_keys) })
}

/// Returns the user's stored hash if it is of this password.
pub(super) async fn current_hash(call: &Call<'_>, username: &str, password: &str) -> Result<Option<String>, Problem> {
    let Some(user) = call.read_state(|state| state.user(username).cloned())? else { return Ok(None) };

    // bcrypt ignores the end of a long password, so a match would not show that it is the same.
    let foreign = foreign_hash(&user.password_hash).and_then(|text| ForeignHash::parse(text).ok());
    if foreign.is_some_and(|hash| !hash.identifies(password.as_bytes())) {
        return Ok(None);
    }

    let hash = user.password_hash.clone();
    let is_same = call.in_runtime(call.deps.access.has_password(user, password.to_owned())).await;
    Ok(is_same.map_err(|_| AuthError::Busy)?.then_some(hash))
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
