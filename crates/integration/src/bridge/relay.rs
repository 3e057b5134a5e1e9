//! Moves records to the inbox group that their sink is pinned to.

use crate::{
    leader::{GroupLeader, RETRY_DELAY},
    supervisor::CHECK_INTERVAL,
    unix_ms,
};
use rollcall_broker::PlannedExports;
use rollcall_inbox::{Advance, Export, SinkSpools, SpoolChange, SpoolId};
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
