//! Checks with the other members whether this node may rejoin its cluster. Its data directory could be a copy, be out
//! of date, or belong to a removed member.
//!
//! The check runs at start-up and whenever the node's registration is delayed. `cluster::RejoinRequest` decides whether
//! to reject the node.

use crate::resources::ResourceCompiler;
use bytes::Bytes;
use futures_util::future::join_all;
use rollcall_cluster::{RejoinRejection, RejoinRequest};
use rollcall_forwarding::Forwarder;
use rollcall_mesh::Mesh;
use rollcall_raft::{Replication, payload};
use rollcall_serving::OtherMembers;
use rollcall_storage::Store;
use rollcall_types::Incarnation;
use rollcall_types::{GroupId, formats};
use std::collections::BTreeMap;
use std::sync::Weak;
use std::{collections::BTreeSet, sync::Arc, time::Duration};
use tokio::time::Instant;

/// Timeout for one member's response.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(700);
/// The delay before the members are queried again after they report that another process may still be running as this
/// node.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);
/// A margin for network delay. It is added to the time since a member last saw another process running as this node.
const TRANSIT_ALLOWANCE: Duration = Duration::from_millis(500);

/// Sends this process's rejoin request to the other members.
pub struct RejoinClient {
    pub mesh: Arc<Mesh>,
    /// Mesh addresses of the known members and the configured seeds.
    pub addresses: BTreeSet<String>,
    /// The rejoin request, which contains the last index that each Raft log had at start-up.
    pub request: RejoinRequest,
    pub store: Weak<Store>,
}

impl RejoinClient {
    /// Returns `Ok` when no reachable member rejects this process, or else the rejection.
    ///
    /// If another process recently ran as this node, it may have died since. This function therefore retries, and fails
    /// only if that process was seen alive after the call began.
    pub async fn confirm_rejoin(&self) -> Result<(), RejoinRejection> {
        let begun = Instant::now();
        loop {
            match self.query_members().await {
                None => return Ok(()),
                Some(RejoinRejection::InUse { heard_ms }) => {
                    if begun.elapsed() > Duration::from_millis(heard_ms) + TRANSIT_ALLOWANCE {
                        return Err(RejoinRejection::InUse { heard_ms });
                    }
                }
                Some(rejection) => return Err(rejection),
            }

            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }

    /// Sends the rejoin request to the members and returns the most serious rejection, if any. A member that is
    /// unreachable counts as not rejecting.
    pub(crate) async fn query_members(&self) -> Option<RejoinRejection> {
        let ends_now = || self.store.upgrade().map(|store| store.last_log_indexes()).unwrap_or_default();
        query_ignoring_changed_logs(&self.request.log_ends, ends_now, |log_ends| self.query_members_once(log_ends))
            .await
    }

    async fn query_members_once(&self, log_ends: LogEnds) -> Option<RejoinRejection> {
        let rejoin = RejoinRequest { log_ends, ..self.request.clone() };
        let request = Bytes::from(payload::encode_as(formats::LIVENESS, &rejoin).ok()?);
        let asked =
            self.addresses.iter().map(|address| self.mesh.join_each(address, request.clone(), RESPONSE_TIMEOUT));
        let answers = join_all(asked).await;
        let decode = |bytes: Bytes| payload::decode_up_to::<Option<RejoinRejection>>(formats::LIVENESS, &bytes).ok();
        answers.into_iter().flatten().filter_map(|answer| decode(answer)?).min()
    }
}

type LogEnds = BTreeMap<GroupId, u64>;

/// Queries the members whether this node's data directory is out of date. Raft logs that have changed since start-up
/// are excluded from the check: a running node keeps acknowledging entries, so their last index at start-up proves
/// nothing. If a log changes during a query that reports the directory as out of date, the query is repeated, at most
/// once per log.
async fn query_ignoring_changed_logs<F: Future<Output = Option<RejoinRejection>>>(
    at_start: &LogEnds,
    now: impl Fn() -> LogEnds,
    ask: impl Fn(LogEnds) -> F,
) -> Option<RejoinRejection> {
    let excuse_changed = |mut ends: LogEnds| {
        let changed = now().into_iter().filter(|(group, end)| at_start.get(group) != Some(end));
        ends.extend(changed.map(|(group, _)| (group, u64::MAX)));
        ends
    };

    let mut ends = excuse_changed(at_start.clone());
    loop {
        let rejection = ask(ends.clone()).await;
        let later = excuse_changed(ends.clone());
        if rejection != Some(RejoinRejection::OldDirectory) || later == ends {
            return rejection;
        }
        ends = later;
    }
}

/// Implements [`OtherMembers`] over the mesh.
pub struct MeshMembers {
    pub rejoin_client: RejoinClient,
    pub forwarder: Arc<Forwarder>,
    pub resources: Arc<ResourceCompiler>,
}

#[async_trait::async_trait]
impl OtherMembers for MeshMembers {
    async fn wait_until_accepted(&self) -> Result<(), RejoinRejection> {
        self.rejoin_client.confirm_rejoin().await
    }

    async fn current_rejection(&self) -> Option<RejoinRejection> {
        self.rejoin_client.query_members().await
    }

    async fn wait_for_routes(&self, incarnation: Incarnation) {
        self.forwarder.wait_until_ready(incarnation).await;
        // The listeners open after this call, and their first client must not bypass a rule.
        self.resources.catch_up_with_registration(incarnation).await;
    }
}

/// Handles a rejoin request. Returns `None` if `request` is of another type.
pub fn handle_rejoin_request(replication: &Replication, request: &[u8]) -> Option<Result<Bytes, String>> {
    let (formats::LIVENESS, body) = payload::split_version(request, formats::LIVENESS).ok()? else {
        return None;
    };

    let respond = || {
        let rejoin: RejoinRequest = payload::decode_body(body).map_err(|e| e.to_string())?;
        let groups = replication.groups();
        let acknowledged = groups.match_indexes(rejoin.node);
        let applied = groups.cluster().replica().read();
        let heard_ms = |owner| groups.liveness().last_seen_ms_max(owner);
        let rejection = rejoin.rejection(&applied.state, heard_ms, &acknowledged);

        if let Some(reason) = &rejection {
            tracing::info!(node = %rejoin.node, %reason, "rejected a node's rejoin request");
        }

        payload::encode_as(formats::LIVENESS, &rejection).map(Bytes::from).map_err(|e| e.to_string())
    };

    Some(respond())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;

    #[tokio::test]
    async fn a_log_is_stale_only_if_it_does_not_catch_up_during_the_check() {
        for (grows_to, objection) in [(9, None), (5, Some(RejoinRejection::OldDirectory))] {
            let end = Cell::new(5);
            let ends = || LogEnds::from([(GroupId(1), end.get())]);
            let leader = |said: LogEnds| {
                end.set(grows_to);
                std::future::ready((said[&GroupId(1)] < 9).then_some(RejoinRejection::OldDirectory))
            };
            assert_eq!(query_ignoring_changed_logs(&ends(), ends, leader).await, objection);
        }
    }
}
