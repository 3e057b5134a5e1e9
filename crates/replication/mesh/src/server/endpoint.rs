//! The gRPC server for traffic between nodes. Until a connection has authenticated, it may call only the handshake
//! (hello) RPC.

use crate::{
    config::is_dialable,
    join,
    limits::{
        CLUSTER_NAME_BYTES_MAX, HELLO_BYTES_MAX, HELLO_REPLY_BYTES_MAX, HELLO_REQUEST_BYTES_MAX, MESSAGE_BYTES_MAX,
        REPLY_QUEUE_MAX,
    },
    links::{
        batches::{Backlog, FrameBatcher, ReplyBatches, RequestBatches},
        discovery,
        inbound::Inbound,
        inbound_links::DialledBy,
        link::Link,
        table::Links,
    },
    local::{ForeignDial, Identity},
    secret, snapshot,
    transport::{
        connection::{Caller, ConnectionAuth},
        dial::version_mismatch_message,
        padding,
        socket::SECRET_DIFFERS,
    },
};
use bytes::Bytes;
use futures_util::{StreamExt as _, stream::Map};
use rollcall_proto::{
    Claim, FrameBatch, HelloReply, HelloRequest, JoinReply, JoinRequest, PROTOCOL_VERSION, SnapshotChunk,
    SnapshotReply, Welcome, hello_reply,
    mesh_server::{Mesh as MeshService, MeshServer},
};
use rollcall_types::NodeId;
use std::{
    convert::Infallible,
    sync::{Arc, OnceLock},
    task::{Context, Poll},
};
use tokio::sync::mpsc;
use tonic::{Request, Response, Status, Streaming, body::Body, codegen::BoxFuture, codegen::Service, codegen::http};

const HELLO_PATH: &str = "/rollcall.mesh.v1.Mesh/Hello";
const JOIN_PATH: &str = "/rollcall.mesh.v1.Mesh/Join";

/// Routes requests by path and authentication state before decoding them, so that only peers can send large messages.
#[derive(Clone)]
pub(crate) struct AuthRouter {
    hello: MeshServer<Endpoint>,
    links: MeshServer<Endpoint>,
}

impl AuthRouter {
    pub(crate) fn new(links: Arc<Links>) -> Self {
        let endpoint = Arc::new(Endpoint { links });
        AuthRouter {
            hello: MeshServer::from_arc(Arc::clone(&endpoint))
                .max_decoding_message_size(HELLO_REQUEST_BYTES_MAX)
                .max_encoding_message_size(HELLO_REPLY_BYTES_MAX),
            links: MeshServer::from_arc(endpoint)
                .max_decoding_message_size(MESSAGE_BYTES_MAX)
                .max_encoding_message_size(MESSAGE_BYTES_MAX),
        }
    }
}

impl Service<http::Request<Body>> for AuthRouter {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<Self::Response, Self::Error>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        if request.uri().path() == HELLO_PATH {
            return self.hello.call(request);
        }

        match request.extensions().get::<Arc<ConnectionAuth>>().and_then(|session| session.caller()) {
            // Join messages are small, so they use the same size limits as the handshake RPC.
            Some(_) if request.uri().path() == JOIN_PATH => self.hello.call(request),
            Some(Caller::Peer(_)) => self.links.call(request),
            Some(Caller::Guest) | None => {
                let refusal = Status::unauthenticated("this connection is not authenticated as a peer");
                Box::pin(async move { Ok(refusal.into_http()) })
            }
        }
    }
}

/// Wraps a batch in the `Result` that tonic requires for the items of a response stream.
type ToResult = fn(FrameBatch) -> Result<FrameBatch, Status>;

/// Implements the RPCs of the mesh service.
pub(crate) struct Endpoint {
    links: Arc<Links>,
}

fn session<T>(request: &Request<T>) -> Result<Arc<ConnectionAuth>, Status> {
    let session = request.extensions().get::<Arc<ConnectionAuth>>().cloned();
    session.ok_or_else(|| Status::internal("the request has no connection state"))
}

/// Returns the node id of the authenticated peer that sent the request.
fn peer<T>(request: &Request<T>) -> Result<NodeId, Status> {
    match session(request)?.caller() {
        Some(Caller::Peer(node)) => Ok(node),
        Some(Caller::Guest) | None => Err(Status::unauthenticated("this connection is not authenticated as a peer")),
    }
}

