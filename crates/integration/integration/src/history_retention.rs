//! Trims the histories of one inbox group to their limits of size and age.

use crate::{Clock, leader::GroupLeader};
use rollcall_inbox::{Advance, SpoolChange, SpoolId, SpoolPosition};
use std::time::Duration;
use tokio::time::Instant;

/// A check of the age reads records and commits an entry, so it is rarer than a check of the size.
const AGE_CHECK_INTERVAL: Duration = Duration::from_secs(5);
const READ_BYTES: usize = 1 << 20;
/// The reads for one entry. If expired records remain, the next check is due at once.
const READS_MAX: usize = 16;

pub(crate) struct Retention {
    age_check_at: Instant,
}

impl Retention {
    pub(crate) fn new() -> Self {
        Retention { age_check_at: Instant::now() }
    }

    pub(crate) async fn trim(&mut self, leader: &GroupLeader) {
        let node = &leader.node;
        let age_s = Option::as_ref(&node.history.load()).map(|one| one.age_s);
        let Some((age_s, bytes_max)) = age_s.zip(node.broker.exporter.history_limit()) else { return };

        let share = bytes_max / (node.replication.groups().inbox_groups().count() as u64).max(1);
        let checks_age = Instant::now() >= self.age_check_at;
        if checks_age {
            self.age_check_at = Instant::now() + AGE_CHECK_INTERVAL;
        }

        for id in [SpoolId::MessageHistory, SpoolId::ConnectionHistory] {
            if let Some(advance) = leader.inspect(|spools| spools.trim(&id, share)) {
                leader.try_change(SpoolChange::Advance(advance)).await;
            }
            if checks_age && remove_expired(leader, id, age_s.saturating_mul(1_000)).await {
                self.age_check_at = Instant::now();
            }
        }
    }
}

/// Returns true if more records may have expired.
async fn remove_expired(leader: &GroupLeader, id: SpoolId, age_ms_max: u64) -> bool {
    let spool = leader.spool(&id);
    let ages = Clock::of(&leader.node.replication).ages();
    let mut to = spool.head;
    let mut reads = 0;
    while to != spool.tail && reads < READS_MAX {
        // The first record alone usually shows that nothing has expired.
        let bytes_max = if reads == 0 { 0 } else { READ_BYTES };
        let records = leader.read(&spool, to.offset, bytes_max).await.unwrap_or_default();
        let expired = records.iter().take_while(|one| ages.age_ms(one).is_none_or(|age| age > age_ms_max)).count();
        to = records[..expired].iter().fold(to, SpoolPosition::after);

        if expired < records.len().max(1) {
            break;
        }

        reads += 1;
    }

    if to != spool.head {
        let advance = Advance { spool: id, number: spool.number, from: spool.head, to, moved: Vec::new() };
        leader.try_change(SpoolChange::Advance(advance)).await;
    }

    reads == READS_MAX
}
