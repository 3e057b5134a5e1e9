//! Derives the budget of sockets from the process's limit of open files.

use rollcall_quota::FileBudget;
use std::sync::Arc;

const CONNECTIONS_CAPACITY: &str = "rollcall_connections_capacity";

/// Creates the budget and reports its capacity. The metrics recorder must be installed.
pub(crate) fn budget(has_https: bool) -> Arc<FileBudget> {
    let limit = rollcall_platform::open_files::limit().and_then(|limit| usize::try_from(limit).ok());
    let budget = limit.map_or_else(FileBudget::default, FileBudget::new);
    let budget = if has_https { budget.with_https() } else { budget };

    metrics::describe_gauge!(
        CONNECTIONS_CAPACITY,
        metrics::Unit::Count,
        "MQTT clients that the limit of open files allows on this node"
    );
    metrics::gauge!(CONNECTIONS_CAPACITY).set(budget.capacity() as f64);
    Arc::new(budget)
}
