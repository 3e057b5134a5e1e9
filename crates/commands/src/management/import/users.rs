//! Sends the users of an import in batches.

use super::{
    cluster::{Cluster, progress_bar},
    summary::Summary,
};
use crate::management::Method;
use rollcall_import::users::{Credential, NewUser};
use rollcall_terminal::failure::Failure;
use serde_json::{Value, json};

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
        let objects: Vec<Value> = batch.iter().copied().map(as_json).collect();
        let body = json!({"users": objects, "replace": replace, "dry_run": cluster.dry_run});
        let response = cluster.send(Method::Post, "users", &body)?;
        let results = response["users"].as_array().filter(|results| results.len() == batch.len());
        let results = results.ok_or_else(|| Failure::new("the response does not list the users of the batch"))?;
        batch.iter().zip(results).for_each(|(user, result)| record(user, result, summary));
        progress.inc(batch.len() as u64);
    }
    Ok(())
}

fn as_json(user: &NewUser) -> Value {
    match &user.credential {
        Credential::Hash(hash) => json!({"username": user.name, "password_hash": hash.encode()}),
        Credential::Clear(password) => json!({"username": user.name, "password": password}),
    }
}

fn record(user: &NewUser, response: &Value, summary: &mut Summary) {
    let text = |field: &str| response[field].as_str().unwrap_or_default();
    let name = &user.name;
    let reason = match (text("result"), text("role")) {
        ("created", _) => return summary.count("users", "created", 1),
        ("replaced", _) => return summary.count("users", "replaced", 1),
        ("unchanged", _) => return summary.count("users", "unchanged", 1),
        ("exists", "client") => format!("{name} exists and keeps its stored password; --replace overwrites it"),
        ("exists", role) => format!("{name} exists with the role {role} and keeps its stored password"),
        ("deleted", _) => format!("{name} was deleted in this cluster; --replace creates it again"),
        _ => return summary.record("users", &user.at, "rejected", Err(text("detail").to_owned())),
    };
    summary.count("users", "kept", 1);
    summary.report.skipped(&user.at, reason);
}
