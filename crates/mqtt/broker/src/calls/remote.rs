//! Owns the channels to other nodes, and runs the calls that those nodes make to this node's clients.

use crate::{
    calls::{
        channel::{BatchReceipt, Channel},
        local::LocalCalls,
    },
    peers::call_batch::{AttemptId, CallBatch, CallItem, CallStep},
    resources::Resources,
};
use parking_lot::Mutex;
use rollcall_contracts::{CallFailure, CallOutcome, DeviceCall, LeaseGate, SessionLinks};
use rollcall_types::{BootTime, NodeId};
use std::{collections::HashMap, sync::Arc, time::Duration};
use tokio::{
    task::{AbortHandle, JoinSet},
    time::Instant,
};

/// The calls of all other nodes together. Reply listeners, which are on every node, may use half.
const INBOUND_CALLS_MAX: usize = 262_144;

pub(super) struct RemoteCalls {
    links: Option<Arc<dyn SessionLinks>>,
    lease: Arc<dyn LeaseGate>,
    local: Arc<LocalCalls>,
    channels: Mutex<HashMap<NodeId, Arc<Channel>>>,
    inbound: Arc<Mutex<HashMap<AttemptId, AbortHandle>>>,
    tasks: Mutex<JoinSet<()>>,
}

impl RemoteCalls {
    pub(super) fn new(resources: &Resources, local: &Arc<LocalCalls>) -> Self {
        RemoteCalls {
            links: resources.peer_client.links.clone(),
            lease: resources.lease.clone(),
            local: local.clone(),
            channels: Mutex::default(),
            inbound: Arc::default(),
            tasks: Mutex::default(),
        }
    }

    pub(super) fn live_peers(&self) -> Vec<NodeId> {
        self.links.as_ref().map(|links| links.live_peers()).unwrap_or_default()
    }

    /// Returns `None` for this node.
    pub(super) fn channel(&self, node: NodeId) -> Option<Arc<Channel>> {
        let links = self.links.as_ref().filter(|links| links.local_node_id() != node)?;
        let mut channels = self.channels.lock();
        let channel = channels.entry(node).or_insert_with(|| {
            let channel = Channel::new(node, links.clone(), self.lease.clone());
            self.spawn(channel.clone().run());
            channel
        });

        Some(channel.clone())
    }

    /// Starts the batch's calls only if the receipt has the incarnation that the sender expected.
    pub(super) fn receive(&self, batch: CallBatch) -> BatchReceipt {
        let Some(channel) = self.channel(batch.from) else { return (None, 0) };
        let serving = self.lease.current();
        let clock = batch.clock.filter(|clock| Some(clock.incarnation) == serving);
        for (id, item) in batch.items {
            match item {
                CallItem::Start { call, step, deadline_ms } => {
                    let Some(clock) = clock else { continue };
                    let remaining = Duration::from_millis(deadline_ms.saturating_sub(batch.sent_at_ms));
                    self.start(
                        &channel,
                        id,
                        call,
                        step,
                        clock.receiver_deadline(deadline_ms),
                        Instant::now() + remaining,
                    );
                }
                CallItem::Cancel => {
                    let task = self.inbound.lock().remove(&id);
                    task.iter().for_each(AbortHandle::abort);
                }
                CallItem::Finish(outcome) => channel.finish(id, outcome),
            }
        }

        (serving, self.lease.now().0)
    }

    fn start(
        &self,
        channel: &Arc<Channel>,
        id: AttemptId,
        call: DeviceCall,
        step: CallStep,
        send_by: BootTime,
        deadline: Instant,
    ) {
        let mut running = self.inbound.lock();
        let max = if step == CallStep::Listen { INBOUND_CALLS_MAX / 2 } else { INBOUND_CALLS_MAX };
        if running.len() >= max {
            return channel.report(id, CallOutcome::NotSent(CallFailure::Busy));
        }

        let channel = channel.clone();
        let local = self.local.clone();
        let inbound = self.inbound.clone();
        let task = self.spawn(async move {
            let outcome = local.call(&call, step, send_by, deadline).await;
            channel.report(id, outcome);
            inbound.lock().remove(&id);
        });
        running.insert(id, task);
    }

    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) -> AbortHandle {
        let mut tasks = self.tasks.lock();
        while tasks.try_join_next().is_some() {}
        tasks.spawn(task)
    }
}
