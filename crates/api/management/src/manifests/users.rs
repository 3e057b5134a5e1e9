//! Compares the passwords of a manifest's users, and changes users in conditional batches.

use super::context::{BUSY, catch_up, commit, concurrent_change, read_body};
use crate::{
    access::{
        password_strength,
        user_changes::{check_password_length, hash_for_user, hash_password, validate},
    },
    call::Call,
    condition,
    consent::ConsentParameter,
    detailed_problem::DetailedProblem,
    sso_names::reject_reserved,
};
use actix_http::{Request, Response, StatusCode};
use bytes::Bytes;
use futures_util::future::try_join_all;
use rollcall_api_model::{self as api, NEW_PASSWORDS_MAX, USER_BATCH_MAX};
use rollcall_cluster::{AuditAction, Condition, ManagedChange, Role, User, UserBatch, UserChange};
use rollcall_contracts::{HashedPassword, RouteDenial};
use rollcall_http_gateway::{error_response::Problem, response::json};
use rollcall_manifest::{USERS, target, version};
use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

/// A check returns what it has after this time, which is below the idle timeout of usual proxies.
const CHECK_TIME_MAX: Duration = Duration::from_secs(15);
/// Enough to use all hashing threads.
const CHECKS_IN_FLIGHT_MAX: usize = 32;
const AUDITED_NAMES_MAX: usize = 20;
const INVALID_BATCH: Problem =
    Problem::invalid("invalid_user", "a request may have 2000 distinct users, and set the passwords of 100");
const INVALID_CHANGE: Problem = Problem::invalid("invalid_user", "a user needs either a role or \"delete\":true");

/// Returns the users whose stored password differs. The request is audited, and each wrong password costs a hash.
#[utoipa::path(
    post,
    path = "/api/v1/manifest/password-checks",
    request_body = api::GivenPasswordChecks,
    responses((status = 200, description = "success", body = api::PasswordChecks)),
)]
pub(crate) async fn check_passwords(
    call: &Call<'_>,
    request: &mut Request,
) -> Result<Response<Bytes>, DetailedProblem> {
    let api::GivenPasswordChecks { users } = read_body(call, request).await?;

    // Comparisons bypass the limit on failed logins, and a guessed password would give more than the scope.
    if call.caller.is_scoped() && !users.is_empty() {
        return Err(Problem::from(RouteDenial::MissingScope(None)).with_detail(api::PASSWORD_CHECKS_DENIED).into());
    }

    let names: Vec<&str> = users.iter().map(|user| user.username.as_str()).collect();
    check_names(&names)?;
    users.iter().try_for_each(|user| check_password_length(&user.password))?;
    catch_up(call).await?;
    audit_comparison(call, &names).await?;

    let started = Instant::now();
    let mut result = api::PasswordChecks::default();
    for chunk in users.chunks(CHECKS_IN_FLIGHT_MAX) {
        let different = try_join_all(chunk.iter().map(|user| compare(call, user))).await?;
        result.different.extend(different.into_iter().flatten());
        result.checked += chunk.len();
        if started.elapsed() >= CHECK_TIME_MAX {
            break;
        }
    }

    Ok(json(StatusCode::OK, &result))
}

async fn compare(call: &Call<'_>, given: &api::GivenPasswordCheck) -> Result<Option<api::ChangeTarget>, Problem> {
    let stored = call.read_state(|state| state.user(&given.username).cloned())?;
    let is_same = has_password(call, stored.as_ref(), &given.password).await?;
    Ok((!is_same).then(|| target(USERS, &given.username, stored.as_ref().map(User::tag))))
}

async fn has_password(call: &Call<'_>, user: Option<&User>, password: &str) -> Result<bool, Problem> {
    let Some(user) = user else { return Ok(false) };
    call.in_runtime(call.deps.access.has_password(user.clone(), password.to_owned())).await.map_err(|_| BUSY)
}

fn check_names(names: &[&str]) -> Result<(), Problem> {
    if names.len() > USER_BATCH_MAX || names.iter().collect::<BTreeSet<_>>().len() < names.len() {
        return Err(INVALID_BATCH);
    }
    names.iter().try_for_each(|name| validate(name, Role::Client))
}

async fn audit_comparison(call: &Call<'_>, names: &[&str]) -> Result<(), Problem> {
    if names.is_empty() {
        return Ok(());
    }
    let object = names[..names.len().min(AUDITED_NAMES_MAX)].join(", ");
    call.record_audit(AuditAction::CompareSecrets, &object, &format!("passwords: {}", names.len())).await
}

