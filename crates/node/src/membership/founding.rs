//! Founding a cluster with the accounts of the configuration.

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

/// Longest wait until the keys of one of the first users are stored.
const KEYS_WITHIN: Duration = Duration::from_secs(3);

/// Returns once the cluster is formed, by this node or by another.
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

/// The keys of the first users follow the founding, which has no place for them. Another founder's founding may have been
/// the one that counted: then these are keys of no user's password, and refused.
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
            tracing::warn!("a first user has no keys for SCRAM-SHA-256: set its password again");
        }
    }
}
