//! Creates the users of a sheet. A user whose password is the stored one keeps its hash and its verifier.

use super::request::offload;
use crate::{access::user_changes::hash_password, call::Call, check::quoted};
use futures_util::future::try_join_all;
use rollcall_api_model::{ChangeFinding, Imported};
use rollcall_cluster::{
    Condition, ManagedChange, PasswordHash, User, UserCredentials, UserImport, foreign_hash, mark_foreign_hash,
};
use rollcall_contracts::AuthError;
use rollcall_http_gateway::error_response::Problem;
use rollcall_import::sheet::Row;
use rollcall_passwords::{ForeignHash, HashCost};
use tokio::time::Instant;

/// Enough to use all hashing threads, and few enough to end a step soon after its deadline.
const HASHES_IN_FLIGHT_MAX: usize = 16;

enum Plan {
    Create(UserCredentials),
    Update(UserCredentials),
    Keep,
}

/// The users of consecutive rows.
pub(super) struct UserBatch {
    /// The number of rows that the batch covers.
    pub(super) rows: usize,
    plans: Vec<Plan>,
}

/// Compares and hashes the passwords of the rows until the deadline. The result covers at least one row.
pub(super) async fn prepare(
    call: &Call<'_>,
    rows: &[Row],
    use_fast_hash: bool,
    deadline: Instant,
) -> Result<UserBatch, Problem> {
    let mut batch = UserBatch { rows: 0, plans: Vec::new() };
    for chunk in rows.chunks(HASHES_IN_FLIGHT_MAX) {
        let logins = chunk.iter().filter_map(Row::login);
        let plans = logins.map(|(username, password)| plan(call, username, password, use_fast_hash));
        batch.plans.extend(try_join_all(plans).await?);
        batch.rows += chunk.len();

        if Instant::now() >= deadline {
            break;
        }
    }

    Ok(batch)
}

/// Compares passwords until the deadline. Returns the number of rows that it has covered, and their finding.
pub(super) async fn find_replaced(
    call: &Call<'_>,
    rows: &[Row],
    deadline: Instant,
) -> Result<(usize, Option<ChangeFinding>), Problem> {
    let mut covered = 0;
    let mut replaced = Vec::new();
    for chunk in rows.chunks(HASHES_IN_FLIGHT_MAX) {
        let checks = chunk.iter().filter_map(Row::login).map(|(username, password)| async move {
            let Some(user) = call.read_state(|state| state.user(username).cloned())? else { return Ok(None) };
            has_password(call, user, password.to_owned()).await.map(|is_same| (!is_same).then_some(username))
        });
        replaced.extend(try_join_all(checks).await?.into_iter().flatten());
        covered += chunk.len();

        if Instant::now() >= deadline {
            break;
        }
    }

    Ok((covered, replacement(&replaced)))
}

/// An outdated row has the same effect as a new password, and other devices may share the user.
fn replacement(usernames: &[&str]) -> Option<ChangeFinding> {
    let count = usernames.len();
    let users = if count == 1 { "user" } else { "users" };
    let message = format!(
        "this replaces the password of {count} {users} ({}), which locks out every device that has the stored one",
        quoted(usernames)
    );

    (count > 0).then(|| ChangeFinding::warning("password_replaced", "users", "", message).harming(count as u64))
}

async fn plan(call: &Call<'_>, username: &str, password: &str, use_fast_hash: bool) -> Result<Plan, Problem> {
    let stored = call.read_state(|state| state.user(username).cloned())?;
    let is_new = stored.is_none();
    if let Some(user) = stored
        && has_password(call, user, password.to_owned()).await?
    {
        return Ok(Plan::Keep);
    }

    let password = password.to_owned();
    let (hash, scram_keys) = if use_fast_hash {
        let hash = offload(call, move || ForeignHash::from_clear_password(password.as_bytes())).await?;
        (mark_foreign_hash(&hash.encode()), None)
    } else {
        hash_password(call, password).await.map(|new| (new.hash, new.scram_keys))?
    };

    let user = UserCredentials { username: username.to_owned(), password_hash: PasswordHash(hash), scram_keys };
    Ok(if is_new { Plan::Create(user) } else { Plan::Update(user) })
}

async fn has_password(call: &Call<'_>, user: User, password: String) -> Result<bool, Problem> {
    // The usual comparison would wait among the slow hashes of logins, and store a verifier for every user.
    let imported = foreign_hash(&user.password_hash).and_then(|text| ForeignHash::parse(text).ok());
    if let Some(hash) = imported.filter(|hash| hash.cost() == HashCost::Negligible) {
        return offload(call, move || hash.verify(password.as_bytes())).await;
    }

    call.in_runtime(call.deps.access.has_password(user, password)).await.map_err(|_| AuthError::Busy.into())
}

impl UserBatch {
    pub(super) fn finding(&self) -> Option<ChangeFinding> {
        let updated = self.plans.iter().filter_map(|plan| match plan {
            Plan::Update(user) => Some(user.username.as_str()),
            Plan::Create(_) | Plan::Keep => None,
        });

        replacement(&updated.collect::<Vec<_>>())
    }

    pub(super) async fn commit(self, call: &Call<'_>, totals: &mut Imported) -> Result<(), Problem> {
        let mut users = Vec::new();
        for plan in self.plans {
            match plan {
                Plan::Create(user) => {
                    totals.created += 1;
                    users.push(user);
                }
                Plan::Update(user) => {
                    totals.updated += 1;
                    users.push(user);
                }
                Plan::Keep => totals.unchanged += 1,
            }
        }

        if users.is_empty() {
            return Ok(());
        }

        // This change never touches a user with another role than `client`, even one that was created after the check.
        call.submit_change(Condition::Always, ManagedChange::ImportUsers(UserImport { users, replace: true })).await
    }
}
