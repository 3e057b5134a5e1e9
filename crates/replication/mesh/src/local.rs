//! The state shared by all parts of the mesh: the node's identity, the handlers and the shutdown token.

use crate::{
    limits::{NO_LINK_LOG_INTERVAL, SNAPSHOT_RECEIVE_CONCURRENCY},
    metrics::Metrics,
    resolve::Resolve,
    secret::Secret,
    tls::TlsContext,
};
use parking_lot::Mutex;
use rollcall_contracts::PeerHandler;
use rollcall_types::{NodeId, NodeName};
use std::sync::Arc;
use tokio::{
    sync::{Semaphore, watch},
    time::Instant,
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

/// Provides the node's current hello: the self-description that other nodes can fetch before node ids are known. The
/// payload is opaque to the mesh and limited to [`HELLO_BYTES_MAX`](crate::HELLO_BYTES_MAX) bytes. Network tasks call
/// this trait, so it must not block.
pub trait HelloSource: Send + Sync + 'static {
    /// Returns the encoded self-description that this node gives to other nodes.
    fn hello(&self) -> Vec<u8>;
}

/// The node id and cluster id of this node, which are known after it has joined.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Identity {
    pub(crate) node_id: NodeId,
    pub(crate) cluster_id: String,
}

/// A connection attempt by a node of another cluster. That cluster has the same name and secret as this one, and
/// expects one of its own members at this node's address.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ForeignDial {
    /// The id of the caller's cluster.
    pub cluster_id: String,
    /// The address that the caller advertises. Releases up to 0.5.0 send none.
    pub address: Option<String>,
    /// The time of the attempt.
    pub at: Instant,
}

/// The shared state of this node's mesh.
pub(crate) struct LocalNode {
    pub(crate) name: NodeName,
    /// The `host:port` at which the other nodes can dial this one.
    pub(crate) advertise: String,
    pub(crate) cluster_name: String,
    /// The secret in use, then the other accepted ones.
    pub(crate) secrets: Vec<Secret>,
    /// When a dialled node last rejected all of them.
    pub(crate) secrets_rejected_at: Mutex<Option<Instant>>,
    pub(crate) tls: Mutex<TlsContext>,
    /// Cancelled once no peer can need clear text.
    pub(crate) clear_text_forbidden: CancellationToken,
    pub(crate) call_queue_max: usize,
    pub(crate) resolver: Arc<dyn Resolve>,
    pub(crate) handler: Arc<dyn PeerHandler>,
    pub(crate) hello: Arc<dyn HelloSource>,
    pub(crate) snapshot_permits: Arc<Semaphore>,
    pub(crate) identity: watch::Sender<Option<Identity>>,
    pub(crate) foreign_dial: watch::Sender<Option<ForeignDial>>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) tasks: TaskTracker,
    pub(crate) shutdown: CancellationToken,
    refusal_logged_at: Mutex<Option<Instant>>,
}

/// The settings and handlers that the mesh needs at startup.
pub(crate) struct Dependencies {
    pub(crate) name: NodeName,
    pub(crate) advertise: String,
    pub(crate) cluster_name: String,
    pub(crate) secrets: Vec<Secret>,
    pub(crate) tls: TlsContext,
    pub(crate) call_queue_max: usize,
    pub(crate) resolver: Arc<dyn Resolve>,
    pub(crate) handler: Arc<dyn PeerHandler>,
    pub(crate) hello: Arc<dyn HelloSource>,
}

impl LocalNode {
    pub(crate) fn new(parts: Dependencies) -> Self {
        LocalNode {
            name: parts.name,
            advertise: parts.advertise,
            cluster_name: parts.cluster_name,
            secrets: parts.secrets,
            secrets_rejected_at: Mutex::default(),
            tls: Mutex::new(parts.tls),
            clear_text_forbidden: CancellationToken::new(),
            call_queue_max: parts.call_queue_max,
            resolver: parts.resolver,
            handler: parts.handler,
            hello: parts.hello,
            snapshot_permits: Arc::new(Semaphore::new(SNAPSHOT_RECEIVE_CONCURRENCY)),
            identity: watch::Sender::new(None),
            foreign_dial: watch::Sender::new(None),
            metrics: Arc::new(Metrics::new()),
            tasks: TaskTracker::new(),
            shutdown: CancellationToken::new(),
            refusal_logged_at: Mutex::default(),
        }
    }

    pub(crate) fn identity(&self) -> Option<Identity> {
        self.identity.borrow().clone()
    }

    pub(crate) fn tls(&self) -> TlsContext {
        self.tls.lock().clone()
    }

    pub(crate) fn allows_clear_text(&self) -> bool {
        !self.clear_text_forbidden.is_cancelled()
    }

    /// Logs a rejected inbound connection, with rate-limited warnings. Without this, a wrong secret would be visible
    /// only in the dialling node's log.
    pub(crate) fn log_refusal(&self, why: &str) {
        let mut logged_at = self.refusal_logged_at.lock();
        if logged_at.is_some_and(|logged_at| logged_at.elapsed() < NO_LINK_LOG_INTERVAL) {
            return tracing::debug!(why, "rejected a connection from another node");
        }
        *logged_at = Some(Instant::now());
        tracing::warn!(why, "rejected a connection from another node");
    }
}
