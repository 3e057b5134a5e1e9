//! Warns about settings that have no effect because this node already belongs to a cluster.

use rollcall_config::Config;
use rollcall_mesh::Mesh;
use rollcall_operations::membership::formation;
use rollcall_raft::Replication;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// Logs the settings that have no effect because this node already belongs to a cluster. Runs once, after the node has
/// identified its cluster.
pub(crate) async fn report(config: Config, mesh: Arc<Mesh>, replication: Arc<Replication>, ended: CancellationToken) {
    let looking = async {
        // Seeds that reject this node only cause a warning, because an existing member reads its cluster identity from
        // its data directory.
        for refusal in formation::seed_rejections(&config.cluster.seeds, &mesh).await {
            tracing::warn!(%refusal, "a configured seed rejected this node; the node stays in its current cluster");
        }

        let unknown = unknown_users(&config, &replication).await;
        if !unknown.is_empty() {
            tracing::warn!(
                users = unknown.join(", "),
                "ignoring users in auth.bootstrap_users that do not exist in this cluster: the setting \
                 applies only at bootstrap; create them with `rollcall users set`"
            );
        }
    };
    ended.run_until_cancelled(looking).await;
}

/// Returns the configured bootstrap users that do not exist in the cluster.
async fn unknown_users(config: &Config, replication: &Replication) -> Vec<String> {
    let replica = replication.groups().cluster().replica();
    let mut watch = replica.watch();

    // Wait for the bootstrap command, which creates the initial users.
    while replica.read().state.formed_cluster().is_none() {
        if watch.changed().await.is_err() {
            return Vec::new();
        }
    }

    let applied = replica.read();
    let named = config.auth.bootstrap_users.iter().map(|user| &user.username);
    named.filter(|name| applied.state.user(name).is_none()).cloned().collect()
}
