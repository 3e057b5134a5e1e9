//! Two nodes, of which the new one calls the old one directly.

use crate::world::World;
use async_trait::async_trait;
use bytes::Bytes;
use rollcall_broker::{Broker, Extensions};
use rollcall_contracts::{CallError, SessionLinks};
use rollcall_types::NodeId;
use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

pub(crate) const OLD: NodeId = NodeId(1);

pub(crate) struct Direct {
    old: Arc<Broker>,
    /// No request arrives.
    is_silent: bool,
    /// Every request is refused with this reason.
    pub(crate) refusal: Mutex<Option<&'static str>>,
    pub(crate) fenced: AtomicBool,
}

#[async_trait]
impl SessionLinks for Direct {
    fn local_node_id(&self) -> NodeId {
        NodeId(99)
    }

    fn live_peers(&self) -> Vec<NodeId> {
        if self.fenced.load(Ordering::SeqCst) { Vec::new() } else { vec![OLD] }
    }

    async fn send_request(&self, node: NodeId, request: Bytes, _: Duration) -> Result<Bytes, CallError> {
        let refusal = *self.refusal.lock().unwrap();
        if let Some(reason) = refusal {
            return Err(CallError::Refused(reason.to_owned()));
        }
        if self.is_silent {
            return Err(CallError::Unknown("no answer".to_owned()));
        }

        assert_eq!(node, OLD);
        self.old.peer_server.handle_request(&request).await.map_err(CallError::Refused)
    }

    async fn flush(&self, _: NodeId) {}
}

pub(crate) struct Pair {
    pub(crate) old: World,
    pub(crate) new: World,
    pub(crate) links: Arc<Direct>,
}

impl Pair {
    pub(crate) fn connected() -> Pair {
        Pair::build(false, Extensions::default())
    }

    /// The old node responds to nothing. The new one has these extensions.
    pub(crate) fn with_silent_peer(extensions: Extensions) -> Pair {
        Pair::build(true, extensions)
    }

    fn build(is_silent: bool, extensions: Extensions) -> Pair {
        let old = World::default();
        let links = Arc::new(Direct {
            old: old.broker.clone(),
            is_silent,
            refusal: Mutex::default(),
            fenced: AtomicBool::new(false),
        });

        let new = World::with(Extensions { session_links: Some(links.clone()), ..extensions });
        new.store.skip_epochs(100);
        Pair { old, new, links }
    }
}
