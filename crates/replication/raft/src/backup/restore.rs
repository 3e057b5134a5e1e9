//! Splits the backed-up state of a partition or of the cluster group into numbered parts.
//!
//! `restore_client` proposes the parts.

use crate::{
    Partition,
    config::RESTORE_PART_BYTES,
    payload,
    replica::{ReplicatedState as _, restore::RestorePart},
};
use rollcall_cluster::{ClusterState, RestoreStep, RestoredItem};
use rollcall_fleets::FleetCommand;
use rollcall_identities::IdentityState;
use rollcall_presence::RestoredClient;
use rollcall_retained::RestoredMessage;
use rollcall_types::{BackupId, ClusterTime, Epoch, WallTime};
use serde::Serialize;

/// What is restored after a partition's numbered parts, in this order.
pub struct RestoredSeparately {
    pub identities: IdentityState,
    pub fleets: Vec<FleetCommand>,
}

/// Relates the times in a backup to the new cluster's time, which starts from its wall clock.
#[derive(Clone, Copy, Debug, Default)]
pub struct RestoreClocks {
    /// How far the wall clock was ahead of the old cluster group's time, at the backup.
    pub cluster_offset_ms: i64,
    pub now: WallTime,
}

impl RestoreClocks {
    /// Returns one shift for all times of a partition, which keeps the durations between them. An idle partition's own
    /// offset can be that of a clock that was corrected since. Of the two offsets, the greater one expires nothing early,
    /// but a state cannot be from the future.
    pub(super) fn shift_ms(self, state_time: ClusterTime, own_offset_ms: i64) -> i64 {
        let greater = own_offset_ms.max(self.cluster_offset_ms);
        let is_possible = state_time.shifted(greater).0 <= self.now.unix_ms();
        if is_possible { greater } else { own_offset_ms.min(self.cluster_offset_ms) }
    }
}

/// Splits a partition's backed-up state into ordered parts, and returns them with the cluster time of that state and
/// the data that is restored separately. Fails if `state` cannot be decoded.
pub fn partition_parts(
    backup: BackupId,
    state: &[u8],
    clocks: RestoreClocks,
) -> Result<(ClusterTime, impl Iterator<Item = RestorePart> + Send + use<>, RestoredSeparately), String> {
    let Partition { presence, retained, identities, fleets, .. } =
        Partition::decode(state).map_err(|e| e.to_string())?;
    let shift_ms = clocks.shift_ms(presence.time(), presence.real_time().offset_ms());
    let time = presence.time().shifted(shift_ms);
    let fleets = fleets.into_restored(shift_ms);

    let (last_epoch, clients) = presence.into_restored(shift_ms);
    let rest = split_into_parts(backup, last_epoch, clients, retained.into_restored(shift_ms));
    Ok((time, std::iter::once(RestorePart::first(backup)).chain(rest), RestoredSeparately { identities, fleets }))
}

/// Returns at least one part. The parts are numbered from 1.
pub(super) fn split_into_parts(
    backup: BackupId,
    last_epoch: Epoch,
    clients: impl Iterator<Item = RestoredClient>,
    messages: impl Iterator<Item = RestoredMessage>,
) -> impl Iterator<Item = RestorePart> {
    let mut items = clients.map(PartitionItem::Client).chain(messages.map(PartitionItem::Message)).peekable();

    let mut number = 0;
    let mut over = false;
    std::iter::from_fn(move || {
        if over {
            return None;
        }

        number += 1;

        let mut clients = Vec::new();
        let mut messages = Vec::new();
        let mut bytes = 0;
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
    })
}

enum PartitionItem {
    Client(RestoredClient),
    Message(RestoredMessage),
}

/// Splits the users in the cluster group's backed-up state into an ordered list of restore commands, and returns them
/// with [`RestoreClocks::cluster_offset_ms`]. Fails if `state` cannot be decoded.
pub fn account_steps(
    backup: BackupId,
    state: &[u8],
    kept: rollcall_cluster::KeptAccess,
    adjust: fn(&ClusterState, &mut RestoredItem),
) -> Result<(i64, impl Iterator<Item = RestoreStep> + Send + use<>), String> {
    let state = ClusterState::decode(state).map_err(|e| e.to_string())?.with_kept_access(kept);
    let mut items: Vec<_> = state.clone().into_restore_items().collect();
    items.iter_mut().for_each(|item| adjust(&state, item));
    Ok((state.real_time().offset_ms(), split_into_steps(backup, items.into_iter())))
}

/// Returns the replication factor in the cluster group's backed-up state, if that can be decoded.
#[must_use]
pub fn backed_up_replicas(state: &[u8]) -> Option<u8> {
    Some(ClusterState::decode(state).ok()?.settings()?.replicas)
}

fn split_into_steps(
    backup: BackupId,
    mut items: impl Iterator<Item = RestoredItem>,
) -> impl Iterator<Item = RestoreStep> {
    let mut number = 0;
    std::iter::from_fn(move || {
        let mut some: Vec<RestoredItem> = Vec::new();
        let mut bytes = 0;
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
    use crate::replica::{partition::PartitionEntry, restore::RestoreOutcome};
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
            state.apply(
                LogIndex(number),
                PartitionEntry { presence, retained, restore: None, identities: None, fleets: None },
            );
        }

        state
    }

    #[test]
    fn a_large_state_is_split_into_bounded_parts_without_loss_or_duplicates() {
        let old = keeping(20);
        let (_, parts, _) = partition_parts(BACKUP, &old.encode().unwrap(), Default::default()).unwrap();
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
        let (_, again, _) = partition_parts(BACKUP, &old.encode().unwrap(), Default::default()).unwrap();
        assert!(again.eq(parts));
    }

    #[test]
    fn an_empty_state_has_a_last_part_too() {
        let (_, parts, _) = partition_parts(BACKUP, &empty().encode().unwrap(), Default::default()).unwrap();
        let lasts: Vec<bool> = parts.map(|part| part.last).collect();
        assert_eq!(lasts, [false, true]);

        let (_, mut steps) = account_steps(
            BACKUP,
            &ClusterState::default().encode().unwrap(),
            rollcall_cluster::KeptAccess::NamedClients,
            |_, _| {},
        )
        .unwrap();
        assert_eq!(steps.next(), None);
        assert!(
            partition_parts(BACKUP, b"", RestoreClocks::default()).is_err()
                && account_steps(BACKUP, b"\x7f", rollcall_cluster::KeptAccess::NamedClients, |_, _| {}).is_err()
        );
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

    #[test]
    fn a_corrected_clock_error_does_not_shift_restored_times() {
        let shift = |own, cluster_offset_ms| {
            RestoreClocks { cluster_offset_ms, now: WallTime::from_unix_ms(10_000) }.shift_ms(ClusterTime(9_000), own)
        };
        assert_eq!([shift(-7_200, 0), shift(7_200, 0), shift(0, -7_200)], [0; 3]);
        assert_eq!([shift(500, 500), shift(500, 0), shift(-500, -500)], [500, 500, -500]);
    }
}
