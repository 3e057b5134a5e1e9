//! Bootstraps a cluster with the users and policies from the configuration.

use crate::{
    access::{
        control::manage,
        first_accounts::{FirstAccounts, first_accounts},
    },
    config::Config,
    errors::StartError,
};
use rollcall_cluster::{Condition, Founding, ManagedChange, PasswordHash};
use rollcall_contracts::AskedChange;
use rollcall_raft::Replication;
use std::{sync::Arc, time::Duration};

/// Timeout for storing the SCRAM keys of one initial user.
const KEYS_WITHIN: Duration = Duration::from_secs(3);

/// Returns when this node or another one has bootstrapped the cluster.
pub(crate) async fn found(
    config: &Config,
    founding: &Founding,
    replication: &Arc<Replication>,
) -> Result<(), StartError> {
    let mut accounts = FirstAccounts::default();
    let with_accounts = async {
        accounts = first_accounts(config).await?;
        let FirstAccounts { users, policies, .. } = accounts.clone();
        Ok::<_, StartError>(Founding { users, policies, ..founding.clone() })
    };
    rollcall_serving::found(replication, founding, with_accounts).await?;
    first_keys(config, accounts, replication).await;
    Ok(())
}

/// Stores the SCRAM keys of the initial users, because the bootstrap command has no field for them. If another node's
/// bootstrap command won, the password hashes differ and the cluster rejects these keys.
async fn first_keys(config: &Config, accounts: FirstAccounts, replication: &Arc<Replication>) {
    for (username, keys) in accounts.scram_keys {
        let Some(user) = accounts.users.iter().find(|user| user.username == username) else { continue };
        let password_hash = PasswordHash(user.password_hash.clone());
        let asked = AskedChange {
            by: "founding".to_owned(),
            source: String::new(),
            only_if: Condition::Always,
            change: ManagedChange::SetScramKeys { username, password_hash, keys },
        };
        if manage(replication, &config.node.name, asked, KEYS_WITHIN).await.is_err() {
            tracing::warn!("cannot store the SCRAM-SHA-256 keys of a bootstrap user; set the user's password again");
        }
    }
}
