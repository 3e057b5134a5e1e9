//! The public API of the mesh.

use crate::{
    config::{ConfigError, Listen, MeshConfig, MeshTls},
    guest_call, join,
    limits::{CALL_DEADLINE_MAX, SECRET_REJECTION_AGE_MAX, SHUTDOWN_TIMEOUT},
    links::{
        discovery,
        link::PendingCall,
        outbound,
        relay::{choice, next_hops::NextHop},
        table::Links,
    },
    local::{Dependencies, ForeignDial, HelloSource, Identity, LocalNode},
    secret::Secret,
    server::listen,
    snapshot::{self, OutgoingSnapshot},
    tls::{CertificateSource, TlsContext},
    transport::dial,
};
use async_trait::async_trait;
use bytes::Bytes;
use futures_util::future::join_all;
use rollcall_contracts::{CallError, PeerHandler, PeerLinks, SnapshotSource, trace};
use rollcall_proto::{ONE_WAY, Request};
use rollcall_types::NodeId;
use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    net::{SocketAddr, TcpListener},
    sync::Arc,
    time::Duration,
};
use tokio::sync::watch;

/// An error that prevents the mesh from starting or from using new certificates.
#[derive(Debug, thiserror::Error)]
pub enum MeshError {
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error("the mesh cannot listen on {address}: {source}")]
    Listen { address: String, source: io::Error },
    #[error("the files of [cluster.tls] cannot be used: {0}")]
    Tls(String),
    #[error("cannot derive certificates from the cluster secret: {0}")]
    Derivation(String),
    #[error("the mesh must be started within a tokio runtime")]
    NoRuntime,
}

/// This node's links to the other nodes. All tasks stop on [`Mesh::shutdown`] or when the value is dropped.
pub struct Mesh {
    links: Arc<Links>,
    address: SocketAddr,
}

impl MeshTls {
    /// Checks that the CA, the certificate and the key form a valid TLS configuration.
    pub fn check(&self) -> Result<(), String> {
        TlsContext::from_files(self).map(drop)
    }
}

impl Mesh {
    /// Starts listening. Must be called within a tokio runtime. The mesh accepts no links until [`Mesh::identify`] is
    /// called.
    ///
    /// A `handler` future is dropped when its call's deadline passes or its link closes, because the response can no
    /// longer be delivered. A panic in the handler closes the link.
    pub fn start(
        config: MeshConfig,
        handler: Arc<dyn PeerHandler>,
        hello: Arc<dyn HelloSource>,
    ) -> Result<Mesh, MeshError> {
        config.validate()?;
        if tokio::runtime::Handle::try_current().is_err() {
            return Err(MeshError::NoRuntime);
        }

        let secrets: Vec<&str> = config.secret.iter().chain(&config.accepted_secrets).map(String::as_str).collect();
        let tls = match &config.tls {
            Some(files) => TlsContext::from_files(files).map_err(MeshError::Tls)?,
            None => TlsContext::from_secrets(&secrets).map_err(MeshError::Derivation)?,
        };

        let listener = bind(config.listen)?;
        let failed = |source| MeshError::Listen { address: "the bound listener".to_owned(), source };
        let address = listener.local_addr().map_err(failed)?;
        let links = Arc::new(Links::new(LocalNode::new(Dependencies {
            name: config.identity.name,
            advertise: config.advertise,
            cluster_name: config.cluster_name,
            secrets: secrets.into_iter().map(Secret::new).collect(),
            tls,
            call_queue_max: config.call_queue_max,
            resolver: config.resolver,
            handler,
            hello,
        })));

        // With `[cluster.tls]`, earlier releases use TLS too.
        if !config.allow_clear_text || config.tls.is_some() {
            links.local.clear_text_forbidden.cancel();
        }

        links.local.tasks.spawn(listen::run(Arc::clone(&links), listener, config.connections_max));
        links.local.tasks.spawn(choice::run(Arc::clone(&links)));
        links.local.tasks.spawn(discovery::run(Arc::clone(&links), config.seeds));
        Ok(Mesh { links, address })
    }

