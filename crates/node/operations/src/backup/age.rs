//! The metric for the age of the last stored backup.

use metrics::{Unit, describe_gauge, gauge};
use rollcall_raft::Replication;

const AGE: &str = "rollcall_backup_age_seconds";

/// Records the current age. Call it for each scrape.
pub fn export(replication: &Replication) {
    let replica = replication.groups().cluster().replica();
    let confirmed_at = {
        let state = &replica.read().state;
        state.last_backup_at().map(|at| state.real_time().to_cluster_time(at))
    };

    if let Some(at) = confirmed_at {
        describe_gauge!(AGE, Unit::Seconds, "time since a scheduled backup was last stored; absent before the first");
        gauge!(AGE).set((replica.now().since(at) / 1_000) as f64);
    }
}
