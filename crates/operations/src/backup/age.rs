//! The metric for the age of the last stored backup.

use crate::wall_clock::unix_ms;
use metrics::{Unit, describe_gauge, gauge};
use rollcall_raft::Replication;

const AGE: &str = "rollcall_backup_age_seconds";

/// Records the current age. Call it for each scrape.
pub fn export(replication: &Replication) {
    let confirmed_at = replication.groups().cluster().replica().read().state.last_backup_at();
    if let Some(at) = confirmed_at {
        describe_gauge!(AGE, Unit::Seconds, "time since a scheduled backup was last stored; absent before the first");
        gauge!(AGE).set((unix_ms().saturating_sub(at.0) / 1_000) as f64);
    }
}