#[async_trait::async_trait]
impl MeshService for Endpoint {
    type LinkStream = ReplyBatches;
    type ReturnLinkStream = Map<RequestBatches, ToResult>;

    async fn hello(&self, request: Request<HelloRequest>) -> Result<Response<HelloReply>, Status> {
        let session = session(&request)?;
        let HelloRequest { version, claim } = request.into_inner();
        if version != PROTOCOL_VERSION {
            return Err(Status::failed_precondition(version_mismatch_message(version)));
        }

        let step = match claim {
            None => {
                let nonce = secret::nonce();
                if !session.begin_challenge(nonce) {
                    return Err(Status::failed_precondition("the handshake has already started on this connection"));
                }
                hello_reply::Step::Challenge(Bytes::copy_from_slice(&nonce))
            }
            Some(claim) => {
                let challenge = session.take_challenge();
                let challenge =
                    challenge.ok_or_else(|| Status::failed_precondition("this connection has no pending challenge"))?;
                let (caller, welcome) = self.authenticate_caller(&claim, &challenge).inspect_err(|refusal| {
                    self.links.local.metrics.rejected.increment(1);
                    // A starting node rejects its peers until it has an id, which is no fault.
                    if refusal.code() != tonic::Code::Unavailable {
                        self.links.local.log_refusal(refusal.message());
                    }
                })?;

                session.accept(caller);
                hello_reply::Step::Welcome(welcome)
            }
        };

        Ok(Response::new(HelloReply { step: Some(step) }))
    }

    async fn join(&self, request: Request<JoinRequest>) -> Result<Response<JoinReply>, Status> {
        if session(&request)?.caller().is_none() {
            return Err(Status::unauthenticated("this connection is not authenticated"));
        }
        join::handle_request(&self.links.local, request.into_inner()).await.map(Response::new)
    }

    async fn link(&self, request: Request<Streaming<FrameBatch>>) -> Result<Response<ReplyBatches>, Status> {
        let from = peer(&request)?;
        let (replies, queue) = mpsc::channel(REPLY_QUEUE_MAX);
        let ending = Arc::new(OnceLock::new());
        let batches = FrameBatcher::new(queue, Backlog::default(), Arc::clone(&self.links.local.metrics));
        let inbound = Inbound::new(from, Arc::clone(&self.links), replies, Arc::clone(&ending));
        let links = Arc::clone(&self.links);
        self.links.local.tasks.spawn(async move {
            inbound.serve(request.into_inner(), DialledBy::Peer, &links.local.shutdown).await;
        });

        let mut response = Response::new(ReplyBatches::new(batches, ending));
        padding::pad(response.metadata_mut());
        Ok(response)
    }

    async fn return_link(
        &self,
        request: Request<Streaming<FrameBatch>>,
    ) -> Result<Response<Self::ReturnLinkStream>, Status> {
        let from = peer(&request)?;
        let (link, batches) = Link::new(self.links.local.call_queue_max, Arc::clone(&self.links.local.metrics));
        self.links.local.tasks.spawn(run_return_link(Arc::clone(&self.links), from, link, request.into_inner()));
        Ok(Response::new(batches.map(Ok as ToResult)))
    }

    async fn install_snapshot(
        &self,
        request: Request<Streaming<SnapshotChunk>>,
    ) -> Result<Response<SnapshotReply>, Status> {
        let from = peer(&request)?;
        snapshot::receive(&self.links.local, from, request.into_inner()).await.map(Response::new)
    }
}