/// Creates, changes and deletes users atomically, if each still has its planned version.
#[utoipa::path(
    post,
    path = "/api/v1/manifest/users",
    params(ConsentParameter),
    request_body = api::GivenUserChanges,
    responses((status = 204, description = "success")),
)]
pub(crate) async fn apply(call: &Call<'_>, request: &mut Request) -> Result<Response<Bytes>, DetailedProblem> {
    let api::GivenUserChanges { users } = read_body(call, request).await?;
    check_changes(&users)?;
    catch_up(call).await?;
    call.read_state(|state| {
        users.iter().filter(|user| !user.delete).try_for_each(|user| reject_reserved(state, &user.username))
    })??;

    let stored: Vec<Option<User>> =
        call.read_state(|state| users.iter().map(|user| state.user(&user.username).cloned()).collect())?;
    let (pending, outdated): (Vec<Pair>, Vec<Pair>) = (users.into_iter().zip(stored))
        .partition(|(given, stored)| given.version == stored.as_ref().map(User::tag).map(version));
    ensure_already_applied(call, &outdated).await?;

    if pending.is_empty() {
        return Ok(condition::no_content());
    }

    pending.iter().try_for_each(|pair| check_strength(call, pair))?;

    let mut unknown_hash = String::new();
    if pending.iter().any(|(given, stored)| stored.is_none() && given.password.is_none()) {
        unknown_hash = hash_password(call, format!("{:032x}", rand::random::<u128>())).await?.hash;
    }

    let changes = try_join_all(pending.into_iter().map(|pair| prepare(call, pair, &unknown_hash))).await?;
    commit(call, Condition::Always, ManagedChange::ChangeUsers(UserBatch(changes))).await?;
    Ok(condition::no_content())
}

/// A requested change, and the stored user.
type Pair = (api::GivenUserChange, Option<User>);

fn check_changes(users: &[api::GivenUserChange]) -> Result<(), Problem> {
    check_names(&users.iter().map(|user| user.username.as_str()).collect::<Vec<_>>())?;
    if users.iter().filter(|user| user.password.is_some()).count() > NEW_PASSWORDS_MAX {
        return Err(INVALID_BATCH);
    }

    for user in users {
        user.password.as_deref().map(check_password_length).transpose()?;
        match (user.role, user.delete) {
            (Some(api::Role::Admin), false) if user.version.is_none() && user.password.is_none() => {
                return Err(Problem::invalid("invalid_user", "a new administrator needs a password"));
            }
            (Some(role), false) => validate(&user.username, role.into())?,
            (None, true) => {}
            _ => return Err(INVALID_CHANGE),
        }
    }

    Ok(())
}

fn check_strength(call: &Call<'_>, (given, stored): &Pair) -> Result<(), DetailedProblem> {
    let result = match (given.role.map(Role::from), &given.password, stored) {
        (Some(role), Some(password), _) => password_strength::check_password(&given.username, role, password, false)
            .and_then(|()| password_strength::check_overlap(call, &given.username, role, false)),
        (Some(role), None, Some(user)) => password_strength::check_kept_password(user.role, role),
        _ => Ok(()),
    };

    result.map_err(|problem| DetailedProblem::new(problem, format!("{USERS}.{}: {}", given.username, problem.detail())))
}

/// Distinguishes a repeated request from a concurrent edit.
async fn ensure_already_applied(call: &Call<'_>, outdated: &[Pair]) -> Result<(), DetailedProblem> {
    let compared = outdated.iter().filter(|(given, _)| given.password.is_some());
    audit_comparison(call, &compared.map(|(given, _)| given.username.as_str()).collect::<Vec<_>>()).await?;

    for (given, stored) in outdated {
        let mut is_applied = given.role.map(Role::from) == stored.as_ref().map(|user| user.role);
        if let Some(password) = &given.password {
            is_applied = is_applied && has_password(call, stored.as_ref(), password).await?;
        }

        if !is_applied {
            return Err(concurrent_change(&format!("{USERS}.{}", given.username)));
        }
    }

    Ok(())
}

/// `unknown_hash` is for a new user without a password.
async fn prepare(
    call: &Call<'_>,
    (given, stored): Pair,
    unknown_hash: &str,
) -> Result<(Condition, UserChange), Problem> {
    let only_if = stored.as_ref().map_or(Condition::Absent, |user| Condition::Tagged(vec![user.tag()]));
    let api::GivenUserChange { username, role, password, .. } = given;
    let Some(role) = role else { return Ok((only_if, UserChange::Delete(username))) };

    let HashedPassword { hash, scram_keys } = match (password, stored) {
        (Some(password), _) => hash_for_user(call, &username, password).await?,
        (None, Some(user)) => HashedPassword { hash: user.password_hash, scram_keys: None },
        (None, None) => HashedPassword { hash: unknown_hash.to_owned(), scram_keys: None },
    };
    Ok((only_if, UserChange::Put(User { username, password_hash: hash, role: role.into() }, scram_keys)))
}
