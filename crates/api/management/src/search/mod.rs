//! Endpoints that filter, sort and count the records of the whole cluster. Unlike a list, a search reads every record
//! for each page.

pub(crate) mod clients;
mod parameters;
pub(crate) mod sessions;
pub(crate) mod subscriptions;

use crate::call::Call;
use rollcall_cluster::ClusterState;
use rollcall_contracts::StatusError;
use rollcall_http_gateway::error_response::Problem;
use std::time::Duration;
use tokio::task::JoinSet;

/// Includes the wait for earlier searches.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(30);

const TIMED_OUT: Problem = Problem::unavailable("busy", "the search did not finish within 30 s; retry later");

/// Runs a search on the node's runtime, so that it never blocks a thread that serves HTTP requests.
async fn run<T: Send + 'static>(
    call: &Call<'_>,
    search: impl Future<Output = T> + Send + 'static,
) -> Result<T, Problem> {
    // The total would cover only the records that are restored so far.
    if call.read_state(ClusterState::is_restoring)? {
        return Err(StatusError::NotReady.into());
    }

    // This reads nothing, but fails like any status query while the cluster awaits a restore.
    call.in_runtime(call.deps.queries.statuses(Vec::new())).await?;

    let _permit = call.worker.list_permits.try_acquire().ok_or(Problem::TOO_MANY_LISTS)?;
    let slots = call.worker.search_slots.clone();
    let queued = async move {
        let _slot = slots.acquire_owned().await;
        search.await
    };

    let mut task = JoinSet::new();
    task.spawn_on(async move { tokio::time::timeout(SEARCH_TIMEOUT, queued).await }, &call.deps.runtime);
    match task.join_next().await {
        Some(Ok(Ok(found))) => Ok(found),
        _ => Err(TIMED_OUT),
    }
}
