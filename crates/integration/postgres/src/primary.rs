//! Recognizes a former primary that runs again after a failover. Rows written to it would be lost.

use crate::statement::Rows;

/// A standby returns no row.
pub(crate) const QUERY: &str = "\
SELECT system_identifier AS system, left(pg_walfile_name(pg_current_wal_lsn()), 8) AS timeline, \
pg_postmaster_start_time() AS started FROM pg_control_system() WHERE NOT pg_is_in_recovery()";

/// One run of a writable server.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Primary {
    /// Its index in the URL.
    server: usize,
    system: String,
    /// In hexadecimal, with a fixed width. Each promotion increases it.
    timeline: String,
    started: String,
}

impl Primary {
    pub(crate) fn parse(server: usize, rows: &Rows) -> Option<Self> {
        let [system, timeline, started] =
            ["system", "timeline", "started"].map(|column| rows.get(0, column).map(str::to_owned));
        Some(Primary { server, system: system?, timeline: timeline?, started: started? })
    }

    /// The same server may return to an earlier timeline, by a restore.
    pub(crate) fn has_replaced(&self, other: &Primary) -> bool {
        self.server != other.server && self.system == other.system && self.timeline > other.timeline
    }
}