    /// Returns the address on which the mesh listens.
    #[must_use]
    pub fn local_addr(&self) -> SocketAddr {
        self.address
    }

    /// Sets this node's id and cluster id (at most 255 bytes), which enables dialling and accepting links. If either
    /// value changes, all links are reopened.
    pub fn identify(&self, node_id: NodeId, cluster_id: String) {
        let identity = Some(Identity { node_id, cluster_id });
        let former = self.links.local.identity.borrow().clone();
        if former != identity {
            self.links.local.identity.send_replace(identity);
            if former.is_some() {
                self.links.inbound.close_all();
                self.links.return_links.close_all("this node's id changed");
            }
        }
    }

    /// Sets the peers and their `host:port` addresses. Outbound links to removed peers are closed. A changed address
    /// applies from the next dial, which happens immediately if the link is down. If the address does not work, the
    /// mesh also dials the one that the peer or a seed has reported.
    pub fn set_peers(&self, peers: BTreeMap<NodeId, String>) {
        outbound::set_peers(&self.links, peers);
    }

    /// Replaces the certificates for new connections. Existing connections stay open.
    ///
    /// # Errors
    /// Fails if the certificates are invalid or the mesh was started without certificate files. The previous
    /// certificates stay in use.
    pub fn renew_tls(&self, tls: MeshTls) -> Result<(), MeshError> {
        if self.links.local.tls().source != CertificateSource::Files {
            return Err(MeshError::Tls("the mesh was started without them".to_owned()));
        }

        *self.links.local.tls.lock() = TlsContext::from_files(&tls).map_err(MeshError::Tls)?;
        Ok(())
    }

    /// Closes all clear-text connections, and permanently stops dialling and accepting them.
    pub fn forbid_clear_text(&self) {
        self.links.local.clear_text_forbidden.cancel();
    }

    /// Fetches the hello (self-description) of the node at `host:port`. Both sides authenticate with the cluster
    /// secret.
    ///
    /// # Errors
    /// `Unreachable` if no valid response arrives before the deadline, or `Refused` with the peer's reason.
    pub async fn hello(&self, address: &str, deadline: Duration) -> Result<Vec<u8>, CallError> {
        let deadline = deadline.min(CALL_DEADLINE_MAX);
        match tokio::time::timeout(deadline, dial::dial(&self.links.local, address, None)).await {
            Ok(Ok(dialled)) => Ok(dialled.hello.to_vec()),
            Ok(Err(error)) => Err(error.into()),
            Err(_) => Err(CallError::Unreachable(format!(
                "the hello request to {address} timed out after {} ms",
                deadline.as_millis()
            ))),
        }
    }

    /// Like [`Mesh::hello`], but queries every address of the host, and returns at least one result.
    pub async fn hello_each(&self, address: &str, deadline: Duration) -> Vec<Result<Vec<u8>, CallError>> {
        let results = dial::dial_each(&self.links.local, address, deadline.min(CALL_DEADLINE_MAX)).await;
        results.into_iter().map(|result| Ok(result?.hello.to_vec())).collect()
    }

    /// Sends a join request to every address of the host, and returns the responses of the nodes that accept it. The
    /// deadline applies once to connecting and once to the response.
    pub async fn join_each(&self, address: &str, request: Bytes, deadline: Duration) -> Vec<Bytes> {
        let deadline = deadline.min(CALL_DEADLINE_MAX);

        let mut requests = Vec::new();
        for dialled in dial::dial_each(&self.links.local, address, deadline).await.into_iter().flatten() {
            requests.push(tokio::time::timeout(deadline, join::send_request(dialled, request.clone())));
        }

        join_all(requests).await.into_iter().flatten().flatten().collect()
    }

