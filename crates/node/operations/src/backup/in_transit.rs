//! Waits for acknowledged messages that are not yet in an inbox, so that a backup does not have to contain them. Such
//! messages are moving to another inbox group or to another member of a shared subscription.

use rollcall_contracts::{InboxError, InboxLog, StatusError};
use rollcall_inbox::{InboxReadRequest, Query, Reader};
use rollcall_types::{InboxGroup, LogIndex};
use std::time::Duration;

/// Total timeout for all in-transit messages to reach their inboxes.
const ARRIVAL_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Maximum messages and bytes per read.
const PAGE_LIMITS: (u32, u32) = (4096, 1 << 20);

/// Waits until the messages that are currently moving between inbox groups or shared-subscription members have reached
/// their inboxes.
pub(super) async fn wait_for_arrival(log: &dyn InboxLog) -> Result<(), StatusError> {
    let all = async {
        // Wait last for shared-subscription messages that have no assigned member, because a message that arrives from
        // another inbox group may become one of them.
        for readers in [log.groups().into_iter().map(Reader::Group).collect(), vec![Reader::Orphans]] {
            for group in log.groups() {
                let (point, _) = log.query(group, Query::FeedOffset(group.placement_partition())).await?;
                for reader in &readers {
                    wait_until_consumed(log, group, point, reader).await?;
                }
            }
        }

        Ok::<_, InboxError>(())
    };

    tokio::time::timeout(ARRIVAL_TIMEOUT, all).await.ok().and_then(Result::ok).ok_or(StatusError::NoQuorum)
}

/// Waits until `reader` has consumed the messages that are pending for it at the read point `point`.
async fn wait_until_consumed(
    log: &dyn InboxLog,
    group: InboxGroup,
    point: LogIndex,
    reader: &Reader,
) -> Result<(), InboxError> {
    let read = |from, max_messages| {
        log.read(
            group,
            point,
            vec![InboxReadRequest { reader: reader.clone(), from, max_messages, max_bytes: PAGE_LIMITS.1 }],
        )
    };

    let mut end = 0;
    let mut more = true;
    while more && let Some(page) = read(end, PAGE_LIMITS.0).await?.pop().flatten() {
        end = page.next;
        more = page.has_more;
    }

    while read(0, 1).await?.pop().flatten().is_some_and(|page| page.items.iter().any(|item| item.number < end)) {
        tokio::time::sleep(POLL_INTERVAL).await;
    }

    Ok(())
}
