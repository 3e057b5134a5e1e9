//! What a configuration says and what has no effect on a member of a cluster: somebody should know.

use crate::{config::Config, membership::formation};
use rollcall_mesh::Mesh;
use rollcall_raft::Replication;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// Looks once, when the cluster is known, and says what it finds in the log.
pub(crate) async fn report(config: Config, mesh: Arc<Mesh>, replication: Arc<Replication>, ended: CancellationToken) {
    let looking = async {
        // A member goes by its data, whatever its seeds are.
        for refusal in formation::refusals(&config.cluster.seeds, &mesh).await {
            tracing::warn!(%refusal, "a seed in the configuration is none of this node's cluster, which it goes on in");
        }
        let unknown = unknown_users(&config, &replication).await;
        if !unknown.is_empty() {
            tracing::warn!(
                users = unknown.join(", "),
                "auth.bootstrap_users counts only when a cluster is first formed: this one has no such users; \
                 `rollcall users add` makes them"
            );
        }
    };
    ended.run_until_cancelled(looking).await;
}

/// Accounts of the configuration that the cluster has not.
async fn unknown_users(config: &Config, replication: &Replication) -> Vec<String> {
    let replica = replication.groups().cluster().replica();
    let mut watch = replica.watch();
    // They come with the first command of a new cluster.
    while replica.read().state.formed().is_none() {
        if watch.changed().await.is_err() {
            return Vec::new();
        }
    }
    let applied = replica.read();
    let named = config.auth.bootstrap_users.iter().map(|user| &user.username);
    named.filter(|name| applied.state.user(name).is_none()).cloned().collect()
}
