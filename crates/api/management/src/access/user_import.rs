//! The endpoint that imports users in batches, with clear passwords or the hashes of another broker.

use super::user_changes::{check_password_length, current_hash, hash_password, user_problem};
use crate::{call::Call, caller::refusal_problem, json_body::import_body, sso_names::reject_reserved};
use actix_http::{Request, Response, StatusCode};
use bytes::Bytes;
use futures_util::future::try_join_all;
use rollcall_api_model as api;
use rollcall_cluster::{
    ClusterOutcome, ClusterState, Condition, ManagedChange, PasswordHash, Role, User, UserCredentials, UserImport,
    UserImportResult, mark_foreign_hash,
};
use rollcall_http_gateway::{error_response::Problem, response::json};
use rollcall_passwords::ForeignHash;
use std::collections::HashSet;

/// The maximum number of users in one request, which becomes one log entry.
const USERS_PER_REQUEST_MAX: usize = 2_000;
/// Hashing a clear password takes tens of milliseconds.
const CLEAR_PASSWORDS_MAX: usize = 100;
const BODY_ERROR: &str = "the body must be {\"users\":[{\"username\":\"…\",\"password_hash\":\"…\"}],\"replace\":false,\"dry_run\":false}; a user may have password instead of password_hash";
const TOO_MANY_ERROR: &str = "a request may have at most 2000 users, and at most 100 of them with a clear password";

/// A valid user of the request.
struct Candidate {
    /// The position in the request.
    index: usize,
    username: String,
    secret: Secret,
}

enum Secret {
    Clear(String),
    /// The stored form of a hash.
    Hashed(String),
}

/// Imports users with role `client`. Existing users are kept by default.
#[utoipa::path(
    post,
    path = "/api/v1/users",
    request_body = api::GivenUserImport,
    responses((status = 200, description = "the result for each user", body = api::ImportedUsers)),
)]
pub(crate) async fn import(call: &Call<'_>, request: &mut Request) -> Result<Response<Bytes>, Problem> {
    let api::GivenUserImport { users, replace, dry_run } = import_body(request, BODY_ERROR).await?;
    let clear_passwords = users.iter().filter(|user| user.password.is_some()).count();
    if users.len() > USERS_PER_REQUEST_MAX || clear_passwords > CLEAR_PASSWORDS_MAX {
        return Err(Problem::invalid("invalid_user", TOO_MANY_ERROR));
    }

    let (mut report, mut candidates) = validate_all(users);
    if replace {
        try_join_all(candidates.iter_mut().map(|candidate| candidate.keep_current_hash(call))).await?;
    }

    let plans = call.read_state(|state| {
        candidates.retain(|candidate| {
            let Err(problem) = reject_reserved(state, &candidate.username) else { return true };
            report[candidate.index].detail = Some(problem.detail().to_owned());
            false
        });

        let plans: Vec<_> = candidates.iter().map(|candidate| candidate.plan(state, replace)).collect();
        let new_users = plans.iter().filter(|plan| **plan == UserImportResult::Created).count();
        state.ensure_can_import_users(new_users).map(|()| plans)
    })?;

    let mut plans = plans.map_err(|refusal| refusal_problem(&refusal))?.into_iter();
    candidates.retain(|candidate| {
        plans
            .next()
            .inspect(|plan| set_result(&mut report[candidate.index], *plan))
            .is_some_and(UserImportResult::is_change)
    });

    if !dry_run && !candidates.is_empty() {
        store(call, candidates, replace, &mut report).await?;
    }

    Ok(json(StatusCode::OK, &api::ImportedUsers { users: report }))
}

/// Returns a report in which every user is still `invalid`, and the users that passed validation.
fn validate_all(users: Vec<api::GivenImportedUser>) -> (Vec<api::ImportedUser>, Vec<Candidate>) {
    let mut report = Vec::new();
    let mut candidates = Vec::new();
    let mut names = HashSet::new();
    for (index, given) in users.into_iter().enumerate() {
        let username = given.username.clone();
        let secret = match names.insert(username.clone()) {
            true => validate(given),
            false => Err("the user name occurs earlier in this request"),
        };

        let detail = secret.as_ref().err().copied().map(str::to_owned);
        report.push(api::ImportedUser { username: username.clone(), result: "invalid".to_owned(), role: None, detail });
        candidates.extend(secret.ok().map(|secret| Candidate { index, username, secret }));
    }

    (report, candidates)
}

fn validate(given: api::GivenImportedUser) -> Result<Secret, &'static str> {
    let user = User { username: given.username, password_hash: "$".to_owned(), role: Role::Client };
    user.validate().map_err(|error| user_problem(error).detail())?;

    match (given.password, given.password_hash) {
        (Some(password), None) => {
            check_password_length(&password).map_err(|problem| problem.detail())?;
            Ok(Secret::Clear(password))
        }
        (None, Some(hash)) => match ForeignHash::parse(&hash) {
            Ok(hash) => Ok(Secret::Hashed(mark_foreign_hash(&hash.encode()))),
            Err(error) => Err(error.message()),
        },
        _ => Err("a user needs exactly one of password and password_hash"),
    }
}

/// Commits the users, and corrects the report for those that another request changed after they were planned.
async fn store(
    call: &Call<'_>,
    candidates: Vec<Candidate>,
    replace: bool,
    report: &mut [api::ImportedUser],
) -> Result<(), Problem> {
    let mut indexes = Vec::new();
    let mut users = Vec::new();
    for Candidate { index, username, secret } in candidates {
        let (hash, scram_keys) = match secret {
            Secret::Hashed(hash) => (hash, None),
            Secret::Clear(password) => hash_password(call, password).await.map(|new| (new.hash, new.scram_keys))?,
        };
        indexes.push(index);
        users.push(UserCredentials { username, password_hash: PasswordHash(hash), scram_keys });
    }

    let change = ManagedChange::ImportUsers(UserImport { users: users.clone(), replace });
    let is_applied = call.commit_change(Condition::Always, change).await? == ClusterOutcome::Done;
    call.read_state(|state| {
        for (index, user) in indexes.iter().zip(&users) {
            match state.plan_user_import(&user.username, Some(&user.password_hash.0), replace) {
                kept @ (UserImportResult::Exists(_) | UserImportResult::Deleted) => {
                    set_result(&mut report[*index], kept)
                }
                _ if is_applied => {}
                _ => set_result(&mut report[*index], UserImportResult::Unchanged),
            }
        }
    })
}

impl Candidate {
    /// A client whose password is imported again stays unchanged, and connected.
    async fn keep_current_hash(&mut self, call: &Call<'_>) -> Result<(), Problem> {
        if let Secret::Clear(password) = &self.secret
            && let Some(hash) = current_hash(call, &self.username, password).await?
        {
            self.secret = Secret::Hashed(hash);
        }

        Ok(())
    }

    fn plan(&self, state: &ClusterState, replace: bool) -> UserImportResult {
        let hash = match &self.secret {
            Secret::Hashed(hash) => Some(hash.as_str()),
            Secret::Clear(_) => None,
        };
        state.plan_user_import(&self.username, hash, replace)
    }
}

fn set_result(user: &mut api::ImportedUser, result: UserImportResult) {
    let (name, role) = match result {
        UserImportResult::Created => ("created", None),
        UserImportResult::Replaced => ("replaced", None),
        UserImportResult::Unchanged => ("unchanged", None),
        UserImportResult::Exists(role) => ("exists", Some(role)),
        UserImportResult::Deleted => ("deleted", None),
    };

    user.result = name.to_owned();
    user.role = role.map(Into::into);
}