    /// Sends a join request to the node at `host:port`. Both sides authenticate with the cluster secret.
    ///
    /// # Errors
    /// `Refused` with the peer's reason, `Unreachable` if the request was not sent, or `Unknown` if no response arrived
    /// before the deadline. Retrying is safe.
    pub async fn join(&self, address: &str, request: Bytes, deadline: Duration) -> Result<Bytes, CallError> {
        let deadline = deadline.min(CALL_DEADLINE_MAX);
        let asking = async { join::send_request(dial::dial(&self.links.local, address, None).await?, request).await };
        let late =
            || CallError::Unknown(format!("the join request to {address} timed out after {} ms", deadline.as_millis()));
        tokio::time::timeout(deadline, asking).await.unwrap_or_else(|_| Err(late()))
    }

    /// Calls the member at `host:port` without using this node's id. Both sides authenticate with the cluster secret.
    ///
    /// # Errors
    /// `Refused` if the other node is not a member yet, or rejects the call.
    pub async fn call_as_guest(
        &self,
        address: &str,
        kind: u32,
        payload: Bytes,
        deadline: Duration,
    ) -> Result<Bytes, CallError> {
        let deadline = deadline.min(CALL_DEADLINE_MAX);
        let request = Request { kind, payload, ..Request::default() };

        match tokio::time::timeout(deadline, guest_call::call(&self.links.local, address, request, deadline)).await {
            Ok(reply) => reply,
            Err(_) => {
                Err(CallError::Unknown(format!("the call to {address} timed out after {} ms", deadline.as_millis())))
            }
        }
    }

    /// Calls a peer and waits for the response until the deadline. If the direct link has been down for a while, the
    /// call goes through a relay, if one exists. With [`ONE_WAY`] in `lane`, it returns once the call is queued.
    ///
    /// # Errors
    /// The [`CallError`] variant indicates whether the peer may have handled the call.
    pub async fn call(
        &self,
        to: NodeId,
        kind: u32,
        group: u32,
        lane: u32,
        payload: Bytes,
        deadline: Duration,
    ) -> Result<Bytes, CallError> {
        let one_way = lane & ONE_WAY != 0;
        let lane = lane & !ONE_WAY;
        let call =
            self.begin_request(to, Request { kind, group, lane, payload, one_way, ..Request::default() }, deadline)?;
        if one_way { Ok(Bytes::new()) } else { call.wait().await }
    }

    /// Starts a call without waiting for the response. If the call must be handled in order, its position is fixed when
    /// this method returns, so one task can have many calls in flight in a known order.
    ///
    /// # Errors
    /// `Unreachable`, `Full`, or `Refused` if the payload is too large. In each case nothing was sent.
    pub fn begin_call(
        &self,
        to: NodeId,
        kind: u32,
        group: u32,
        lane: u32,
        payload: Bytes,
        deadline: Duration,
    ) -> Result<PendingCall, CallError> {
        self.begin_request(to, Request { kind, group, lane, payload, ..Request::default() }, deadline)
    }

    fn begin_request(&self, to: NodeId, mut request: Request, deadline: Duration) -> Result<PendingCall, CallError> {
        request.traceparent = trace::traceparent();
        let begun = self.links.begin_call(to, request, deadline);
        if begun.is_err() {
            self.links.local.metrics.record_call(&begun);
        }
        begun
    }

    /// Sends a snapshot to a peer and waits until it is installed. The transfer uses its own connection and is never
    /// relayed. `deadline` limits the time without progress.
    ///
    /// # Errors
    /// See [`CallError`]. A snapshot that the peer rejects fails with `Refused`.
    pub async fn send_snapshot(
        &self,
        to: NodeId,
        group: u32,
        head: Bytes,
        data: impl Into<Bytes> + Send,
        deadline: Duration,
    ) -> Result<Bytes, CallError> {
        let data: Bytes = data.into();
        self.send_from(to, group, head, SnapshotSource::from(data), deadline).await
    }

