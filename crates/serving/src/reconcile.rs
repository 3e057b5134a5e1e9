//! Periodically compares this node's sockets with its claims. A socket whose epoch is not current is closed, and its
//! client id is not claimed again for it. A claim of this incarnation that has no socket is released. Claims are read
//! linearizably, so a lagging replica never disconnects a healthy client.
//!
//! With many clients, one comparison takes as long as hundreds of status queries. It therefore runs outside the async
//! runtime's threads and locks each partition only briefly.

use futures_util::future::join_all;
use rollcall_broker::Broker;
use rollcall_contracts::PresenceStore as _;
use rollcall_raft::{Replication, run_blocking};
use rollcall_types::{ClientId, Epoch, Owner, PartitionId};
use std::{collections::BTreeSet, sync::Arc, time::Duration};
use tokio::sync::Notify;

/// How many times per lease duration the node compares its sockets with its claims.
const ROUNDS_PER_LEASE: u32 = 2;
/// The maximum number of status queries in flight.
const QUERY_CONCURRENCY: usize = 256;
/// The number of records scanned per read lock. This bounds the delay for applying a new log entry.
const SCAN_BATCH: usize = 1_000;

/// Compares this node's sockets with its claims and repairs differences. Runs periodically and whenever `asked` is
/// notified, until the future is dropped.
pub(crate) async fn run(
    replication: Arc<Replication>,
    broker: Arc<Broker>,
    owner: Owner,
    lease: Duration,
    asked: Arc<Notify>,
) {
    loop {
        tokio::select! {
            biased;
            () = tokio::time::sleep(lease / ROUNDS_PER_LEASE) => {}
            () = asked.notified() => {}
        }
        let asked_about = Arc::clone(&broker.reconciler);
        let Ok(held) = run_blocking(move || asked_about.connected_claims()).await else { continue };
        let Some(claims) = claims(&replication, owner, &held).await else { continue };
        let compared = Arc::clone(&broker.reconciler);
        if let Ok(found) = run_blocking(move || compared.reconcile(claims)).await
            && found.mismatched > 0
        {
            tracing::debug!(?found, "sockets and claims differ");
        }
    }
}

/// Returns this incarnation's claims at a read point obtained after the call, or `None` if they cannot be read now.
async fn claims(replication: &Replication, owner: Owner, held: &[(ClientId, Epoch)]) -> Option<Vec<(ClientId, Epoch)>> {
    let groups = replication.groups();
    let mut claims = Vec::with_capacity(held.len());
    let hosted = groups.hosted_partitions();
    let here: BTreeSet<PartitionId> =
        hosted.keys().copied().filter(|partition| groups.readable_replica_of(*partition).is_some()).collect();
    for (partition, hosted) in hosted.iter().filter(|(partition, _)| here.contains(partition)) {
        if !replication.catch_up(*partition).await {
            return None;
        }
        let hosted = Arc::clone(hosted);
        let found = run_blocking(move || {
            let mut found = Vec::new();
            let mut after = None;
            loop {
                let applied = hosted.replica().read();
                let (some, last) = applied.state.presence.claims_after(owner, after.as_ref(), SCAN_BATCH);
                drop(applied);
                found.extend(some);
                if last.is_none() {
                    return found;
                }
                after = last;
            }
        });
        claims.extend(found.await.ok()?);
    }
    // For partitions without a usable local replica, send one status query per socket.
    let name = groups.name_of(owner.node);
    let mut elsewhere: Vec<_> = held.iter().filter(|(id, _)| !here.contains(&groups.partition_of(id))).collect();
    // Sort to keep the simulation deterministic.
    elsewhere.sort_unstable();
    for some in elsewhere.chunks(QUERY_CONCURRENCY) {
        let answers = join_all(some.iter().map(|(id, _)| replication.presence().status(id.clone()))).await;
        for ((client_id, epoch), answer) in some.iter().zip(answers) {
            let answer = answer.ok()?;
            if answer.online && answer.epoch == Some(*epoch) && answer.node == name {
                claims.push((client_id.clone(), *epoch));
            }
        }
    }
    Some(claims)
}
