//! Finds the queues and budgets that are over half full, so that operators are warned before they are full.

use std::cmp::Reverse;

use rollcall_types::{ClientId, ClusterTime, QueuePolicy};

use crate::limits::{Budget, storage::QueueLoad};
use crate::parts::inbox::{Inbox, Slot};

/// The usage of one limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Fill {
    pub used: u64,
    pub limit: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueueFill {
    pub client_id: ClientId,
    pub username: String,
    pub is_connected: bool,
    /// True if the messages belong to suspended subscriptions.
    pub is_suspended: bool,
    /// When the client last read its queue.
    pub active_at: ClusterTime,
    pub policy: QueuePolicy,
    /// The limits are the lower of the configured one and what the storage allows now.
    pub messages: Fill,
    pub bytes: Fill,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct AbsentSession {
    pub since: ClusterTime,
    pub client_id: ClientId,
}

/// The sessions of offline clients, and their queues. A message counts once for each queue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OfflineUsage {
    pub sessions: u64,
    pub messages: u64,
    pub bytes: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FillReport {
    /// The largest of the queues that are over half full, largest first.
    pub filling: Vec<QueueFill>,
    /// The number of all queues that are over half full.
    pub filling_count: usize,
    pub largest: Option<QueueFill>,
    /// The bytes of all groups, or their memory if that is scarcer, and the level from which long queues are full.
    pub storage: Fill,
    pub is_short_of_memory: bool,
    /// This group's part of the used storage.
    pub own_bytes: u64,
    /// The number of sessions, and the number from which no more are stored.
    pub sessions: Fill,
    pub offline: OfflineUsage,
    /// The sessions that have been offline longest, in that order.
    pub absent: Vec<AbsentSession>,
}

/// Builds a [`FillReport`] in steps, so that a large group does not block its thread. The group may change in between.
#[derive(Debug)]
pub struct FillScan {
    next_slot: Slot,
    listed_max: usize,
    report: FillReport,
}

impl FillScan {
    /// The report lists at most `listed_max` queues and absent sessions.
    #[must_use]
    pub fn new(listed_max: usize) -> Self {
        FillScan { next_slot: 0, listed_max, report: FillReport::default() }
    }
}

impl Fill {
    #[must_use]
    pub fn is_over_half(self) -> bool {
        self.used > self.limit / 2
    }

    #[must_use]
    pub fn ratio(self) -> f64 {
        self.used as f64 / self.limit.max(1) as f64
    }
}

impl Budget<'_> {
    pub(crate) fn scan_fill(&self, scan: &mut FillScan, sessions_max: u32) -> Option<FillReport> {
        let slot_count = self.stored.inboxes.all().end;
        let end = scan.next_slot.saturating_add(sessions_max).min(slot_count);
        for inbox in (scan.next_slot..end).filter_map(|slot| self.stored.inboxes.get(slot)) {
            self.add_to_report(inbox, scan);
        }
        scan.next_slot = end;

        scan.report.filling.sort_by_key(|queue| Reverse(queue.bytes.used));
        scan.report.filling.truncate(scan.listed_max);
        if end < slot_count {
            return None;
        }

        let own = self.own_usage();
        let used = self.storage_usage();
        let size = self.storage_size();

        let disk = Fill { used: used.bytes, limit: self.pool_bytes() };
        let memory = Fill { used: used.memory_bytes, limit: size.memory_bytes / 4 * 3 };
        let is_short_of_memory = memory.ratio() > disk.ratio();
        let (storage, own_bytes) = if is_short_of_memory { (memory, own.memory_bytes) } else { (disk, own.bytes) };

        let sessions = Fill { used: self.clients.len() as u64, limit: self.sessions_max() };
        Some(FillReport { storage, is_short_of_memory, own_bytes, sessions, ..std::mem::take(&mut scan.report) })
    }

    fn add_to_report(&self, inbox: &Inbox, FillScan { report, listed_max, .. }: &mut FillScan) {
        let own = QueueLoad::of(inbox);
        if inbox.connection.is_none() {
            report.offline.sessions += 1;
            report.offline.messages += own.messages;
            report.offline.bytes += own.bytes;

            let position = report.absent.partition_point(|listed| listed.since <= inbox.active_at());
            if position < *listed_max {
                report
                    .absent
                    .insert(position, AbsentSession { since: inbox.active_at(), client_id: inbox.client_id.clone() });
                report.absent.truncate(*listed_max);
            }
        }

        let kept = self.kept_load(inbox).filter(|kept| kept.bytes > own.bytes);
        let queue = kept.unwrap_or(own);
        if queue.messages == 0 {
            return;
        }

        let limits = self.limits_of(inbox);
        let headroom = self.headroom(queue);
        let messages_max = queue.messages.saturating_add(headroom.messages).min(limits.messages.into());
        let bytes_max = queue.bytes.saturating_add(headroom.bytes).max(self.share_of_reserve(inbox)).min(limits.bytes);

        let messages = Fill { used: queue.messages, limit: messages_max };
        let bytes = Fill { used: queue.bytes, limit: bytes_max };
        let describe = || QueueFill {
            client_id: inbox.client_id.clone(),
            username: inbox.login.username().to_owned(),
            is_connected: inbox.connection.is_some(),
            is_suspended: kept.is_some(),
            active_at: inbox.active_at(),
            policy: self.policy_of(inbox).unwrap_or(QueuePolicy::DropNewest),
            messages,
            bytes,
        };

        if report.largest.as_ref().is_none_or(|largest| queue.bytes > largest.bytes.used) {
            report.largest = Some(describe());
        }

        if messages.is_over_half() || bytes.is_over_half() {
            report.filling_count += 1;
            report.filling.push(describe());
        }
    }
}