    async fn send_from(
        &self,
        to: NodeId,
        group: u32,
        head: Bytes,
        source: SnapshotSource,
        deadline: Duration,
    ) -> Result<Bytes, CallError> {
        let Some(peer) = self.links.peers.get(to) else {
            return Err(CallError::Unreachable(format!("node {to} is not a peer of this node")));
        };

        let snapshot = OutgoingSnapshot { to, address: peer.address(), group, head, source };
        let sending = snapshot::send(&self.links.local, snapshot, deadline.min(CALL_DEADLINE_MAX));
        match self.links.local.shutdown.run_until_cancelled(sending).await {
            Some(outcome) => outcome,
            None => Err(CallError::Unknown("this node's mesh has shut down".to_owned())),
        }
    }

    /// Returns true if a direct link to the peer is open, regardless of which side dialled.
    #[must_use]
    pub fn is_connected(&self, peer: NodeId) -> bool {
        self.links.connected.borrow().contains(&peer)
    }

    /// Returns true if a node that this one dialled in the last few seconds has no secret in common with it.
    #[must_use]
    pub fn has_secret_mismatch(&self) -> bool {
        self.links.local.secrets_rejected_at.lock().is_some_and(|at| at.elapsed() < SECRET_REJECTION_AGE_MAX)
    }

    /// Subscribes to the set of directly connected peers.
    #[must_use]
    pub fn connected_watch(&self) -> watch::Receiver<BTreeSet<NodeId>> {
        self.links.connected.subscribe()
    }

    /// Subscribes to the latest connection attempt by a member of a cluster that this node does not (yet) belong to.
    #[must_use]
    pub fn foreign_dials(&self) -> watch::Receiver<Option<ForeignDial>> {
        self.links.local.foreign_dial.subscribe()
    }

    /// Subscribes to the reachable peers and the next hop to each.
    #[must_use]
    pub fn next_hops_watch(&self) -> watch::Receiver<BTreeMap<NodeId, NextHop>> {
        self.links.next_hops.subscribe()
    }

    /// Returns the relay of each peer whose calls are currently relayed.
    #[must_use]
    pub fn relayed(&self) -> BTreeMap<NodeId, NodeId> {
        self.links.next_hops.relayed()
    }

    /// Stops all links, connections and tasks, and waits up to 5 seconds for them. Calls in flight fail with an unknown
    /// outcome.
    pub async fn shutdown(&self) {
        self.links.local.shutdown.cancel();
        self.links.local.tasks.close();
        if tokio::time::timeout(SHUTDOWN_TIMEOUT, self.links.local.tasks.wait()).await.is_err() {
            tracing::warn!(tasks = self.links.local.tasks.len(), "mesh tasks did not end in time");
        }
    }
}

#[async_trait]
impl PeerLinks for Mesh {
    async fn call(
        &self,
        to: NodeId,
        kind: u32,
        group: u32,
        lane: u32,
        payload: Bytes,
        deadline: Duration,
    ) -> Result<Bytes, CallError> {
        Mesh::call(self, to, kind, group, lane, payload, deadline).await
    }

    async fn send_snapshot(
        &self,
        to: NodeId,
        group: u32,
        head: Bytes,
        data: Bytes,
        deadline: Duration,
    ) -> Result<Bytes, CallError> {
        Mesh::send_snapshot(self, to, group, head, data, deadline).await
    }

    async fn stream_snapshot(
        &self,
        to: NodeId,
        group: u32,
        head: Bytes,
        source: SnapshotSource,
        deadline: Duration,
    ) -> Result<Bytes, CallError> {
        self.send_from(to, group, head, source, deadline).await
    }

    fn is_reachable(&self, peer: NodeId) -> bool {
        self.links.next_hops.next_hop(peer).is_some()
    }
}

impl Drop for Mesh {
    fn drop(&mut self) {
        self.links.local.shutdown.cancel();
    }
}

fn bind(listen: Listen) -> Result<tokio::net::TcpListener, MeshError> {
    let (address, listener) = match listen {
        Listen::Address(address) => (address.to_string(), TcpListener::bind(address)),
        Listen::Bound(listener) => ("the bound listener".to_owned(), Ok(listener)),
    };

    listener
        .and_then(|listener| {
            listener.set_nonblocking(true)?;
            tokio::net::TcpListener::from_std(listener)
        })
        .map_err(|source| MeshError::Listen { address, source })
}
