//! The mesh of one node, as the shells use it.

use crate::{
    config::{ConfigError, Listen, MeshConfig, MeshTls},
    join,
    limits::{CALL_DEADLINE_MAX, SHUTDOWN_WAIT},
    links::{link::Answer, outbound, table::Links},
    local::{Dependencies, ForeignDial, HelloSource, Identity, Local},
    relay::{choice, next_hops::NextHop},
    snapshot::{self, Outgoing},
    transport::{dial, listen, secret::Secret},
};
use async_trait::async_trait;
use bytes::Bytes;
use rollcall_contracts::{CallError, PeerHandler, PeerLinks, trace};
use rollcall_proto::Request;
use rollcall_types::NodeId;
use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    net::{SocketAddr, TcpListener},
    sync::Arc,
    time::Duration,
};
use tokio::sync::watch;

/// Why a mesh does not start.
#[derive(Debug, thiserror::Error)]
pub enum MeshError {
    /// The settings are refused.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The address cannot be listened on.
    #[error("the mesh cannot listen on {address}: {source}")]
    Listen {
        /// The address wanted.
        address: String,
        /// Why not.
        source: io::Error,
    },
    /// The certificates cannot be used.
    #[error("the files of [cluster.tls] cannot be used: {0}")]
    Tls(String),
    /// Started outside of a tokio runtime.
    #[error("the mesh must be started within a tokio runtime")]
    NoRuntime,
}

/// The links of this node to the others. Everything ends with [`Mesh::shutdown`], or at the latest when it is dropped.
pub struct Mesh {
    links: Arc<Links>,
    address: SocketAddr,
}

impl MeshTls {
    /// Whether they can be used together.
    ///
    /// # Errors
    /// What is wrong with them.
    pub fn check(&self) -> Result<(), MeshError> {
        listen::check(self).map_err(|error| MeshError::Tls(dial::with_causes(&error)))
    }
}

impl Mesh {
    /// Starts to listen. Only hello is answered until [`Mesh::identify`] is called. Must be called within a tokio
    /// runtime.
    ///
    /// A future of `handler` is dropped when its call's deadline passes or its link ends, since nobody hears its answer
    /// then; one that panics ends the link.
    ///
    /// # Errors
    /// See [`MeshError`].
    pub fn start(
        config: MeshConfig,
        handler: Arc<dyn PeerHandler>,
        hello: Arc<dyn HelloSource>,
    ) -> Result<Mesh, MeshError> {
        config.validate()?;
        if tokio::runtime::Handle::try_current().is_err() {
            return Err(MeshError::NoRuntime);
        }
        let listener = bind(config.listen)?;
        let failed = |source| MeshError::Listen { address: "the bound listener".to_owned(), source };
        let address = listener.local_addr().map_err(failed)?;
        let links = Arc::new(Links::new(Local::new(Dependencies {
            name: config.me.name,
            cluster_name: config.cluster_name,
            secret: config.secret.as_deref().map(Secret::new),
            tls: config.tls,
            call_queue_max: config.call_queue_max,
            resolver: config.resolver,
            handler,
            hello,
        })));
        let server = listen::server(&links.local).map_err(|e| MeshError::Tls(dial::with_causes(&e)))?;
        links.local.tasks.spawn(listen::run(Arc::clone(&links), listener, server));
        links.local.tasks.spawn(choice::run(Arc::clone(&links)));
        Ok(Mesh { links, address })
    }

    /// Where it listens.
    #[must_use]
    pub fn local_addr(&self) -> SocketAddr {
        self.address
    }

    /// Sets this node's identity; a cluster id has at most 255 bytes. From now on links are dialled and accepted. With another
    /// id or cluster than before, all links begin anew.
    pub fn identify(&self, me: NodeId, cluster_id: String) {
        let identity = Some(Identity { me, cluster_id });
        let former = self.links.local.identity.borrow().clone();
        if former != identity {
            self.links.local.identity.send_replace(identity);
            if former.is_some() {
                self.links.inbound.end_all();
                self.links.returns.end_all("this node has another id now");
            }
        }
    }

    /// The peers to keep links to, with the `host:port` to dial. Those no longer named are let go; an address that has
    /// changed counts from the next dial on, which comes at once when there is no link.
    pub fn set_peers(&self, peers: BTreeMap<NodeId, String>) {
        outbound::set_peers(&self.links, peers);
    }

    /// Uses other certificates for all connections from now on; present ones go on.
    ///
    /// # Errors
    /// When they cannot be used; the former ones stay. When the mesh was started without TLS.
    pub fn renew_tls(&self, tls: MeshTls) -> Result<(), MeshError> {
        if self.links.local.tls.borrow().is_none() {
            return Err(MeshError::Tls("the mesh was started without TLS".to_owned()));
        }
        tls.check()?;
        self.links.local.tls.send_replace(Some(tls));
        Ok(())
    }

