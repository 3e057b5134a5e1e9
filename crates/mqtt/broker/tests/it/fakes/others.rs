//! What the other nodes would get and are told.

use async_trait::async_trait;
use rollcall_contracts::{
    CallError, ConditionCheck, EnqueueFuture, FanOut, KeepAliveError, NodeDelivery, OwnerLinks, PeerAcks,
    PeerPublisher, PendingAcks, RouteAnnouncer, RoutePropagation, UnservedGroup,
};
use rollcall_types::{ClientId, Destination, Epoch, IdPattern, InboxGroup, LogIndex, Message, NodeId, NodeName, QoS};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex},
};
use tokio::sync::{oneshot, watch};

/// Remembers what the other nodes would get.
#[derive(Default)]
pub(crate) struct FakePeers {
    /// Behaves as a single node, which records no messages.
    pub(crate) is_alone: bool,
    /// The node has started, and still waits for the routes of the others.
    pub(crate) lacks_routes: std::sync::atomic::AtomicBool,
    pub(crate) published: Mutex<Vec<Arc<Message>>>,
    /// When there is one, the next message waits for its answer.
    pub(crate) answer: Mutex<Option<oneshot::Receiver<bool>>>,
    /// Who gets the next messages; otherwise everybody here, and all other nodes.
    pub(crate) spread: Mutex<Option<FanOut>>,
    /// Homes of every shared group, in the order they are chosen in; what they do with a message.
    pub(crate) homes: Mutex<Vec<(Destination, bool)>>,
    /// What was sent to one node for a shared group.
    pub(crate) dispatched: Mutex<Vec<(NodeId, Arc<str>, String)>>,
}

impl PeerPublisher for FakePeers {
    fn plan_fan_out(&self, _: &str, _: QoS, _: u64, _: &dyn ConditionCheck) -> FanOut {
        self.spread.lock().unwrap().clone().unwrap_or(FanOut::local_only())
    }

    fn plan_event_fan_out(&self, topic: &str, _: &ClientId, check: &dyn ConditionCheck) -> FanOut {
        self.plan_fan_out(topic, QoS::AtLeastOnce, 0, check)
    }

    fn choose_next_destination(&self, unserved: &UnservedGroup) -> Option<Destination> {
        self.homes.lock().unwrap().iter().map(|(home, _)| *home).find(|home| !unserved.tried.contains(home))
    }

    fn member_destinations(&self, _: &str) -> Vec<(Destination, bool)> {
        self.homes.lock().unwrap().clone()
    }

    fn has_peer_routes(&self, _: rollcall_types::Incarnation) -> bool {
        !self.lacks_routes.load(std::sync::atomic::Ordering::SeqCst)
    }

    fn inbox_routes_pending(&self) -> Option<RoutePropagation> {
        None
    }

    fn publish_to_peers(&self, message: Arc<Message>, _: Vec<(NodeId, NodeDelivery)>) {
        self.published.lock().unwrap().push(message);
    }

    fn publish(self: Arc<Self>, message: Arc<Message>, spread: FanOut) -> EnqueueFuture {
        let mut unserved = Vec::new();
        for (node, part) in spread.peers {
            let home = Destination::Peer(node);
            let takes = self.homes.lock().unwrap().iter().any(|(one, takes)| *one == home && *takes);
            for group in part.groups {
                self.dispatched.lock().unwrap().push((node, group.clone(), message.topic.clone()));
                if !takes {
                    unserved.push(UnservedGroup {
                        group,
                        tried: BTreeSet::from([home]),
                        client_hash: part.client_hash,
                    });
                }
            }
        }

        if spread.local.plain {
            self.publish_to_peers(message, Vec::new());
        }

        let answer = self.answer.lock().unwrap().take();
        let nodes = usize::from(answer.is_some() || !unserved.is_empty());
        let acks = Box::pin(async {
            if let Some(answer) = answer {
                drop(answer.await);
            }
            PeerAcks { unserved, ..PeerAcks::default() }
        });

        PendingAcks { nodes, acks }.into_ready()
    }

    fn has_no_remote_targets(&self, _: &FanOut) -> bool {
        self.is_alone
    }
}

