//! Selects the limits on retained messages for the partitions that this node leads.

use crate::groups::Groups;
use rollcall_retained::RetainedLimits;

/// Returns one partition's limits. The leader writes them into each log entry, so all replicas agree.
pub(crate) fn retained_limits(groups: &Groups) -> RetainedLimits {
    let config = groups.config();
    let Some(source) = &config.limit_source else { return config.retained };

    source.retained_limits()
}
