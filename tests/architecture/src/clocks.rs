//! Keeps wall clocks out of durations. `WallTime` has no arithmetic; this check covers the ways around that type.

use crate::{Breaches, sources::SourceFile};

const WAYS_AROUND: [&str; 8] = [
    "SystemTime::now",
    "UNIX_EPOCH.elapsed",
    "unix_ms().saturating_",
    "unix_ms().checked_",
    "unix_ms().abs_diff",
    "unix_ms() - ",
    "unix_ms() + ",
    "- wall_clock()",
];

/// Paths under `crates/`.
const ALLOWED: &[&str] = &[
    // They read the clock for everything else.
    "base/contracts/src/clock.rs",
    "replication/raft/src/clock.rs",
    // Absolute times from outside: tokens, certificates, signatures and `Retry-After`.
    "access/admission/src/credentials/secret_proof.rs",
    "access/authenticators/",
    "mqtt/broker/src/connection/expiry.rs",
    "integration/connectors/src/http/client.rs",
    "api/http-gateway/src/data_plane/call/access.rs",
    "api/http-gateway/src/request/client_certificate.rs",
    "api/management/src/tdmq/mod.rs",
    // The age of a backup: two clusters share no other clock.
    "node/operations/src/backup/",
    "replication/raft/src/backup/session_parts.rs",
    // They vary, align or order timestamps, and end nothing.
    "integration/integration/src/status_table/expected.rs",
    "node/operations/src/archive/mod.rs",
    "node/serving/src/events/late_wills.rs",
    // Not part of a node.
    "tools/bench/",
    "tools/commands/",
    "tools/xtask/",
];

#[must_use]
pub fn breaches(files: &[SourceFile]) -> Breaches {
    let is_checked = |path: &str| path.contains("/src/") && !ALLOWED.iter().any(|allowed| path.starts_with(allowed));
    let checked = files.iter().filter(|file| file.path.strip_prefix("crates/").is_some_and(is_checked));
    let breach = |file: &SourceFile| {
        let found = WAYS_AROUND.iter().find(|text| file.text.contains(**text))?;
        Some(format!(
            "{} has `{found}`: use `wall_clock()` for a timestamp, and `ClusterTime` for a duration",
            file.path
        ))
    };

    checked.filter_map(breach).collect()
}
