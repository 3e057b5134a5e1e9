//! Writes each audit record to this node's log. Every node follows its own replica, so a record is logged even if the
//! node that received the request fails.

use rollcall_cluster::{AuditRecord, RestoreProgress};
use rollcall_raft::Replication;
use serde::{Deserialize, Serialize};
use std::{
    collections::VecDeque,
    fs, io,
    path::{Path, PathBuf},
    sync::Arc,
    thread,
};
use tokio::{sync::mpsc, task::spawn_blocking};

/// The log target of audit records. Logging to it blocks until the line is written.
pub const AUDIT_TARGET: &str = "rollcall::audit";
/// Holds the [`Position`]. Losing it only repeats lines, so it is never synced.
const FILE_NAME: &str = "audit-position";
/// Further records wait in the cluster state.
const QUEUED_BATCHES_MAX: usize = 1;

/// The last logged record. A restore, which a cluster completes at most once, continues the numbers of its backup.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
struct Position {
    is_restored: bool,
    number: u64,
}

impl Position {
    fn load(path: &Path) -> Position {
        fs::read(path).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok()).unwrap_or_default()
    }

    fn save(self, path: &Path) -> io::Result<()> {
        let temporary = path.with_extension("tmp");
        fs::write(&temporary, serde_json::to_vec(&self)?)?;
        fs::rename(temporary, path)
    }
}

struct Batch {
    records: Vec<AuditRecord>,
    /// How many records the cluster dropped before this node could log them.
    missed: u64,
    end: Position,
}

impl Batch {
    fn after(logged: Position, audit: &VecDeque<AuditRecord>, is_restored: bool) -> Option<Batch> {
        let end = Position { is_restored, number: audit.back()?.number };
        if end <= logged {
            return None;
        }

        let first = if is_restored == logged.is_restored {
            logged.number + 1
        } else {
            // The cluster that the backup came from has logged the earlier records.
            audit.iter().rfind(|record| record.action == "restore").or(audit.front())?.number
        };

        let records: Vec<AuditRecord> = audit.iter().filter(|record| record.number >= first).cloned().collect();
        let is_new_node = logged == Position::default();
        let missed = if is_new_node { 0 } else { (end.number + 1).saturating_sub(first + records.len() as u64) };
        Some(Batch { records, missed, end })
    }

    fn log(&self) {
        if self.missed > 0 {
            tracing::warn!(
                target: AUDIT_TARGET,
                missed = self.missed,
                "audit records were dropped before this node could log them; see the logs of the other nodes"
            );
        }

        for record in &self.records {
            // Both log formats quote and escape `&str` fields. The text format would not escape a `%` field.
            tracing::info!(
                target: AUDIT_TARGET,
                number = record.number,
                at = record.at.unix_ms(),
                by = record.by.name.as_str(),
                source = record.by.source.as_str(),
                node = record.by.node.as_str(),
                action = record.action.as_str(),
                object = record.object.as_str(),
                detail = record.detail.as_str(),
                "audit"
            );
        }
    }
}

/// Follows the cluster state until the cluster group stops.
pub async fn run(replication: Arc<Replication>, data_dir: PathBuf) {
    let path = data_dir.join(FILE_NAME);
    let load_path = path.clone();
    let mut position = spawn_blocking(move || Position::load(&load_path)).await.unwrap_or_default();
    let (sender, batches) = mpsc::channel(QUEUED_BATCHES_MAX);

    // The runtime waits for its blocking tasks, so with one of those a stalled log reader would prevent the exit.
    if let Err(error) = thread::Builder::new().name("audit-logger".to_owned()).spawn(move || write(batches, &path)) {
        tracing::error!(%error, "cannot start a thread; this node does not log audit records until it restarts");
        return;
    }

    let mut watch = replication.groups().cluster().replica().watch();
    while let Ok(permit) = sender.reserve().await {
        if let Some(batch) = next_batch(&replication, position) {
            position = batch.end;
            permit.send(batch);
        } else if watch.changed().await.is_err() {
            break;
        }
    }
}

fn next_batch(replication: &Replication, position: Position) -> Option<Batch> {
    let applied = replication.groups().cluster().replica().read();
    let is_restored = applied.state.restore().and_then(RestoreProgress::completed_at).is_some();
    Batch::after(position, applied.state.access().audit(), is_restored)
}

/// Saves the position after the lines, so that a crash repeats a record instead of losing it.
fn write(mut batches: mpsc::Receiver<Batch>, path: &Path) {
    while let Some(batch) = batches.blocking_recv() {
        batch.log();
        if let Err(error) = batch.end.save(path) {
            tracing::warn!(%error, path = %path.display(), "cannot save the audit position; a restart repeats lines");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rollcall_cluster::Actor;
    use rollcall_types::WallTime;

    /// Returns the numbers to log and the count of missed records. Records 5 and 7 are restores, and 8 was dropped.
    fn after(logged: (bool, u64), is_restored: bool) -> Option<(Vec<u64>, u64)> {
        let record = |number: u64| AuditRecord {
            number,
            at: WallTime::default(),
            by: Actor::default(),
            action: if matches!(number, 5 | 7) { "restore" } else { "put_user" }.to_owned(),
            object: String::new(),
            detail: String::new(),
            request: 0,
        };

        let audit = VecDeque::from([5, 6, 7, 9, 10].map(record));
        let batch = Batch::after(Position { is_restored: logged.0, number: logged.1 }, &audit, is_restored)?;
        Some((batch.records.iter().map(|record| record.number).collect(), batch.missed))
    }

    #[test]
    fn only_new_records_are_logged_even_while_the_replica_replays_old_ones() {
        assert_eq!(after((false, 9), false), Some((vec![10], 0)));
        for logged in [(false, 10), (false, 11), (true, 1)] {
            assert_eq!(after(logged, false), None, "{logged:?}");
        }
    }

    #[test]
    fn dropped_records_are_counted_except_on_a_new_node() {
        assert_eq!(after((false, 2), false), Some((vec![5, 6, 7, 9, 10], 3)));
        assert_eq!(after((false, 0), false), Some((vec![5, 6, 7, 9, 10], 0)));
    }

    #[test]
    fn a_restore_is_logged_without_the_history_of_its_backup() {
        for number in [1, 10, 50] {
            assert_eq!(after((false, number), true), Some((vec![7, 9, 10], 1)));
        }
        assert_eq!(after((true, 9), true), Some((vec![10], 0)));
    }
}
