//! Sends the users of an import in batches.

use super::{cluster::Cluster, summary::Summary};
use crate::management::{Method, progress::progress_bar};
use rollcall_api_model::{GivenImportedUser, GivenUserImport, ImportedUser, ImportedUsers};
use rollcall_import::users::{Credential, NewUser};
use rollcall_terminal::failure::Failure;

/// The limits of `POST /users`.
const HASHES_PER_BATCH_MAX: usize = 2000;
const CLEAR_PASSWORDS_PER_BATCH_MAX: usize = 100;

pub(super) fn import(
    cluster: &Cluster,
    users: &[NewUser],
    replace: bool,
    summary: &mut Summary,
) -> Result<(), Failure> {
    let (clear, hashed): (Vec<&NewUser>, Vec<&NewUser>) =
        users.iter().partition(|user| matches!(user.credential, Credential::Clear(_)));
    let progress = progress_bar("users", users.len());
    for batch in hashed.chunks(HASHES_PER_BATCH_MAX).chain(clear.chunks(CLEAR_PASSWORDS_PER_BATCH_MAX)) {
        let users = batch.iter().copied().map(to_model).collect();
        let body = GivenUserImport { users, replace, dry_run: cluster.dry_run };
        let response: ImportedUsers = cluster.send(Method::Post, "users", &body)?;
        if response.users.len() != batch.len() {
            return Err(Failure::new("the response does not list the users of the batch"));
        }

        batch.iter().zip(&response.users).for_each(|(user, result)| record(user, result, summary));
        progress.inc(batch.len() as u64);
    }

    Ok(())
}

fn to_model(user: &NewUser) -> GivenImportedUser {
    let (password, password_hash) = match &user.credential {
        Credential::Hash(hash) => (None, Some(hash.encode())),
        Credential::Clear(password) => (Some(password.clone()), None),
    };
    GivenImportedUser { username: user.name.clone(), password, password_hash }
}

fn record(user: &NewUser, response: &ImportedUser, summary: &mut Summary) {
    let role = response.role.as_ref().map(ToString::to_string).unwrap_or_default();
    let name = &user.name;
    let reason = match (response.result.as_str(), role.as_str()) {
        ("created", _) => return summary.count("users", "created", 1),
        ("replaced", _) => return summary.count("users", "replaced", 1),
        ("unchanged", _) => return summary.count("users", "unchanged", 1),
        ("exists", "client") => format!("{name} exists and keeps its stored password; --replace overwrites it"),
        ("exists", role) => format!("{name} exists with the role {role} and keeps its stored password"),
        ("deleted", _) => format!("{name} was deleted in this cluster; --replace creates it again"),
        _ => return summary.record("users", &user.at, "rejected", Err(response.detail.clone().unwrap_or_default())),
    };

    summary.count("users", "kept", 1);
    summary.report.skipped(&user.at, reason);
}
