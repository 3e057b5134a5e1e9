//! Keeps the last delivered record of a sink pending while a resync has more statuses to add. Operators take a sink
//! without pending records to be current.

use crate::leader::{GroupLeader, RETRY_DELAY};
use rollcall_contracts::InboxLog as _;
use rollcall_inbox::{Advance, InboxQueryResponse, Query, SinkSpools, SpoolChange, SpoolId, SpoolPosition};
use std::{sync::Arc, time::Duration};
use tokio::time::timeout;

/// How long the record stays pending while a resync prepares its next page.
const PAGE_TIMEOUT: Duration = Duration::from_secs(2);
const READ_BYTES_MAX: usize = 256 << 10;

#[derive(Default)]
pub(crate) struct ResyncHold {
    /// The number of received pages when no group had a resync. The other groups are not asked until it changes.
    idle_at: Option<u64>,
}

impl ResyncHold {
    /// Waits while the advance would empty the sink too early. Returns the part that the caller must still apply.
    pub(crate) async fn wait(&mut self, leader: &GroupLeader, mut advance: Advance) -> Advance {
        if !timeout(PAGE_TIMEOUT, self.must_wait(leader, &advance)).await.unwrap_or(false) {
            return advance;
        }

        // A resync sends its next page only once the head has reached the previous one.
        if matches!(advance.spool, SpoolId::Sink(_))
            && let Some(last) = start_of_last_record(leader, &advance).await
        {
            leader.change(SpoolChange::Advance(Advance { to: last, ..advance.clone() })).await;
            advance.from = last;
        }

        let mut changes = leader.watch();
        let next_page = async {
            while self.must_wait(leader, &advance).await {
                if matches!(timeout(RETRY_DELAY, changes.changed()).await, Ok(Err(_))) {
                    break;
                }
            }
        };

        let _ = timeout(PAGE_TIMEOUT, next_page).await;
        advance
    }

    async fn must_wait(&mut self, leader: &GroupLeader, advance: &Advance) -> bool {
        let (SpoolId::Sink(name) | SpoolId::Retries(name)) = &advance.spool else { return false };
        let stored = leader.inspect(|spools| SinkSpools::of(spools.all(), name).stored());
        if stored != advance.to.sequence - advance.from.sequence {
            return false;
        }

        let id = SpoolId::Sink(name.clone());
        let (is_local, pages) = leader.inspect(|spools| (spools.resyncs().has_sink(name), spools.received_pages(&id)));
        if is_local {
            self.idle_at = None;
            return true;
        }

        if self.idle_at == Some(pages) || leader.node.broker.exporter.pinned_group(&id).is_none() {
            return false;
        }

        // Set first, so that a group that does not respond delays only one advance.
        self.idle_at = Some(pages);

        let is_remote = any_group_has_resync(leader, name).await;
        self.idle_at = (!is_remote).then_some(pages);
        is_remote
    }
}

async fn any_group_has_resync(leader: &GroupLeader, sink: &Arc<str>) -> bool {
    let groups: Vec<_> = leader.node.replication.groups().inbox_groups().collect();
    for group in groups {
        let response = leader.node.replication.inboxes().query(group, Query::HasResync(sink.clone())).await;
        if matches!(response, Ok((_, InboxQueryResponse::HasResync(true)))) {
            return true;
        }
    }

    false
}

/// Returns `None` if the advance cannot be split there.
async fn start_of_last_record(leader: &GroupLeader, advance: &Advance) -> Option<SpoolPosition> {
    let spool = leader.spool(&advance.spool);
    let mut position = advance.from;
    (advance.moved.is_empty() && position.sequence + 1 < advance.to.sequence).then_some(())?;
    loop {
        let records = leader.read(&spool, position.offset, READ_BYTES_MAX).await.ok()?;
        (!records.is_empty()).then_some(())?;
        for record in records {
            position = position.after(&record);
            if position.sequence + 1 == advance.to.sequence {
                return Some(position);
            }
        }
    }
}
