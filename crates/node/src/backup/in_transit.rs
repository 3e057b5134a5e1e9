//! Messages that are acknowledged and in no session's inbox yet: on their way to another inbox group, or to another member
//! of a shared subscription. A backup waits for them, and so need not hold them.

use rollcall_contracts::{InboxError, InboxLog, StatusError};
use rollcall_inbox::{Ask, Query, Reader};
use rollcall_types::{InboxGroup, LogIndex};
use std::time::Duration;

/// Longest wait for all of them.
const ARRIVED_WITHIN: Duration = Duration::from_secs(30);
/// Pause between two looks.
const PAUSE: Duration = Duration::from_millis(20);
/// Messages and bytes read at once.
const PAGE: (u32, u32) = (4096, 1 << 20);

/// Waits for those that are in transit now.
pub(super) async fn arrived(log: &dyn InboxLog) -> Result<(), StatusError> {
    let all = async {
        // Orphans last: a message that is taken from another group may become one.
        for readers in [log.groups().into_iter().map(Reader::Group).collect(), vec![Reader::Orphans]] {
            for group in log.groups() {
                let (point, _) = log.query(group, Query::Bookmark(group.placed_with())).await?;
                for reader in &readers {
                    taken(log, group, point, reader).await?;
                }
            }
        }
        Ok::<_, InboxError>(())
    };
    tokio::time::timeout(ARRIVED_WITHIN, all).await.ok().and_then(Result::ok).ok_or(StatusError::NoQuorum)
}

/// Waits until the reader has taken what waits for it at this point.
async fn taken(log: &dyn InboxLog, group: InboxGroup, point: LogIndex, reader: &Reader) -> Result<(), InboxError> {
    let read =
        |from, messages| log.read(group, point, vec![Ask { reader: reader.clone(), from, messages, bytes: PAGE.1 }]);
    let (mut end, mut more) = (0, true);
    while more && let Some(page) = read(end, PAGE.0).await?.pop().flatten() {
        (end, more) = (page.next, page.more);
    }
    while read(0, 1).await?.pop().flatten().is_some_and(|page| page.items.iter().any(|item| item.number < end)) {
        tokio::time::sleep(PAUSE).await;
    }
    Ok(())
}
