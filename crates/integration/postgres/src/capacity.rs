//! Derives the size of a pool from the server's free connections.
//!
//! All pools apply the same rule to the same counts, so nodes and clusters need no coordination.

use crate::statement::Rows;

/// One row for each limit: those of the server, the database and the role. No privilege is needed.
pub(crate) const USAGE: &str = "\
WITH sessions AS (SELECT datid, usesysid FROM pg_stat_activity WHERE datid IS NOT NULL AND usesysid IS NOT NULL) \
SELECT pg_backend_pid() AS pid, * FROM (SELECT current_setting('max_connections')::int \
 - current_setting('superuser_reserved_connections')::int \
 - coalesce(current_setting('reserved_connections', true)::int, 0) AS allowed, count(*) AS used FROM sessions \
UNION ALL SELECT datconnlimit, (SELECT count(*) FROM sessions WHERE datid = oid) FROM pg_database \
 WHERE datname = current_database() \
UNION ALL SELECT rolconnlimit, (SELECT count(*) FROM sessions WHERE usesysid = oid) FROM pg_roles \
 WHERE rolname = session_user AND NOT rolsuper) limits WHERE allowed > 0";

/// The percentages of a limit that pools leave free. Only the first hundred connections of a limit count.
const FREE_PERCENT_SINKS: isize = 40;
const FREE_PERCENT_LOGINS: isize = 20;
/// With fewer free connections, a sink keeps no idle one.
const FREE_PERCENT_MIN: isize = 5;
/// The number of pools that may grow at the same moment without exceeding the headroom much.
const CONCURRENT_POOLS: usize = 64;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Sizing {
    /// Shrinks only if the server refuses a connection.
    Fixed,
    /// Shrinks first, because records can wait.
    Sinks,
    Logins,
}

#[derive(Clone, Copy)]
pub(crate) struct Usage {
    allowed: isize,
    used: isize,
}

impl Usage {
    /// Returns nothing behind a pooler, whose clients take no server connections of their own.
    pub(crate) fn parse(rows: &Rows, process_id: i32) -> Vec<Usage> {
        let number = |row, column| rows.get(row, column)?.parse::<isize>().ok();
        let direct = (0..rows.rows.len()).filter(|row| number(*row, "pid") == Some(process_id as isize));
        direct.filter_map(|row| Some(Usage { allowed: number(row, "allowed")?, used: number(row, "used")? })).collect()
    }

    fn headroom(self, free_percent: isize) -> isize {
        self.allowed - self.used - (self.allowed.min(100) * free_percent / 100).max(1)
    }
}

#[derive(Clone, Copy)]
pub(crate) struct Capacity {
    pub(crate) connections: usize,
    pub(crate) concurrent_connects: usize,
    pub(crate) keeps_idle: bool,
}

impl Capacity {
    /// Opens one connection at a time, because the server's usage is unknown or high.
    pub(crate) fn cautious(connections: usize) -> Self {
        Capacity { connections, concurrent_connects: 1, keeps_idle: true }
    }

    /// `open` connections of the pool are included in `usage`.
    pub(crate) fn new(sizing: Sizing, size: usize, open: usize, usage: &[Usage]) -> Self {
        let percent = if sizing == Sizing::Logins { FREE_PERCENT_LOGINS } else { FREE_PERCENT_SINKS };
        let Some((headroom, used)) = usage.iter().map(|one| (one.headroom(percent), one.used)).min() else {
            return Capacity { concurrent_connects: size, ..Capacity::cautious(size) };
        };

        // Each pool gives up its part of a deficit.
        let change = if headroom < 0 { (headroom * open as isize).div_euclid(used.max(1)) } else { headroom };
        Capacity {
            connections: open.saturating_add_signed(change).max(1).min(size),
            concurrent_connects: 1 + headroom.max(0) as usize / CONCURRENT_POOLS,
            keeps_idle: sizing == Sizing::Logins || usage.iter().all(|one| one.headroom(FREE_PERCENT_MIN) >= 0),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sinks_shrink_before_logins_and_only_on_a_crowded_server() {
        for (allowed, used, expected) in [(97, 20, [8, 8]), (97, 59, [6, 8]), (97, 97, [3, 4]), (5_000, 4_900, [8, 8])]
        {
            let capacity = |sizing| Capacity::new(sizing, 8, 6, &[Usage { allowed, used }]).connections;
            assert_eq!([Sizing::Sinks, Sizing::Logins].map(capacity), expected, "{used} of {allowed}");
        }
    }
}
