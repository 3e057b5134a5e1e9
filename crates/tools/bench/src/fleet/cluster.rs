//! The HTTP calls of a run: status queries, creating its users, and deleting what it has stored.

use super::plan::{RunId, password_hash};
use crate::api::Api;
use rollcall_api_model::{
    GivenImportedUser, GivenUserDeletion, GivenUserImport, ImportedUsers, RetainedMessages, Sessions, StatusBatch,
    StatusBatchRequest, Users,
};
use rollcall_client::http::encode_segment;
use rollcall_terminal::failure::Failure;
use serde::de::DeserializeOwned;
use serde_json::json;
use tokio::task::JoinSet;

/// Far below the API's limit, because a batch must fit into one node's share of the message quota.
const STATUS_BATCH: u32 = 100;
const IMPORT_BATCH: usize = 1_000;
const USER_DELETION_BATCH: usize = 2_000;
/// The users of 100 devices and two other clients. Deleting them one by one takes a tenth of the audit log.
const SINGLE_USER_DELETIONS_MAX: usize = 100 + OTHER_USERS;
/// The backend and the reader.
const OTHER_USERS: usize = 2;
const PAGE_SIZE: usize = 500;
const DELETES_IN_FLIGHT_MAX: usize = 16;

fn unexpected(path: &str) -> Failure {
    Failure::new(format!("unexpected response from {path}; check that the URLs belong to a Rollcall cluster"))
}

async fn read<T: DeserializeOwned>(api: &mut Api, method: &str, path: &str, body: &str) -> Result<T, Failure> {
    serde_json::from_value(api.call(method, path, body).await?).map_err(|_| unexpected(path))
}

/// Returns the status of the first `devices` devices.
pub(super) async fn query_status(api: &mut Api, run: &RunId, devices: u32) -> Result<Vec<bool>, Failure> {
    const PATH: &str = "/client-ids/status";

    let mut online = Vec::new();
    for first in (0..devices).step_by(STATUS_BATCH as usize) {
        let ids: Vec<String> = (first..devices.min(first + STATUS_BATCH)).map(|number| run.device_id(number)).collect();
        let request = StatusBatchRequest { client_ids: ids };
        let response: StatusBatch = read(api, "POST", PATH, &json!(request).to_string()).await?;
        let results = response.results.get(..request.client_ids.len()).ok_or_else(|| unexpected(PATH))?;
        online.extend(results.iter().map(|result| result.online));
    }

    Ok(online)
}

/// Checks that the caller can create and delete the run's users, and changes nothing.
pub(super) async fn check_admin(api: &mut Api, run: &RunId, key: &[u8; 32], devices: u32) -> Result<(), Failure> {
    import(api, &[run.backend_id()], key, true).await?;
    if devices as usize + OTHER_USERS <= SINGLE_USER_DELETIONS_MAX {
        return Ok(());
    }

    delete_user_batch(api, &[]).await.map_err(|failure| {
        let cause = failure.messages().join("; ");
        Failure::new(format!("{cause}; users for more than 100 devices need stored format 8, or pass --shared-user"))
    })
}

/// Creates the backend's user last, so a node that accepts the backend knows all devices.
pub(super) async fn create_users(api: &mut Api, run: &RunId, key: &[u8; 32], devices: u32) -> Result<(), Failure> {
    let names: Vec<String> =
        (0..devices).map(|number| run.device_id(number)).chain([run.reader_id(), run.backend_id()]).collect();
    for batch in names.chunks(IMPORT_BATCH) {
        import(api, batch, key, false).await?;
    }
    Ok(())
}

async fn import(api: &mut Api, names: &[String], key: &[u8; 32], dry_run: bool) -> Result<(), Failure> {
    const PATH: &str = "/api/v1/users";

    let user = |name: &String| GivenImportedUser {
        username: name.clone(),
        password: None,
        password_hash: Some(password_hash(key, name)),
    };

    let body = json!(GivenUserImport { users: names.iter().map(user).collect(), replace: false, dry_run });
    let response: ImportedUsers = read(api, "POST", PATH, &body.to_string()).await?;
    for (index, name) in names.iter().enumerate() {
        match response.users.get(index).ok_or_else(|| unexpected(PATH))?.result.as_str() {
            // A retried request finds its own users unchanged.
            "created" | "unchanged" => {}
            result => return Err(Failure::new(format!("cannot create the user {name}: {result}"))),
        }
    }

    Ok(())
}

