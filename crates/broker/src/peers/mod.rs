//! Sends requests to the brokers of other nodes.

pub(crate) mod wire;

use crate::peers::wire::{Reply, Request, decode, encode};
use futures_util::{future::join_all, stream::StreamExt as _};
use rollcall_contracts::{CallError, SessionLinks};
use rollcall_types::NodeId;
use std::{sync::Arc, time::Duration};

/// Timeout for one request to another node's broker.
pub(crate) const ANSWER_WITHIN: Duration = Duration::from_millis(1500);

pub(crate) enum Answer {
    Said(Reply),
    /// The request or reply could not be encoded or decoded, or the peer has only just started.
    Refused,
    /// The call failed or timed out, so the peer may or may not have received the request.
    Silence,
}

/// Sends a request to the broker of another node and decodes the reply.
pub(crate) async fn ask(links: &dyn SessionLinks, node: NodeId, request: &Request, within: Duration) -> Answer {
    let Ok(request) = encode(request) else { return Answer::Refused };
    let answer = match links.ask(node, request, within).await {
        Ok(answer) => decode(&answer),
        Err(CallError::Refused(why)) => Err(why),
        Err(error) => {
            tracing::debug!(%node, %error, "session request to a peer failed or timed out");
            return Answer::Silence;
        }
    };
    answer.map_or_else(
        |why| {
            tracing::debug!(%node, %why, "peer rejected a session request or sent an invalid reply");
            Answer::Refused
        },
        Answer::Said,
    )
}

#[derive(Clone)]
pub(crate) struct PeerClient {
    /// `None` if the broker runs without a cluster.
    pub(crate) links: Option<Arc<dyn SessionLinks>>,
}

impl PeerClient {
    pub(crate) fn has_others(&self) -> bool {
        self.links.as_ref().is_some_and(|links| !links.others().is_empty())
    }

    /// Sends the request to all other nodes. The reply is `None` for a node that failed or timed out.
    pub(crate) async fn ask_all(&self, request: &Request) -> Vec<(NodeId, Option<Reply>)> {
        let Some(links) = self.links.as_ref() else { return Vec::new() };
        join_all(links.others().into_iter().map(async |node| (node, self.ask_one(node, request, ANSWER_WITHIN).await)))
            .await
    }

    pub(crate) async fn ask_one(&self, node: NodeId, request: &Request, timeout: Duration) -> Option<Reply> {
        match ask(self.links.as_deref()?, node, request, timeout).await {
            Answer::Said(reply) => Some(reply),
            Answer::Refused | Answer::Silence => None,
        }
    }

    /// Builds a request from this node's id and sends it to all other nodes. Waits for the replies and discards them.
    pub(crate) async fn ask_other_nodes(&self, request: impl FnOnce(NodeId) -> Request, timeout: Duration) {
        let Some(links) = self.links.as_deref() else { return };
        let request = request(links.me());
        join_all(links.others().into_iter().map(|node| ask(links, node, &request, timeout))).await;
    }
}
