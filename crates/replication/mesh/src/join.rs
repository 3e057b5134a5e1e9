//! The join RPC, with which a node that has no id yet requests membership. The mesh treats its payloads as opaque.

use crate::{
    limits::{HELLO_BYTES_MAX, HELLO_REPLY_BYTES_MAX, HELLO_REQUEST_BYTES_MAX, REFUSAL_BYTES_MAX},
    local::LocalNode,
    transport::dial::{self, AuthenticatedChannel},
};
use bytes::Bytes;
use rollcall_contracts::CallError;
use rollcall_proto::{JoinReply, JoinRequest, join_reply, mesh_client::MeshClient};
use tonic::Status;

/// Sends a join request on an authenticated connection. The caller applies the timeout.
pub(crate) async fn send_request(dialled: AuthenticatedChannel, request: Bytes) -> Result<Bytes, CallError> {
    let mut client = MeshClient::new(dialled.channel)
        .max_decoding_message_size(HELLO_REPLY_BYTES_MAX)
        .max_encoding_message_size(HELLO_REQUEST_BYTES_MAX);
    let answer = client.join(JoinRequest { request }).await;

    // After an RPC error it is unknown whether the peer handled the request. Retrying is safe.
    let answer = answer.map_err(|status| CallError::Unknown(dial::status_text(&status)))?;
    match answer.into_inner().result {
        Some(join_reply::Result::Payload(payload)) => Ok(payload),
        Some(join_reply::Result::Refused(sentence)) => Err(CallError::Refused(sentence)),
        None => Err(CallError::Unknown("the peer sent an empty response".to_owned())),
    }
}

/// Passes a join request to the handler and returns its response.
pub(crate) async fn handle_request(local: &LocalNode, request: JoinRequest) -> Result<JoinReply, Status> {
    let refused = |mut sentence: String| {
        sentence.truncate(sentence.floor_char_boundary(REFUSAL_BYTES_MAX));
        JoinReply { result: Some(join_reply::Result::Refused(sentence)) }
    };

    match local.handler.join(request.request).await {
        Ok(payload) if payload.len() > HELLO_BYTES_MAX => {
            tracing::error!(bytes = payload.len(), "the join response is too large to send");
            Err(Status::internal("the join response is too large to send"))
        }
        Ok(payload) => Ok(JoinReply { result: Some(join_reply::Result::Payload(payload)) }),
        Err(sentence) => Ok(refused(sentence)),
    }
}