/// Deletes the run's sessions, users and retained messages, and returns their number.
pub(super) async fn delete_run(api: &mut Api, run: &RunId) -> Result<usize, Failure> {
    let names = run.name_prefix();
    let sessions = list_sorted(api, "sessions", client_ids, &names).await?;
    let sessions = delete_all(api, "sessions", &sessions).await?;
    let users = list_sorted(api, "users", usernames, &names).await?;
    let users = delete_users(api, &users).await?;
    // Last, because deleting a session can publish its will.
    Ok(sessions + users + delete_retained(api, &run.topic_prefix()).await?)
}

async fn delete_users(api: &mut Api, names: &[String]) -> Result<usize, Failure> {
    for batch in names.chunks(USER_DELETION_BATCH) {
        let result = delete_user_batch(api, batch).await;
        // A cluster cannot delete a batch before it adopts format 8.
        if result.is_err() && names.len() <= SINGLE_USER_DELETIONS_MAX {
            return delete_all(api, "users", names).await;
        }
        result?;
    }

    Ok(names.len())
}

async fn delete_user_batch(api: &mut Api, names: &[String]) -> Result<(), Failure> {
    let body = json!(GivenUserDeletion { usernames: names.to_vec() });
    api.call("POST", "/api/v1/user-deletions?confirm=records_discarded", &body.to_string()).await.map(drop)
}

/// The names on a page, and the cursor of the next page.
type NamePage = (Vec<String>, Option<String>);

fn client_ids(page: Sessions) -> NamePage {
    (page.sessions.into_iter().map(|session| session.client_id).collect(), page.next)
}

fn usernames(page: Users) -> NamePage {
    (page.users.into_iter().map(|user| user.username).collect(), page.next)
}

/// Returns the names that have the prefix, from a collection that is sorted by name.
async fn list_sorted<T: DeserializeOwned>(
    api: &mut Api,
    collection: &str,
    names_of: fn(T) -> NamePage,
    prefix: &str,
) -> Result<Vec<String>, Failure> {
    let mut after = prefix.to_owned();
    let mut found = Vec::new();
    loop {
        let path = format!("/api/v1/{collection}?limit={PAGE_SIZE}&after={}", encode_segment(&after));
        let (names, next) = names_of(read(api, "GET", &path, "").await?);
        found.extend(names_with_prefix(names, prefix));

        match next.as_deref() {
            Some(next) if next.starts_with(prefix) && next > after.as_str() => next.clone_into(&mut after),
            _ => return Ok(found),
        }
    }
}

async fn delete_retained(api: &mut Api, prefix: &str) -> Result<usize, Failure> {
    let mut cursor = String::new();
    let mut deleted = 0;
    loop {
        let path = format!("/api/v1/retained?limit={PAGE_SIZE}&prefix={}{cursor}", encode_segment(prefix));
        let page: RetainedMessages = read(api, "GET", &path, "").await?;
        let topics = names_with_prefix(page.retained.into_iter().map(|one| one.message.topic), prefix);
        deleted += delete_all(api, "retained", &topics).await?;
        let Some(next) = &page.cursor else { return Ok(deleted) };
        cursor = format!("&cursor={}", encode_segment(next));
    }
}

fn names_with_prefix(names: impl IntoIterator<Item = String>, prefix: &str) -> Vec<String> {
    names.into_iter().filter(|name| name.starts_with(prefix)).collect()
}

async fn delete_all(api: &Api, collection: &str, names: &[impl AsRef<str>]) -> Result<usize, Failure> {
    let mut tasks = JoinSet::new();
    for share in names.chunks(names.len().div_ceil(DELETES_IN_FLIGHT_MAX).max(1)) {
        let paths: Vec<_> =
            share.iter().map(|name| format!("/api/v1/{collection}/{}", encode_segment(name.as_ref()))).collect();
        let mut api = api.fork();
        tasks.spawn_local(async move {
            for path in paths {
                api.call("DELETE", &path, "").await?;
            }
            Ok(())
        });
    }

    tasks.join_all().await.into_iter().collect::<Result<(), Failure>>()?;
    Ok(names.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_names_of_the_run_are_selected_for_deletion() {
        let run: RunId = "00000000000a".parse().unwrap();
        let names = [&run.device_id(7), "bench-fleet-00000000000ab", "bench-fleet-00000000000b-7", "user0"];
        let page = names.iter().map(ToString::to_string);
        assert_eq!(names_with_prefix(page, &run.name_prefix()), [names[0]]);
    }
}
