//! Bootstraps a cluster with the users and policies from the configuration.

use crate::{
    access::{
        bootstrap_access::{BootstrapAccess, build_bootstrap_access},
        control::commit_managed_change,
    },
    errors::StartError,
};
use rollcall_cluster::{ClusterBootstrap, Condition, ManagedChange, PasswordHash};
use rollcall_config::Config;
use rollcall_contracts::AccessChangeRequest;
use rollcall_raft::Replication;
use std::{sync::Arc, time::Duration};

/// Timeout for storing the SCRAM keys of one initial user.
const SCRAM_KEYS_TIMEOUT: Duration = Duration::from_secs(3);

/// Returns when this node or another one has bootstrapped the cluster.
pub async fn bootstrap_cluster(
    config: &Config,
    founding: &ClusterBootstrap,
    replication: &Arc<Replication>,
) -> Result<(), StartError> {
    let mut accounts = BootstrapAccess::default();
    let with_accounts = async {
        accounts = build_bootstrap_access(config).await?;
        let BootstrapAccess { users, policies, .. } = accounts.clone();
        Ok::<_, StartError>(ClusterBootstrap { users, policies, ..founding.clone() })
    };

    rollcall_serving::bootstrap_cluster(replication, founding, with_accounts).await?;
    store_initial_scram_keys(config, accounts, replication).await;
    Ok(())
}

/// Stores the SCRAM keys of the initial users, because the bootstrap command has no field for them. If another node's
/// bootstrap command won, the password hashes differ and the cluster rejects these keys.
async fn store_initial_scram_keys(config: &Config, accounts: BootstrapAccess, replication: &Arc<Replication>) {
    for (username, keys) in accounts.scram_keys {
        let Some(user) = accounts.users.iter().find(|user| user.username == username) else { continue };
        let password_hash = PasswordHash(user.password_hash.clone());
        let asked = AccessChangeRequest {
            requested_by: "founding".to_owned(),
            source: String::new(),
            only_if: Condition::Always,
            change: ManagedChange::SetScramKeys { username, password_hash, keys },
        };

        if commit_managed_change(replication, &config.node.name, asked, SCRAM_KEYS_TIMEOUT).await.is_err() {
            tracing::warn!("cannot store the SCRAM-SHA-256 keys of a bootstrap user; set the user's password again");
        }
    }
}