impl Endpoint {
    /// Verifies the caller's handshake and builds the response. Errors reveal no details of this node until the caller
    /// has proved that it knows the secret.
    fn authenticate_caller(&self, claim: &Claim, challenge: &[u8]) -> Result<(Caller, Welcome), Status> {
        let local = &self.links.local;
        let shared = local.secrets.iter().find(|secret| secret.is_claim_valid(claim, challenge));
        match local.secrets.first() {
            Some(_) if claim.proof.is_empty() => {
                return Err(Status::unauthenticated(
                    "this cluster has a secret and the caller has none: set `secret` in [cluster] to the same \
                     value on all nodes",
                ));
            }
            Some(_) if shared.is_none() => {
                return Err(Status::unauthenticated(SECRET_DIFFERS));
            }
            None if !claim.proof.is_empty() => {
                return Err(Status::unauthenticated(
                    "the caller has a cluster secret and the called node has none: set `secret` in [cluster] to the \
                     same value on all nodes",
                ));
            }
            Some(_) | None => {}
        }

        if claim.nonce.len() != secret::NONCE_BYTES {
            return Err(Status::invalid_argument("the caller's challenge has an invalid size"));
        }

        if claim.cluster_name.len() > CLUSTER_NAME_BYTES_MAX || claim.cluster_id.len() > CLUSTER_NAME_BYTES_MAX {
            return Err(Status::invalid_argument("the caller's cluster name or id is too long"));
        }

        if claim.cluster_name != local.cluster_name {
            return Err(Status::failed_precondition(format!(
                "the called node belongs to the cluster named `{}`, the caller to `{}`",
                local.cluster_name, claim.cluster_name
            )));
        }

        let identity = local.identity();
        let known = identity.as_ref().map_or("", |i| i.cluster_id.as_str());
        if claim.target != 0 && !claim.cluster_id.is_empty() && claim.cluster_id != known {
            let address = is_dialable(&claim.address).then(|| claim.address.clone());
            let dial = ForeignDial { cluster_id: claim.cluster_id.clone(), address, at: tokio::time::Instant::now() };
            local.foreign_dial.send_replace(Some(dial));
        }

        if !known.is_empty() && !claim.cluster_id.is_empty() && known != claim.cluster_id {
            return Err(Status::failed_precondition(format!(
                "the called node belongs to the cluster with id {known}, the caller to {}",
                claim.cluster_id
            )));
        }

        let caller = if claim.target == 0 { Caller::Guest } else { validate_peer(claim, identity.as_ref())? };
        let hello = match caller {
            Caller::Guest => Bytes::from(local.hello.hello()),
            Caller::Peer(_) => Bytes::new(),
        };

        if hello.len() > HELLO_BYTES_MAX {
            tracing::error!(bytes = hello.len(), "this node's hello is too large to send");
            return Err(Status::internal("the called node's hello is too large"));
        }

        let mut members = Vec::new();
        if let Some(me) = identity.as_ref().filter(|me| me.cluster_id == claim.cluster_id) {
            discovery::learn(&self.links, NodeId(claim.node), &claim.address);
            if claim.target == 0 {
                members = discovery::reported_addresses(&self.links, me.node_id);
            }
        }

        let mut welcome = Welcome {
            node: identity.as_ref().map_or(0, |i| i.node_id.0),
            cluster_id: known.to_owned(),
            hello,
            proof: Bytes::new(),
            members,
        };

        if let Some(secret) = shared {
            welcome.proof = Bytes::from(secret.prove_welcome(claim, challenge, &welcome));
        }

        Ok((caller, welcome))
    }
}

/// Validates a caller that wants a link. It must have its own node id, belong to this cluster and name this node as its
/// target.
fn validate_peer(claim: &Claim, identity: Option<&Identity>) -> Result<Caller, Status> {
    let Some(identity) = identity else {
        return Err(Status::unavailable("the called node has no id yet: it is starting or joining"));
    };
    if claim.target != identity.node_id.0 {
        return Err(Status::failed_precondition(format!(
            "this is node {}, not node {}: the address now belongs to a different node",
            identity.node_id, claim.target
        )));
    }

    if claim.cluster_id != identity.cluster_id {
        return Err(Status::failed_precondition(format!(
            "the called node belongs to the cluster with id {}, but the caller sent no cluster id",
            identity.cluster_id
        )));
    }

    if claim.node == 0 || claim.node == identity.node_id.0 {
        return Err(Status::failed_precondition(format!(
            "the caller's node id {} is invalid: it is 0 or the called node's id",
            claim.node
        )));
    }

    Ok(Caller::Peer(NodeId(claim.node)))
}

/// Registers a connection that the peer opened as a link for this node's own calls, and processes the peer's responses
/// until the connection closes.
async fn run_return_link(links: Arc<Links>, peer: NodeId, link: Arc<Link>, answers: Streaming<FrameBatch>) {
    links.return_links.register(peer, &link);
    links.refresh_connectivity(peer);

    let received = links.local.shutdown.run_until_cancelled(link.receive_all(answers)).await;
    let why = received.unwrap_or_else(|| "this node's mesh has shut down".to_owned());

    // Unregister the link first, so that a caller whose call fails does not see it as up.
    links.return_links.unregister(peer, &link);
    links.refresh_connectivity(peer);
    link.close(&why);
}