    /// Asks whoever answers at `host:port` for its hello, within the deadline. Both sides prove the cluster secret.
    ///
    /// # Errors
    /// `Unreachable` when there is no such answer, `Refused` with the peer's sentence.
    pub async fn hello(&self, address: &str, deadline: Duration) -> Result<Vec<u8>, CallError> {
        let deadline = deadline.min(CALL_DEADLINE_MAX);
        match tokio::time::timeout(deadline, dial::dial(&self.links.local, address, None)).await {
            Ok(Ok(dialled)) => Ok(dialled.hello.to_vec()),
            Ok(Err(error)) => Err(error.into()),
            Err(_) => {
                Err(CallError::Unreachable(format!("{address} gave no hello within {} ms", deadline.as_millis())))
            }
        }
    }

    /// Asks whoever answers at `host:port` to become a member, within the deadline. Both sides prove the cluster secret.
    ///
    /// # Errors
    /// `Refused` with the peer's sentence, `Unreachable` when nobody was asked, `Unknown` when the answer is missing;
    /// asking again is harmless.
    pub async fn join(&self, address: &str, request: Bytes, deadline: Duration) -> Result<Bytes, CallError> {
        let deadline = deadline.min(CALL_DEADLINE_MAX);
        let asking = async { join::ask(dial::dial(&self.links.local, address, None).await?, request).await };
        let late = || CallError::Unknown(format!("{address} gave no answer within {} ms", deadline.as_millis()));
        tokio::time::timeout(deadline, asking).await.unwrap_or_else(|_| Err(late()))
    }

    /// Asks a peer and waits for the answer until the deadline. A peer whose link has been down for a while is asked over
    /// a relay, where there is one.
    ///
    /// # Errors
    /// See [`CallError`]; it says whether the call was handled.
    pub async fn call(
        &self,
        to: NodeId,
        kind: u32,
        group: u32,
        lane: u32,
        payload: Bytes,
        deadline: Duration,
    ) -> Result<Bytes, CallError> {
        self.begin_call(to, kind, group, lane, payload, deadline)?.wait().await
    }

    /// As [`Mesh::call`], in two steps: the call has its place in its lane when this returns, so that many may be under
    /// way in a known order without a task for each.
    ///
    /// # Errors
    /// `Unreachable`, `Full`, and `Refused` for a payload that is too large. Nothing was sent.
    pub fn begin_call(
        &self,
        to: NodeId,
        kind: u32,
        group: u32,
        lane: u32,
        payload: Bytes,
        deadline: Duration,
    ) -> Result<Answer, CallError> {
        let traceparent = trace::traceparent();
        let request = Request { kind, group, lane, deadline_ms: 0, payload, relayed: None, traceparent };
        let begun = self.links.begin(to, request, deadline);
        if begun.is_err() {
            self.links.local.metrics.call(&begun);
        }
        begun
    }

    /// Sends a snapshot to a peer and waits until it is installed. Needs no link: it takes a connection of its own, and is
    /// never relayed.
    ///
    /// # Errors
    /// See [`CallError`]; `Refused` also for one that is too large.
    pub async fn send_snapshot(
        &self,
        to: NodeId,
        group: u32,
        head: Bytes,
        data: impl Into<Bytes> + Send,
        deadline: Duration,
    ) -> Result<Bytes, CallError> {
        let Some(peer) = self.links.peers.get(to) else {
            return Err(CallError::Unreachable(format!("node {to} is no peer of this node")));
        };
        let snapshot = Outgoing { to, address: peer.address(), group, head, data: data.into() };
        let sending = snapshot::send(&self.links.local, snapshot, deadline.min(CALL_DEADLINE_MAX));
        match self.links.local.ended.run_until_cancelled(sending).await {
            Some(outcome) => outcome,
            None => Err(CallError::Unknown("this node's mesh has ended".to_owned())),
        }
    }

    /// Whether there is a link to the peer, whoever dialled it.
    #[must_use]
    pub fn is_connected(&self, peer: NodeId) -> bool {
        self.links.connected.borrow().contains(&peer)
    }

    /// The peers whose links are up, as they change.
    #[must_use]
    pub fn connected_watch(&self) -> watch::Receiver<BTreeSet<NodeId>> {
        self.links.connected.subscribe()
    }

    /// The latest dial by a member of a cluster that this node does not belong to, or not yet.
    #[must_use]
    pub fn foreign_dials(&self) -> watch::Receiver<Option<ForeignDial>> {
        self.links.local.foreign_dial.subscribe()
    }

    /// The peers that calls have a way to, as they change.
    #[must_use]
    pub fn reached_watch(&self) -> watch::Receiver<BTreeMap<NodeId, NextHop>> {
        self.links.ways.reached()
    }

    /// The peers that calls go to over a relay, each with that node.
    #[must_use]
    pub fn relayed(&self) -> BTreeMap<NodeId, NodeId> {
        self.links.ways.relayed()
    }

    /// Ends all links, connections and tasks, and waits for them: for 5 seconds at most. Calls under way are unknown.
    pub async fn shutdown(&self) {
        self.links.local.ended.cancel();
        self.links.local.tasks.close();
        if tokio::time::timeout(SHUTDOWN_WAIT, self.links.local.tasks.wait()).await.is_err() {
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

    fn is_reached(&self, peer: NodeId) -> bool {
        self.links.ways.way(peer).is_some()
    }
}

impl Drop for Mesh {
    fn drop(&mut self) {
        self.links.local.ended.cancel();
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