/// Remembers what the other nodes are told.
#[derive(Default)]
pub(crate) struct FakeBoard {
    /// Routes in the order told, plain ones with a sign, shared ones with their members.
    pub(crate) told: Mutex<Vec<String>>,
    /// Whether the others know yet; `None`: there are no others.
    pub(crate) known: Mutex<Option<watch::Receiver<Option<bool>>>>,
    /// What holds, for who asks.
    pub(crate) routes: Mutex<BTreeMap<String, u32>>,
}

impl FakeBoard {
    /// There are others from now on; what is sent is what becomes of every announcement.
    pub(crate) fn others(&self) -> watch::Sender<Option<bool>> {
        let (known, receiver) = watch::channel(None);
        *self.known.lock().unwrap() = Some(receiver);
        known
    }

    pub(crate) fn told(&self) -> Vec<String> {
        std::mem::take(&mut self.told.lock().unwrap())
    }
}

impl RouteAnnouncer for FakeBoard {
    fn route_added(&self, filter: &str, qos_0_only: bool) {
        let only = if qos_0_only { " at QoS 0" } else { "" };
        self.told.lock().unwrap().push(format!("+{filter}{only}"));
    }

    fn route_removed(&self, filter: &str, qos_0_only: bool) {
        let only = if qos_0_only { " at QoS 0" } else { "" };
        self.told.lock().unwrap().push(format!("-{filter}{only}"));
    }

    fn folded_route_added(&self, _: &str, pattern: &IdPattern, qos_0_only: bool) {
        self.route_added(&pattern.to_string(), qos_0_only);
    }

    fn folded_route_removed(&self, _: &str, pattern: &IdPattern, qos_0_only: bool) {
        self.route_removed(&pattern.to_string(), qos_0_only);
    }

    fn is_acknowledged(&self, _: &str, _: Option<&IdPattern>) -> bool {
        false
    }

    fn set_member_count(&self, group: &str, count: u32, away: bool, qos_0_only: u32) {
        let only = if qos_0_only > 0 { format!(", {qos_0_only} at QoS 0") } else { String::new() };
        let away = if away { " away" } else { "" };
        self.told.lock().unwrap().push(format!("{group} {count}{away}{only}"));
    }

    fn announced_routes(&self, prefix: &str, after: &str, most: usize) -> Vec<(String, u32)> {
        let routes = self.routes.lock().unwrap();
        let wanted = routes.iter().filter(|(filter, _)| filter.starts_with(prefix) && filter.as_str() > after);
        wanted.take(most).map(|(filter, count)| (filter.clone(), *count)).collect()
    }

    fn wait_for_inbox_routes(&self, _: InboxGroup, _: LogIndex) -> RoutePropagation {
        self.announce().unwrap_or_else(|| Box::pin(std::future::ready(true)))
    }

    fn announce(&self) -> Option<RoutePropagation> {
        let mut known = self.known.lock().unwrap().clone()?;
        Some(Box::pin(async move { known.wait_for(Option::is_some).await.unwrap().unwrap() }))
    }
}

/// Remembers what the owners on other nodes would get.
#[derive(Default)]
pub(crate) struct FakeOwners {
    pub(crate) sent: Mutex<Vec<(String, String, Epoch)>>,
    pub(crate) answer: Mutex<Option<Result<bool, CallError>>>,
    /// Done before the next answer.
    pub(crate) meanwhile: Mutex<Option<Box<dyn FnOnce() + Send>>>,
    /// What becomes of keep-alives.
    pub(crate) keep_alive: Mutex<Option<Result<(), KeepAliveError>>>,
}

#[async_trait]
impl OwnerLinks for FakeOwners {
    async fn deliver_to_owner(
        &self,
        node: &NodeName,
        client_id: &ClientId,
        epoch: Epoch,
        _: Arc<Message>,
        _: Option<u64>,
    ) -> Result<bool, CallError> {
        self.sent.lock().unwrap().push((node.0.clone(), client_id.as_str().to_owned(), epoch));
        if let Some(happens) = self.meanwhile.lock().unwrap().take() {
            happens();
        }
        self.answer.lock().unwrap().clone().unwrap_or(Ok(true))
    }

    async fn change_keep_alive(
        &self,
        node: &NodeName,
        client_id: &ClientId,
        epoch: Epoch,
        _: u16,
    ) -> Result<(), KeepAliveError> {
        self.sent.lock().unwrap().push((node.0.clone(), client_id.as_str().to_owned(), epoch));
        self.keep_alive.lock().unwrap().unwrap_or(Ok(()))
    }
}
