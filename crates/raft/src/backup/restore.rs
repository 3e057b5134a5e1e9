//! Restores a partition from a backup. The backed-up state is split into numbered parts. A partition applies each part
//! once and in order, and accepts a backup only if it has no data of its own.
//!
//! `restore_client` proposes the parts.

use crate::{Partition, config::RESTORE_PART_BYTES, payload, replica::ReplicatedState as _};
use rollcall_cluster::{ClusterState, RestoreStep, RestoredItem};
use rollcall_identities::IdentityState;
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
        let (clients, messages) = (Vec::new(), Vec::new());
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
            }
            progress.next += 1;
            progress.done = part.last;
            self.restore_progress = Some(progress);
        }
        RestoreOutcome::Progress { next: progress.next, done: progress.done }
    }
}

/// Splits a partition's backed-up state into ordered parts, and returns them with the cluster time of that state and
/// its device identities, which are restored separately. Fails if `state` cannot be decoded.
pub fn partition_parts(
    backup: BackupId,
    state: &[u8],
) -> Result<(ClusterTime, impl Iterator<Item = RestorePart> + Send + use<>, IdentityState), String> {
    let Partition { presence, retained, identities, .. } = Partition::decode(state).map_err(|e| e.to_string())?;
    let time = presence.time();
    let (last_epoch, clients) = presence.into_restored();
    let mut items =
        clients.map(PartitionItem::Client).chain(retained.into_restored().map(PartitionItem::Message)).peekable();
    let mut number = 0;
    let mut over = false;
    let rest = std::iter::from_fn(move || {
        if over {
            return None;
        }
        number += 1;
        let (mut clients, mut messages, mut bytes) = (Vec::new(), Vec::new(), 0);
        while bytes < RESTORE_PART_BYTES {
            match items.next() {
                Some(PartitionItem::Client(client)) => {
                    bytes += encoded_size(&client);
                    clients.push(client);
                }
                Some(PartitionItem::Message(message)) => {
                    bytes += encoded_size(&message);
                    messages.push(message);
                }
                None => break,
            }
        }
        over = items.peek().is_none();
        Some(RestorePart { backup, number, last: over, last_epoch, clients, messages })
    });
    Ok((time, std::iter::once(RestorePart::first(backup)).chain(rest), identities))
}

enum PartitionItem {
    Client(RestoredClient),
    Message(RestoredMessage),
}

/// Splits the users in the cluster group's backed-up state into an ordered list of restore commands, and returns them
/// with the cluster time of that state. Fails if `state` cannot be decoded.
pub fn account_steps(
    backup: BackupId,
    state: &[u8],
) -> Result<(ClusterTime, impl Iterator<Item = RestoreStep> + Send + use<>), String> {
    let state = ClusterState::decode(state).map_err(|e| e.to_string())?;
    let time = state.time();
    Ok((time, split_into_steps(backup, state.into_restore_items())))
}

fn split_into_steps(
    backup: BackupId,
    mut items: impl Iterator<Item = RestoredItem>,
) -> impl Iterator<Item = RestoreStep> {
    let mut number = 0;
    std::iter::from_fn(move || {
        let (mut some, mut bytes): (Vec<RestoredItem>, _) = (Vec::new(), 0);
        while bytes < RESTORE_PART_BYTES
            && let Some(item) = items.next()
        {
            bytes += encoded_size(&item);
            some.push(item);
        }
        if some.is_empty() {
            return None;
        }
        number += 1;
        Some(RestoreStep::Accounts { backup, number: number - 1, items: some })
    })
}

