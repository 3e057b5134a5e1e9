//! What all parts of this node's mesh share: who it is, whom it serves with, and what ends with it.

use crate::{
    config::{MeshTls, is_loopback},
    limits::{NO_LINK_LOG_INTERVAL, SNAPSHOTS_AT_ONCE_MAX},
    metrics::Metrics,
    transport::{resolve::Resolve, secret::Secret},
};
use parking_lot::Mutex;
use rollcall_contracts::PeerHandler;
use rollcall_types::{NodeId, NodeName};
use std::{net::IpAddr, sync::Arc};
use tokio::{
    sync::{Semaphore, watch},
    time::Instant,
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

/// Gives the node's present hello: what others may hear before ids are known. Opaque to the mesh; at most
/// [`HELLO_BYTES_MAX`](crate::HELLO_BYTES_MAX) bytes. Called on the network's tasks: it must not block.
pub trait HelloSource: Send + Sync + 'static {
    /// The encoded hello.
    fn hello(&self) -> Vec<u8>;
}

/// Who this node is, once that is known.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Identity {
    pub(crate) me: NodeId,
    pub(crate) cluster_id: String,
}

/// A member of another cluster with this node's cluster name and secret has dialled this address as one of its members.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ForeignDial {
    /// The id of the caller's cluster.
    pub cluster_id: String,
    /// When it dialled.
    pub at: Instant,
}

/// This node's side of the mesh.
pub(crate) struct Local {
    pub(crate) name: NodeName,
    pub(crate) cluster_name: String,
    pub(crate) secret: Option<Secret>,
    pub(crate) tls: watch::Sender<Option<MeshTls>>,
    pub(crate) call_queue_max: usize,
    pub(crate) resolver: Arc<dyn Resolve>,
    pub(crate) handler: Arc<dyn PeerHandler>,
    pub(crate) hello: Arc<dyn HelloSource>,
    pub(crate) snapshot_room: Arc<Semaphore>,
    pub(crate) identity: watch::Sender<Option<Identity>>,
    pub(crate) foreign_dial: watch::Sender<Option<ForeignDial>>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) tasks: TaskTracker,
    pub(crate) ended: CancellationToken,
    refusal_logged_at: Mutex<Option<Instant>>,
}

/// What a mesh is handed at its start.
pub(crate) struct Dependencies {
    pub(crate) name: NodeName,
    pub(crate) cluster_name: String,
    pub(crate) secret: Option<Secret>,
    pub(crate) tls: Option<MeshTls>,
    pub(crate) call_queue_max: usize,
    pub(crate) resolver: Arc<dyn Resolve>,
    pub(crate) handler: Arc<dyn PeerHandler>,
    pub(crate) hello: Arc<dyn HelloSource>,
}

impl Local {
    pub(crate) fn new(parts: Dependencies) -> Self {
        Local {
            name: parts.name,
            cluster_name: parts.cluster_name,
            secret: parts.secret,
            tls: watch::Sender::new(parts.tls),
            call_queue_max: parts.call_queue_max,
            resolver: parts.resolver,
            handler: parts.handler,
            hello: parts.hello,
            snapshot_room: Arc::new(Semaphore::new(SNAPSHOTS_AT_ONCE_MAX)),
            identity: watch::Sender::new(None),
            foreign_dial: watch::Sender::new(None),
            metrics: Arc::new(Metrics::new()),
            tasks: TaskTracker::new(),
            ended: CancellationToken::new(),
            refusal_logged_at: Mutex::default(),
        }
    }

    pub(crate) fn identity(&self) -> Option<Identity> {
        self.identity.borrow().clone()
    }

    /// Whether this node may talk to an address at all: without secret and TLS only to its own machine.
    pub(crate) fn may_reach(&self, address: IpAddr) -> bool {
        self.secret.is_some() || self.tls.borrow().is_some() || is_loopback(address)
    }

    /// Says once in a while why this node refuses those who dial it: a wrong secret would show on the other side alone.
    pub(crate) fn log_refusal(&self, why: &str) {
        let mut logged_at = self.refusal_logged_at.lock();
        if logged_at.is_some_and(|logged_at| logged_at.elapsed() < NO_LINK_LOG_INTERVAL) {
            return tracing::debug!(why, "a connection is refused");
        }
        *logged_at = Some(Instant::now());
        tracing::warn!(why, "a connection of another node is refused");
    }
}
