//! Restores a partition from the numbered parts of a backup. A partition applies each part once and in order, and
//! accepts a backup only if it has no data of its own.

use crate::Partition;
use rollcall_presence::RestoredClient;
use rollcall_retained::RestoredMessage;
use rollcall_types::{BackupId, ClusterTime, Epoch};
use serde::{Deserialize, Serialize};

/// A numbered chunk of a partition's backed-up state, applied in one log entry.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RestorePart {
    pub backup: BackupId,
    /// The sequence number, counted from 0 without gaps. Part 0 carries no data and only checks that the partition is
    /// empty.
    pub number: u32,
    /// True for the final part.
    pub last: bool,
    /// The highest epoch that the backed-up partition had assigned. It is 0 in part 0 of the restore, which carries no
    /// data.
    pub last_epoch: Epoch,
    pub clients: Vec<RestoredClient>,
    /// The retained messages in this part.
    pub messages: Vec<RestoredMessage>,
}

/// The result of applying a [`RestorePart`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum RestoreOutcome {
    /// The partition accepts this backup and reports its restore progress.
    Progress {
        /// The number of the part that the partition expects next.
        next: u32,
        /// True once the final part is applied.
        done: bool,
    },
    /// The partition has, or once had, its own clients or retained messages.
    NotEmpty,
    /// The partition has already restored all or part of a different backup.
    OtherBackup,
}

/// Records which backup a partition is restoring and how many of its parts have been applied.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PartitionRestore {
    backup: BackupId,
    next: u32,
    done: bool,
}

impl RestorePart {
    /// Returns part 0, which carries no data and only checks that the partition is empty.
    #[must_use]
    pub fn first(backup: BackupId) -> Self {
        let clients = Vec::new();
        let messages = Vec::new();
        RestorePart { backup, number: 0, last: false, last_epoch: Epoch(0), clients, messages }
    }
}

impl PartitionRestore {
    /// Returns the number of the next expected part, which increases with each applied part.
    pub(crate) fn next_part_number(&self) -> u32 {
        self.next
    }
}

impl Partition {
    /// Applies a part if it is the next one expected. A duplicate or out-of-order part changes nothing.
    pub(crate) fn restore(&mut self, at: ClusterTime, part: RestorePart) -> RestoreOutcome {
        let is_empty = self.presence.is_unused() && self.retained.is_empty() && self.identities.is_empty();
        let mut progress = match self.restore_progress {
            Some(progress) if progress.backup == part.backup => progress,
            Some(_) if !is_empty => return RestoreOutcome::OtherBackup,
            None if !is_empty => return RestoreOutcome::NotEmpty,
            _ => PartitionRestore { backup: part.backup, next: 0, done: false },
        };

        if !progress.done && part.number == progress.next {
            if part.number > 0 {
                self.presence.restore(part.last_epoch, part.clients);
                self.retained.restore(at, part.messages);
                if self.fleets.is_active() {
                    self.fleets.refresh_all();
                }
            }

            progress.next += 1;
            progress.done = part.last;
            self.restore_progress = Some(progress);
        }

        RestoreOutcome::Progress { next: progress.next, done: progress.done }
    }
}
