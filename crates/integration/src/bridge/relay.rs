//! Moves records to the inbox group that their sink is pinned to.

use crate::{
    compaction_mark,
    leader::{GroupLeader, RETRY_DELAY},
    shared::CHECK_INTERVAL,
    unix_ms,
};
use rollcall_broker::PlannedExports;
use rollcall_inbox::{Advance, Export, SinkSpools, Spool, SpoolChange, SpoolId};
use std::sync::Arc;
use tokio::time::sleep;

const BATCH_BYTES_MAX: usize = 256 << 10;

/// Stores the records that belong in other groups, at least once, and returns the rest.
async fn store_pinned(leader: &GroupLeader, exports: Vec<Export>) -> Vec<Export> {
    let broker = &leader.node.broker;
    loop {
        leader.stop_if_deposed().await;
        let planned = PlannedExports { group: leader.group, exports: exports.clone() };
        match broker.exporter.store_pinned(planned, broker.lease.serving()).await {
            Some(rest) => return rest,
            None => sleep(RETRY_DELAY).await,
        }
    }
}

/// Empties a spool that has records from before the sink was pinned to another group.
pub(super) async fn run(leader: &GroupLeader, id: &SpoolId) {
    loop {
        if move_batch(leader, id).await.is_none() {
            sleep(CHECK_INTERVAL).await;
        }
    }
}

async fn move_batch(leader: &GroupLeader, id: &SpoolId) -> Option<()> {
    let SpoolId::Sink(name) = id else { return None };
    let spools = leader.inspect(|spools| SinkSpools::of(spools.all(), name));
    let (oldest, spool) = spools.oldest(name);
    (spool.head != spool.tail).then_some(())?;
    if let Some(end) = compaction_mark::moved_oldest(&spools.retries) {
        return continue_compaction(leader, oldest, spool, end).await;
    }
    let (mut to, mut exports) = (spool.head, Vec::new());
    for record in leader.read(spool, spool.head.offset, BATCH_BYTES_MAX).await.ok()? {
        to = to.after(&record);
        exports.push(Export {
            record: Arc::new(oldest.original_record(record)),
            unix_ms: unix_ms(),
            spools: vec![id.clone()],
            dropped: Vec::new(),
        });
    }
    // Records remain if the sink's settings have changed again.
    (to != spool.head && store_pinned(leader, exports).await.is_empty()).then_some(())?;
    let advance = Advance { spool: oldest, number: spool.number, from: spool.head, to, moved: Vec::new() };
    leader.change(SpoolChange::Advance(advance)).await;
    Some(())
}

/// Moves records before the offset `end` to the tail, which restores the order after an interrupted compaction.
async fn continue_compaction(leader: &GroupLeader, id: SpoolId, spool: &Spool, end: u64) -> Option<()> {
    let mut unmoved = spool.clone();
    unmoved.tail.offset = end;
    let records = leader.read(&unmoved, spool.head.offset, BATCH_BYTES_MAX).await.ok()?;
    let to = records.iter().fold(spool.head, |position, record| position.after(record));
    let advance = Advance { spool: id, number: spool.number, from: spool.head, to, moved: Vec::new() };
    let deferred = records.into_iter().map(Arc::new).collect();
    leader.change(SpoolChange::Defer { advance, expired: 0, deferred }).await;
    Some(())
}
