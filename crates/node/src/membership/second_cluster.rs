//! Keeps a member that has lost its disk and its seeds from serving as a second cluster of the same name.
//!
//! Its real cluster keeps dialling it, with the cluster name and the secret. An empty node does not bootstrap while that happens,
//! and a node that has bootstrapped alone exits. A cluster of several members ignores such dials: a forgotten node of an earlier
//! cluster must not be able to stop it.

use crate::{config::Config, errors::StartError};
use rollcall_cluster::Founding;
use rollcall_mesh::{BACKOFF_MAX, ForeignDial, Mesh};
use rollcall_raft::Groups;
use std::time::Duration;
use tokio::{sync::watch, time::Instant};

/// How long a node listens for dials before it serves alone: the longest pause between two, and time to connect.
const LISTEN_TIME: Duration = BACKOFF_MAX.saturating_add(Duration::from_millis(250));
/// A cluster that has not dialled for this long no longer prevents a bootstrap.
const DIAL_EXPIRY: Duration = Duration::from_secs(5);

/// Watches for dials by another cluster of this node's cluster name.
pub(crate) struct SecondClusterGuard {
    dials: watch::Receiver<Option<ForeignDial>>,
    /// When a cluster that dials this address has had time to do so.
    listened_at: Instant,
    /// A cluster that awaits a backup is meant to succeed the one that may still dial.
    is_enabled: bool,
}

impl SecondClusterGuard {
    /// Call it when the mesh has begun to listen.
    pub(crate) fn new(config: &Config, mesh: &Mesh) -> Self {
        let cluster = &config.cluster;
        // Without a secret or TLS the mesh is confined to one machine, where a quick start matters more.
        let listens = !cluster.await_restore && (cluster.secret.is_some() || cluster.tls.is_some());
        let listened_at = Instant::now() + if listens { LISTEN_TIME } else { Duration::ZERO };
        SecondClusterGuard { dials: mesh.foreign_dials(), listened_at, is_enabled: !cluster.await_restore }
    }

    /// Why the cluster with this id and number of founders must not be bootstrapped now.
    pub(crate) async fn objection(&self, cluster_id: &str, founders: usize) -> Option<String> {
        if founders == 1 {
            tokio::time::sleep_until(self.listened_at).await;
        }
        let dial = self.dials.borrow().clone()?;
        // Other founders that are ahead dial with the id of the new cluster.
        (self.is_enabled && dial.cluster_id != cluster_id && dial.at.elapsed() < DIAL_EXPIRY).then(|| {
            format!(
                "the cluster with the same name and id {} dials this node as a member, so it does not bootstrap another: \
                 set `seeds` in [cluster] to running members, or stop that cluster",
                dial.cluster_id
            )
        })
    }

    /// Delays the start of a node that is alone until another cluster has had time to dial it.
    pub(crate) async fn check_start(&self, founding: &Founding, groups: &Groups) -> Result<(), StartError> {
        if !is_alone(founding, groups) {
            return Ok(());
        }
        tokio::time::timeout_at(self.listened_at, self.until_dialled(founding, groups)).await.map_or(Ok(()), Err)
    }

    /// Waits until another cluster dials this node while it is alone.
    pub(crate) async fn until_dialled(&self, founding: &Founding, groups: &Groups) -> StartError {
        let mut dials = self.dials.clone();
        loop {
            let dial = dials.borrow_and_update().clone().filter(|dial| dial.at.elapsed() < DIAL_EXPIRY);
            if let Some(ForeignDial { cluster_id, .. }) = dial
                && self.is_enabled
                && is_alone(founding, groups)
                && groups.cluster().replica().read().state.predecessor() != Some(&cluster_id)
            {
                return StartError::SecondCluster { cluster_id };
            }
            if dials.changed().await.is_err() {
                return std::future::pending().await;
            }
        }
    }
}

/// Whether this node bootstrapped its cluster alone and is its only member.
fn is_alone(founding: &Founding, groups: &Groups) -> bool {
    matches!(&founding.members[..], [founder] if founder.id == groups.me())
        && groups.cluster().replica().read().state.members().len() <= 1
}
