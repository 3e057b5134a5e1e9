//! Requests to the brokers of other nodes.

pub(crate) mod wire;

use crate::peers::wire::{Reply, Request, decode, encode};
use futures_util::{future::join_all, stream::StreamExt as _};
use rollcall_contracts::{CallError, SessionLinks};
use rollcall_types::NodeId;
use std::{sync::Arc, time::Duration};

/// Longest wait for one answer about the session.
pub(crate) const ANSWER_WITHIN: Duration = Duration::from_millis(1500);

/// What a node says.
pub(crate) enum Answer {
    Said(Reply),
    /// It does not know what it is asked, or has only just started.
    Refused,
    /// Whether it heard the question is not known.
    Silence,
}

/// Asks the broker of another node.
pub(crate) async fn ask(links: &dyn SessionLinks, node: NodeId, request: &Request, within: Duration) -> Answer {
    let Ok(request) = encode(request) else { return Answer::Refused };
    let answer = match links.ask(node, request, within).await {
        Ok(answer) => decode(&answer),
        Err(CallError::Refused(why)) => Err(why),
        Err(error) => {
            tracing::debug!(%node, %error, "a node said nothing of a session");
            return Answer::Silence;
        }
    };
    answer.map_or_else(
        |why| {
            tracing::debug!(%node, %why, "a node does not answer a question about a session");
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

    /// Sends a request that names this node to all others, and ignores their replies.
    pub(crate) async fn ask_other_nodes(&self, request: impl FnOnce(NodeId) -> Request, timeout: Duration) {
        let Some(links) = self.links.as_deref() else { return };
        let request = request(links.me());
        join_all(links.others().into_iter().map(|node| ask(links, node, &request, timeout))).await;
    }
}
