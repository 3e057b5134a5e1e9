//! Remembers what happened to the messages of the history on their way to this node's clients.
//!
//! There are several steps per message and recipient, so they are not replicated. A query asks every node.

use crate::peers::{
    PeerClient,
    wire::{PeerReply, PeerRequest},
};
use async_trait::async_trait;
use parking_lot::Mutex;
use rollcall_contracts::wall_clock;
use rollcall_resources::integration::{MessageTraces, NodeTrace, TraceEvent, TraceStep};
use rollcall_types::{ClientId, MessageId, NodeId};
use std::{collections::VecDeque, sync::Arc};

/// Steps are discarded in blocks of this many. A query locks out writers only while it copies the open block.
const BLOCK_STEPS: usize = 1_024;
/// The maximum number of steps that one node returns.
const RESPONSE_STEPS_MAX: usize = 3_000;
const RESPONSE_BYTES_MAX: usize = 1 << 20;

type Block = Vec<(MessageId, TraceStep)>;

struct Steps {
    closed: VecDeque<Arc<Block>>,
    open: Block,
    /// No step after this Unix time is missing.
    complete_since_ms: u64,
}

pub struct TraceLog {
    peer_client: PeerClient,
    blocks_max: usize,
    steps: Mutex<Steps>,
}

impl TraceLog {
    pub(crate) fn new(peer_client: PeerClient, steps_max: usize) -> Self {
        let complete_since_ms = if steps_max == 0 { u64::MAX } else { wall_clock().unix_ms() };
        let steps = Steps { closed: VecDeque::new(), open: Vec::new(), complete_since_ms };
        TraceLog { peer_client, blocks_max: steps_max / BLOCK_STEPS, steps: Mutex::new(steps) }
    }

    /// Does nothing for a message without a trace id.
    pub fn record(&self, id: Option<MessageId>, client_id: &ClientId, event: TraceEvent) {
        // An id without a time only serves to detect duplicates.
        if let Some(id) = id.filter(|id| id.time().unix_ms() > 0) {
            self.append(id, client_id, event);
        }
    }

    #[inline(never)]
    fn append(&self, id: MessageId, client_id: &ClientId, event: TraceEvent) {
        let step = TraceStep { at_ms: wall_clock().unix_ms(), client_id: client_id.clone(), event };
        let steps = &mut *self.steps.lock();
        steps.open.push((id, step));

        if steps.open.len() == BLOCK_STEPS {
            steps.closed.push_back(Arc::new(std::mem::replace(&mut steps.open, Vec::with_capacity(BLOCK_STEPS))));
        }

        if steps.closed.len() > self.blocks_max
            && let Some((_, last)) = steps.closed.pop_front().as_deref().and_then(|oldest| oldest.last())
        {
            steps.complete_since_ms = last.at_ms + 1;
        }
    }

    pub(crate) fn find_local(&self, id: MessageId, client_id: Option<&ClientId>) -> NodeTrace {
        let (blocks, complete_since_ms) = {
            let steps = self.steps.lock();
            let blocks: Vec<_> = steps.closed.iter().cloned().chain([Arc::new(steps.open.clone())]).collect();
            (blocks, steps.complete_since_ms)
        };

        let is_wanted =
            |(of, step): &&(MessageId, TraceStep)| *of == id && client_id.is_none_or(|one| *one == step.client_id);
        let mut trace = NodeTrace { steps: Vec::new(), is_complete: complete_since_ms <= id.time().unix_ms() };
        let mut bytes = 0;
        for (_, step) in blocks.iter().flat_map(|block| block.iter()).filter(is_wanted) {
            bytes += step.client_id.as_str().len();
            if trace.steps.len() == RESPONSE_STEPS_MAX || bytes > RESPONSE_BYTES_MAX {
                return NodeTrace { is_complete: false, ..trace };
            }
            trace.steps.push(step.clone());
        }

        trace
    }
}

#[async_trait]
impl MessageTraces for TraceLog {
    async fn trace(&self, id: MessageId, client_id: Option<&ClientId>) -> Vec<(Option<NodeId>, Option<NodeTrace>)> {
        let replies = self.peer_client.request_all(&PeerRequest::Trace { id, client_id: client_id.cloned() }).await;
        let remote = replies.into_iter().map(|(node, reply)| match reply {
            Some(PeerReply::Trace(trace)) => (Some(node), Some(trace)),
            _ => (Some(node), None),
        });
        remote.chain([(None, Some(self.find_local(id, client_id)))]).collect()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn a_trace_is_incomplete_once_later_steps_have_displaced_some() {
        let log = TraceLog::new(PeerClient { links: None }, BLOCK_STEPS);
        let id = MessageId::new(wall_clock().unix_ms(), 0, 1);
        let client_id = ClientId::new("a").unwrap();
        log.record(Some(id), &client_id, TraceEvent::Sent);
        log.record(None, &client_id, TraceEvent::Sent);

        let trace = log.find_local(id, None);
        assert!(trace.is_complete && trace.steps.len() == 1, "{trace:?}");
        assert_eq!(log.find_local(id, Some(&ClientId::new("b").unwrap())).steps, []);

        (0..2 * BLOCK_STEPS).for_each(|_| log.record(Some(MessageId::new(1, 0, 2)), &client_id, TraceEvent::Sent));
        assert_eq!(log.find_local(id, None), NodeTrace { steps: Vec::new(), is_complete: false });
    }
}
