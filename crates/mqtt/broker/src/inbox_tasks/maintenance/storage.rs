//! Tells an inbox group how much of the session storage the other groups use.

use super::GroupMaintainer;
use crate::client_session::inbox_link::GroupLink;
use futures_util::future::join_all;
use rollcall_inbox::{InboxMaintenance, InboxQueryResponse, Query, SharedStorage, StorageUsage};
use rollcall_types::InboxGroup;

/// The usage is stored in steps of this fraction of the storage, so that small changes need no log entry.
const STEPS: u64 = 128;

/// A group's stored view of the storage, and the size of one step.
pub(super) struct StorageView {
    stored: SharedStorage,
    step: StorageUsage,
}

impl GroupMaintainer {
    /// Returns `None` while a group that this node leads is too small to compete with the others.
    pub(super) fn storage_view(link: &GroupLink) -> Option<StorageView> {
        let mut view = None;
        link.log.inspect_if_leader(link.id, &mut |state, _| {
            let Some(stored) = state.shared_storage() else { return };
            let bytes = state.limits().group_bytes.saturating_mul(stored.groups.into());
            let step =
                StorageUsage { bytes: bytes.div_ceil(STEPS), memory_bytes: stored.memory_bytes_max.div_ceil(STEPS) };

            let is_idle = round_down(state.storage_usage(), step) + stored.used_by_others == StorageUsage::default();
            view = (!is_idle).then_some(StorageView { stored, step });
        });

        view
    }

    /// Changes nothing unless all groups respond.
    pub(super) async fn update_storage(link: &GroupLink, StorageView { stored, step }: StorageView) -> Option<()> {
        let others = link.log.groups().into_iter().filter(|group| *group != link.id);
        let usages = join_all(others.map(|group| usage_of(link, group))).await;
        let total = usages.into_iter().try_fold(StorageUsage::default(), |sum, usage| Some(sum + usage?))?;

        let used_by_others = round_down(total, step);
        if used_by_others != stored.used_by_others {
            let command = InboxMaintenance::SetStorage(SharedStorage { used_by_others, ..stored });
            link.log.propose_maintenance(link.id, command).await.ok()?;
        }

        Some(())
    }
}

async fn usage_of(link: &GroupLink, group: InboxGroup) -> Option<StorageUsage> {
    let response = match link.log.query_local(group, &Query::StorageUsage) {
        Some(response) => response,
        None => link.log.query(group, Query::StorageUsage).await.ok()?.1,
    };

    let InboxQueryResponse::StorageUsage(usage) = response else { return None };
    Some(usage)
}

fn round_down(usage: StorageUsage, step: StorageUsage) -> StorageUsage {
    let round = |used: u64, step: u64| used - used.checked_rem(step).unwrap_or(0);
    StorageUsage { bytes: round(usage.bytes, step.bytes), memory_bytes: round(usage.memory_bytes, step.memory_bytes) }
}
