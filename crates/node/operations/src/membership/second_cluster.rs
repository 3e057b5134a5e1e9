//! Prevents a member that has lost its disk and its seeds from serving as a second cluster with the same name.
//!
//! The original cluster keeps dialling that member with the cluster name and secret. While it does, an empty node joins
//! it or waits, and a node that has bootstrapped alone exits. A cluster with several members ignores such dials, so
//! that a leftover node of an earlier cluster cannot stop it.

use crate::errors::StartError;
use rollcall_cluster::ClusterBootstrap;
use rollcall_config::Config;
use rollcall_mesh::{BACKOFF_MAX, ForeignDial, Mesh};
use rollcall_raft::Groups;
use std::time::Duration;
use tokio::{sync::watch, time::Instant};

/// How long a node waits for connections from an existing cluster before it serves as a single-node cluster. This is
/// the maximum reconnect backoff plus the time that a busy node needs to connect.
const LISTEN_TIME: Duration = BACKOFF_MAX.saturating_add(Duration::from_millis(1500));
/// Another cluster with the same name stops blocking this node's bootstrap when it has not tried to connect for this
/// long.
const DIAL_EXPIRY: Duration = Duration::from_secs(5);

/// Watches for connection attempts from another cluster that has the same name as this node's cluster.
pub struct SecondClusterGuard {
    dials: watch::Receiver<Option<ForeignDial>>,
    /// The time by which another cluster that has this node as a member would have tried to connect.
    listen_deadline: Instant,
    /// Whether connection attempts from another cluster can stop this node. False if this cluster awaits a restore,
    /// because it is then meant to replace the other cluster.
    is_enabled: bool,
}

impl SecondClusterGuard {
    /// Creates the guard. Call it after the mesh has started listening.
    pub fn new(config: &Config, mesh: &Mesh, has_shared_credentials: bool) -> Self {
        let cluster = &config.cluster;
        // No other cluster can connect to a node that generates its own secret.
        let listens = !cluster.await_restore && has_shared_credentials;
        let listen_deadline = Instant::now() + if listens { LISTEN_TIME } else { Duration::ZERO };
        SecondClusterGuard { dials: mesh.foreign_dials(), listen_deadline, is_enabled: !cluster.await_restore }
    }

    /// Returns the latest dial of a cluster that expects one of its members at this node's address.
    pub(crate) fn recent_dial(&self) -> Option<ForeignDial> {
        self.dials.borrow().clone().filter(|dial| self.is_enabled && dial.at.elapsed() < DIAL_EXPIRY)
    }

    /// Returns the reason why the cluster must not be bootstrapped now, if any. `founders` is the number of bootstrap
    /// members.
    pub(crate) async fn bootstrap_blocker(&self, cluster_id: &str, founders: usize) -> Option<String> {
        if founders == 1 {
            tokio::time::sleep_until(self.listen_deadline).await;
        }

        let dial = self.recent_dial()?;

        // Ignore connection attempts that carry the new cluster's own id. They come from members that finished the
        // bootstrap earlier.
        (dial.cluster_id != cluster_id).then(|| {
            format!(
                "not bootstrapping a new cluster: cluster {}, which has the same name, connects to this node \
                 as a member; set `seeds` in [cluster] to its running members, or stop that cluster",
                dial.cluster_id
            )
        })
    }

    /// Delays the start of a single-node cluster until another cluster has had time to dial it, and fails if one does.
    pub async fn check_start(&self, founding: &ClusterBootstrap, groups: &Groups) -> Result<(), StartError> {
        if !is_alone(founding, groups) {
            return Ok(());
        }
        tokio::time::timeout_at(self.listen_deadline, self.until_dialled(founding, groups)).await.map_or(Ok(()), Err)
    }

    /// Waits until another cluster dials this node while it is its cluster's only member.
    pub async fn until_dialled(&self, founding: &ClusterBootstrap, groups: &Groups) -> StartError {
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

/// Returns true if this node bootstrapped its cluster alone and is still the only member.
fn is_alone(founding: &ClusterBootstrap, groups: &Groups) -> bool {
    matches!(&founding.members[..], [founder] if founder.id == groups.me())
        && groups.cluster().replica().read().state.members().len() <= 1
}
