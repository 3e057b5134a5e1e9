//! A single call to a member, by a node that has no id yet or must not use it yet.
//!
//! A node accepts calls only on a link, and a new link replaces the previous one with the same node id. The caller
//! therefore uses an id that no member has, and disturbs no link.

use crate::{
    limits::HELLO_REPLY_BYTES_MAX,
    links::link::Link,
    local::{Identity, LocalNode},
    transport::dial,
};
use bytes::Bytes;
use rollcall_contracts::CallError;
use rollcall_proto::{Request, mesh_client::MeshClient};
use rollcall_types::NodeId;
use std::{sync::Arc, time::Duration};

/// A cluster numbers its members from 1.
const GUEST_ID: NodeId = NodeId(u64::MAX);

/// The caller applies the timeout, which the request only announces.
pub(crate) async fn call(
    local: &LocalNode,
    address: &str,
    request: Request,
    timeout: Duration,
) -> Result<Bytes, CallError> {
    // A link must name its target, which only a first handshake reveals.
    let Some(member) = dial::dial(local, address, None).await?.remote else {
        return Err(CallError::Refused("the called node has no id yet".to_owned()));
    };
    let guest = Identity { node_id: GUEST_ID, cluster_id: member.cluster_id };
    let dialled = dial::dial_as(local, Some(&guest), address, Some(member.node_id)).await?;

    let (link, batches) = Link::new(1, Arc::clone(&local.metrics));
    let mut client = MeshClient::new(dialled.channel).max_decoding_message_size(HELLO_REPLY_BYTES_MAX);
    let replies = client.link(batches).await.map_err(|status| CallError::Unreachable(dial::status_text(&status)))?;

    let pending = link.begin_call(request, timeout)?;
    tokio::select! {
        biased;
        reply = pending.wait() => reply,
        why = link.receive_all(replies.into_inner()) => Err(CallError::Unknown(why)),
    }
}
