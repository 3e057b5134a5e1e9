//! Sends requests to the brokers of other nodes.

pub(crate) mod call_batch;
pub(crate) mod wire;

use crate::peers::wire::{PeerReply, PeerRequest, decode, encode};
use futures_util::future::join_all;
use rollcall_contracts::{CallError, SessionLinks};
use rollcall_types::NodeId;
use std::{sync::Arc, time::Duration};

/// Timeout for one request to another node's broker.
pub(crate) const PEER_REQUEST_TIMEOUT: Duration = Duration::from_millis(1500);
/// The delay before a failed request to a peer is repeated.
pub(crate) const RETRY_DELAY: Duration = Duration::from_millis(100);

pub enum PeerCallResult {
    Replied(PeerReply),
    /// The request or reply could not be encoded or decoded, or the peer has only just started.
    Refused,
    /// The call failed or timed out, so the peer may or may not have received the request.
    NoReply,
}

/// Sends a request to the broker of another node and decodes the reply.
pub(crate) async fn call_peer(
    links: &dyn SessionLinks,
    node: NodeId,
    request: &PeerRequest,
    within: Duration,
) -> PeerCallResult {
    let Ok(request) = encode(request) else { return PeerCallResult::Refused };
    let answer = match links.send_request(node, request, within).await {
        Ok(answer) => decode(&answer),
        // Callers take a refusal to mean that the peer has no wills or sessions, but an overloaded peer may have some.
        Err(CallError::Refused(why)) if why != CallError::OVERLOADED => Err(why),
        Err(error) => {
            tracing::debug!(%node, %error, "session request to a peer failed or timed out");
            return PeerCallResult::NoReply;
        }
    };

    answer.map_or_else(
        |why| {
            tracing::debug!(%node, %why, "peer rejected a session request or sent an invalid reply");
            PeerCallResult::Refused
        },
        PeerCallResult::Replied,
    )
}

#[derive(Clone)]
pub(crate) struct PeerClient {
    /// `None` if the broker runs without a cluster.
    pub(crate) links: Option<Arc<dyn SessionLinks>>,
}

impl PeerClient {
    /// Sends the request to all other nodes. The reply is `None` for a node that failed or timed out.
    pub(crate) async fn request_all(&self, request: &PeerRequest) -> Vec<(NodeId, Option<PeerReply>)> {
        let Some(links) = self.links.as_ref() else { return Vec::new() };
        join_all(
            links
                .live_peers()
                .into_iter()
                .map(|node| async move { (node, self.request_one(node, request, PEER_REQUEST_TIMEOUT).await) }),
        )
        .await
    }

    pub(crate) async fn request_one(
        &self,
        node: NodeId,
        request: &PeerRequest,
        timeout: Duration,
    ) -> Option<PeerReply> {
        match call_peer(self.links.as_deref()?, node, request, timeout).await {
            PeerCallResult::Replied(reply) => Some(reply),
            PeerCallResult::Refused | PeerCallResult::NoReply => None,
        }
    }
}