fn encoded_size(item: &impl Serialize) -> usize {
    payload::encode(item).map_or(RESTORE_PART_BYTES, |bytes| bytes.len())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::replica::partition::PartitionEntry;
    use rollcall_cluster::{Role, User};
    use rollcall_presence::{PartitionCommand, PartitionLimits};
    use rollcall_retained::{RetainedBatch, RetainedCommand, RetainedLimits, RetainedOperation};
    use rollcall_types::{Incarnation, LogIndex, Message, MessageProperties, NodeId, Owner, PartitionId, QoS};

    const BACKUP: BackupId = BackupId([7; 16]);
    const MESSAGE_BYTES: usize = 100_000;

    fn empty() -> Partition {
        Partition::new(PartitionId(0), PartitionLimits { feed_entries_max: 10, feed_age_ms_max: 1_000 })
    }

    /// Keeps so many messages.
    fn keeping(messages: u64) -> Partition {
        let mut state = empty();
        for number in 1..=messages {
            let message = Message {
                topic: format!("t/{number}"),
                payload: vec![1; MESSAGE_BYTES],
                qos: QoS::AtMostOnce,
                retain: true,
                properties: MessageProperties::default(),
            };
            let source = Owner { node: NodeId(1), incarnation: Incarnation(1) };
            let batch = RetainedBatch { source, number, operations: vec![RetainedOperation::Store(Box::new(message))] };
            let retained = RetainedCommand { limits: RetainedLimits::default(), batches: vec![batch] };
            let presence = PartitionCommand { at: ClusterTime(number), batches: Vec::new(), housekeeping: Vec::new() };
            state.apply(LogIndex(number), PartitionEntry { presence, retained, restore: None, identities: None });
        }
        state
    }

    #[test]
    fn a_large_state_is_split_into_bounded_parts_without_loss_or_duplicates() {
        let old = keeping(20);
        let (_, parts, _) = partition_parts(BACKUP, &old.encode().unwrap()).unwrap();
        let parts: Vec<RestorePart> = parts.collect();
        assert!(parts.len() > 4, "{}", parts.len());
        let mut new = empty();
        for (place, part) in parts.iter().enumerate() {
            assert!(encoded_size(part) < RESTORE_PART_BYTES + 2 * MESSAGE_BYTES);
            assert_eq!((part.number as usize, part.last), (place, place + 1 == parts.len()));
            for _ in 0..2 {
                let outcome = new.restore(ClusterTime(1), part.clone());
                assert_eq!(outcome, RestoreOutcome::Progress { next: part.number + 1, done: part.last });
            }
        }
        assert_eq!((new.retained.len(), new.retained.bytes()), (20, old.retained.bytes()));
        // The same file gives the same parts: another node goes on where this one broke off.
        let (_, again, _) = partition_parts(BACKUP, &old.encode().unwrap()).unwrap();
        assert!(again.eq(parts));
    }

    #[test]
    fn an_empty_state_has_a_last_part_too() {
        let (_, parts, _) = partition_parts(BACKUP, &empty().encode().unwrap()).unwrap();
        let lasts: Vec<bool> = parts.map(|part| part.last).collect();
        assert_eq!(lasts, [false, true]);
        let (_, mut steps) = account_steps(BACKUP, &ClusterState::default().encode().unwrap()).unwrap();
        assert_eq!(steps.next(), None);
        assert!(partition_parts(BACKUP, b"").is_err() && account_steps(BACKUP, b"\x09").is_err());
    }

    #[test]
    fn users_are_restored_in_bounded_steps() {
        let users = (0..40).map(|number| User {
            username: format!("u{number:02}"),
            password_hash: "x".repeat(40_000),
            role: Role::Client,
        });
        let items: Vec<RestoredItem> = users.map(RestoredItem::User).collect();
        let steps: Vec<RestoreStep> = split_into_steps(BACKUP, items.clone().into_iter()).collect();
        assert!(steps.len() > 2 && steps.iter().all(|step| encoded_size(step) < RESTORE_PART_BYTES + 100_000));
        let flattened = steps.into_iter().enumerate().flat_map(|(place, step)| match step {
            RestoreStep::Accounts { number, items, .. } if number as usize == place => items,
            other => panic!("{other:?}"),
        });
        assert!(flattened.eq(items));
    }
}
