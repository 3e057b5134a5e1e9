//! Lists retained messages one partition after another, as release 0.3.0 does. Its nodes can continue such a list, and
//! this node can continue theirs.

use crate::call::Call;
use rollcall_contracts::{ListedMessage, RetainedPage, RetainedPosition, TopicSelection};
use rollcall_http_gateway::error_response::Problem;

/// The number of reads for one page. Several may be needed, because the prefix may exclude most of the messages read.
const STORE_READS_MAX: usize = 16;

/// Returns up to `limit` messages, and the position of the next page.
pub(super) async fn read_page(
    call: &Call<'_>,
    selection: TopicSelection<'_>,
    start: RetainedPosition,
    limit: usize,
) -> Result<(Vec<ListedMessage>, Option<RetainedPosition>), Problem> {
    let mut listed: Vec<ListedMessage> = Vec::new();
    let mut position = Some(start);
    for _ in 0..STORE_READS_MAX {
        let Some(from) = position.take() else { break };
        let partition = from.partition;
        let RetainedPage { messages, next, .. } =
            call.in_runtime(call.deps.retained.matching(selection.filter, from)).await?;
        let selected = messages.into_iter().filter(|message| message.topic.starts_with(selection.prefix));
        listed.extend(selected.map(|message| ListedMessage { message, origin: None }));
        position = next;
        if listed.len() > limit {
            listed.truncate(limit);
            position = listed.last().map(|last| RetainedPosition::after_topic(partition, &last.message.topic));
        }
        if listed.len() == limit {
            break;
        }
    }
    Ok((listed, position))
}
