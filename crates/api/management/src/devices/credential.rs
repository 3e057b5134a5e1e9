//! Finds what a device logs in with, and which other devices use the same user.

use crate::{call::Call, search};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use rollcall_cluster::{CertificateState, ClusterState};
use rollcall_http_gateway::error_response::Problem;
use rollcall_identities::{Identity, IdentityPageQuery};
use rollcall_types::{ClientId, PartitionId};

const PAGE_ROWS: u32 = 1000;
const PARTITION_CONCURRENCY: usize = 8;

/// Returns the device's user: the one that its identity names, or else that of its last connection.
pub(super) fn username<'a>(identity: Option<&'a Identity>, last_user: Option<&'a str>) -> Option<&'a str> {
    let named = identity.and_then(|identity| identity.username.as_deref());
    named.or(last_user).filter(|name| !name.is_empty())
}

/// Returns the ids and states of the certificates that only this client id may use.
pub(super) fn certificates(state: &ClusterState, client_id: &ClientId) -> Vec<(String, CertificateState)> {
    let all = state.access().certificates().iter();
    let bound = all.filter(|(_, certificate)| certificate.client_id.as_deref() == Some(client_id.as_str()));
    bound.map(|(id, certificate)| (id.clone(), certificate.state)).collect()
}

/// Returns examples of the other client ids whose last connection used this user, in any state if `online` is `None`.
pub(super) async fn other_clients(
    call: &Call<'_>,
    username: &str,
    own: &ClientId,
    online: Option<bool>,
) -> Result<Vec<ClientId>, Problem> {
    let mut others = search::clients::of_user(call, username, online).await?;
    others.retain(|client_id| client_id != own);
    Ok(others)
}

/// Returns examples of the other devices that use this user. The result is empty only if there is none.
pub(super) async fn other_devices(call: &Call<'_>, username: &str, own: &ClientId) -> Result<Vec<ClientId>, Problem> {
    let others = other_clients(call, username, own, None).await?;
    if !others.is_empty() {
        return Ok(others);
    }

    let scans = stream::iter(0..call.deps.identities.partitions())
        .map(|partition| identities_of(call, PartitionId(partition), username, own));
    let found: Vec<Vec<ClientId>> = call.in_runtime(scans.buffered(PARTITION_CONCURRENCY).try_collect()).await?;
    Ok(found.concat())
}

/// Returns the other identities that name the user, from the first page that has any.
async fn identities_of(
    call: &Call<'_>,
    partition: PartitionId,
    username: &str,
    own: &ClientId,
) -> Result<Vec<ClientId>, Problem> {
    let mut query = IdentityPageQuery { limit: PAGE_ROWS, ..IdentityPageQuery::default() };
    loop {
        let page = call.deps.identities.page(partition, query.clone()).await?;
        if let Some((last, _)) = page.identities.last() {
            last.as_str().clone_into(&mut query.after);
        }

        let others: Vec<ClientId> = page
            .identities
            .into_iter()
            .filter(|(client_id, identity)| client_id != own && identity.username.as_deref() == Some(username))
            .map(|(client_id, _)| client_id)
            .collect();
        if !others.is_empty() || !page.has_more {
            return Ok(others);
        }
    }
}
