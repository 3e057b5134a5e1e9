//! Reads pages of inboxes from the local replica. The log positions come from its state, and the messages from its log.

use crate::{
    groups::hosted::HostedInboxes,
    inboxes::limits::{READ_TIME_BUDGET, RESPONSE_BYTES_MAX},
    writes::encoded_size::message_bytes,
};
use rollcall_contracts::FetchedPage;
use rollcall_inbox::{InboxReadRequest, Item, LogPosition, Page};
use rollcall_types::Message;
use std::{io, sync::Arc};
use tokio::time::Instant;

/// The size of an item in a response, excluding its message and its lists.
const ITEM_OVERHEAD_BYTES: usize = 32;

/// Serves the page requests in order until the size or time budget is used up. Serves at least one request.
pub(crate) async fn read(hosted: &HostedInboxes, requests: &[InboxReadRequest]) -> io::Result<Vec<FetchedPage>> {
    let deadline = Instant::now() + READ_TIME_BUDGET;
    let mut pages = Vec::with_capacity(requests.len());
    let mut bytes = 0;
    for request in requests {
        let page = match read_page(hosted, request).await {
            Ok(page) => page,
            Err(error) if pages.is_empty() => return Err(error),
            // Return the pages read so far. The caller's next read starts with the failed request and gets the error
            // then.
            Err(_) => break,
        };

        bytes += page.iter().flat_map(|page| &page.items).map(item_bytes).sum::<usize>();
        pages.push(page);

        if bytes >= RESPONSE_BYTES_MAX || Instant::now() >= deadline {
            break;
        }
    }

    Ok(pages)
}

/// Reads one page of an inbox. A gap in the page's message numbers means that the inbox no longer needs those messages.
pub(crate) async fn read_page(hosted: &HostedInboxes, request: &InboxReadRequest) -> io::Result<FetchedPage> {
    let request = InboxReadRequest { max_bytes: request.max_bytes.min(RESPONSE_BYTES_MAX as u32), ..request.clone() };
    let now = hosted.replica().now();
    let read_positions = || hosted.replica().read().state.state.read(&request, now);
    let Some(page) = read_positions() else { return Ok(None) };

    let positions: Vec<LogPosition> = page.items.iter().filter_map(|item| item.message).collect();
    let messages = if positions.is_empty() { Vec::new() } else { hosted.messages().fetch(&positions).await? };
    if messages.iter().all(Option::is_some) {
        return attach_messages(page, messages, None).map(Some);
    }

    // A message is missing from the log. It may have been purged since the first read, because the inbox stopped
    // needing it. A second read shows whether that is so.
    read_positions().map(|later| attach_messages(page, messages, Some(&later))).transpose()
}

/// Replaces the log positions in a page with their messages. A missing message is an error unless `later`, a second
/// read of the same inbox, shows that it is no longer needed.
fn attach_messages(
    page: Page<LogPosition>,
    messages: Vec<Option<Arc<Message>>>,
    later: Option<&Page<LogPosition>>,
) -> io::Result<Page<Arc<Message>>> {
    let Page { items, next, has_more, missed_events } = page;
    let mut page = Page { items: Vec::with_capacity(items.len()), next, has_more, missed_events };
    let mut messages = messages.into_iter();
    for Item { number, message: position, qos, retain, subscription_ids, shared, expires_in_ms, relay } in items {
        let message = position.and_then(|_| messages.next().flatten());
        if let (Some(position), None) = (position, &message) {
            // The second read helps only if its page reaches this item.
            let later = later.filter(|later| number < later.next);
            match later.map(|later| later.items.iter().find(|item| item.number == number)) {
                // The item has left the inbox.
                Some(None) => continue,
                // The item is still in the inbox, but without a message.
                Some(Some(Item { message: None, .. })) => {}
                _ => {
                    return Err(io::Error::other(format!(
                        "a queued message in log entry {} is missing on this replica",
                        position.index
                    )));
                }
            }
        }

        page.items.push(Item { number, message, qos, retain, subscription_ids, shared, expires_in_ms, relay });
    }

    Ok(page)
}

fn item_bytes(item: &Item<Arc<Message>>) -> usize {
    let shared = item.shared.iter().chain(item.relay.iter().flat_map(|relay| &relay.0.shared));
    let lists = shared.map(|filter| filter.len()).sum::<usize>() + size_of_val(&item.subscription_ids[..]);
    ITEM_OVERHEAD_BYTES + lists + item.message.as_deref().map_or(0, message_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use rollcall_types::{LogIndex, QoS};

    /// Numbers, and whether each has a message.
    fn page(items: &[(u64, bool)], next: u64) -> Page<LogPosition> {
        let item = |&(number, has_message): &(u64, bool)| Item {
            number,
            message: has_message.then_some(LogPosition { index: LogIndex(number), ordinal: 0 }),
            qos: QoS::ExactlyOnce,
            retain: false,
            subscription_ids: Vec::new(),
            shared: None,
            expires_in_ms: None,
            relay: None,
        };

        Page { items: items.iter().map(item).collect(), next, has_more: false, missed_events: 0 }
    }

    #[test]
    fn a_message_that_is_gone_is_left_out_only_when_it_is_finished() {
        let read = |later: Page<LogPosition>| {
            let page = attach_messages(page(&[(4, false), (5, true)], 6), vec![None], Some(&later)).ok()?;
            Some(page.items.iter().map(|item| item.number).collect::<Vec<_>>())
        };

        assert_eq!(read(page(&[(4, false)], 6)), Some(vec![4]), "finished");
        assert_eq!(read(page(&[(4, false), (5, false)], 6)), Some(vec![4, 5]), "PUBREL is still owed");
        assert_eq!(read(page(&[(4, false), (5, true)], 6)), None, "still needed");
        assert_eq!(read(page(&[(4, false)], 5)), None, "not known");
    }
}
