//! What concerns one client alone on its way to the node that owns its claim: messages, and another keep-alive.

use async_trait::async_trait;
use bytes::Bytes;
use rollcall_broker::{ClientAdmin, PointToPoint};
use rollcall_contracts::{CallError, KeepAliveError, OwnerLinks};
use rollcall_proto::Kind;
use rollcall_raft::{Groups, payload};
use rollcall_types::{ClientId, Epoch, Message, NodeId, NodeName, QoS};
use serde::{Deserialize, Serialize};
use std::{future::Future, sync::Arc, time::Duration};

/// Longest time until the owner has answered.
const SEND_WITHIN: Duration = Duration::from_secs(2);
/// How often it is asked while no answer comes, so that the outcome becomes known: together longer than the default lease
/// of a node that is dead.
const ASKED_MAX: u32 = 3;
/// The same of a change of keep-alive, which the owner has committed before it answers.
const CHANGE_WITHIN: Duration = Duration::from_secs(6);

/// What the owner is asked to hand over.
#[derive(Serialize, Deserialize)]
struct ToClient {
    client_id: String,
    epoch: Epoch,
    message: Message,
}

/// Another keep-alive for a connection.
#[derive(Serialize, Deserialize)]
struct KeepAliveChange {
    client_id: String,
    epoch: Epoch,
    keep_alive_s: u16,
}

/// What the owner says to that.
#[derive(Serialize, Deserialize)]
enum KeepAliveAnswer {
    Changed,
    /// No connection of that epoch is here.
    NotHere,
    /// It has no keep-alive.
    Off,
    /// Nothing was changed: try again.
    NotNow,
    /// It was not committed in time, and may be yet.
    Unknown,
}

/// The way to the owners, over the mesh.
pub struct MeshOwnerLinks(pub Arc<Groups>);

impl MeshOwnerLinks {
    fn named(&self, node: &NodeName) -> Option<NodeId> {
        self.0.topology().names.iter().find(|(_, name)| *name == node).map(|(id, _)| *id)
    }
}

#[async_trait]
impl OwnerLinks for MeshOwnerLinks {
    async fn deliver_to_owner(
        &self,
        node: &NodeName,
        client_id: &ClientId,
        epoch: Epoch,
        message: Arc<Message>,
    ) -> Result<bool, CallError> {
        let owner = self.named(node).ok_or_else(|| CallError::Unreachable(format!("no member is named {}", node.0)))?;
        let to_client = ToClient { client_id: client_id.as_str().to_owned(), epoch, message: Message::clone(&message) };
        // At QoS 0 it is sent once.
        let number: Option<u64> = (message.qos > QoS::AtMostOnce).then(rand::random);
        let asked_max = if number.is_some() { ASKED_MAX } else { 1 };
        let request = payload::encode_with_tail(&to_client, number.as_ref());
        let request = Bytes::from(request.map_err(|e| CallError::Refused(e.to_string()))?);
        let ask = || self.0.mesh().call(owner, Kind::PointToPoint as u32, 0, 0, request.clone(), SEND_WITHIN);
        payload::decode(&until_known(asked_max, ask).await?).map_err(|e| CallError::Refused(e.to_string()))
    }

    async fn change_keep_alive(
        &self,
        node: &NodeName,
        client_id: &ClientId,
        epoch: Epoch,
        keep_alive_s: u16,
    ) -> Result<(), KeepAliveError> {
        let unavailable = |may_have_happened| KeepAliveError::Unavailable { may_have_happened };
        let owner = self.named(node).ok_or(unavailable(false))?;
        let change = KeepAliveChange { client_id: client_id.as_str().to_owned(), epoch, keep_alive_s };
        let request = Bytes::from(payload::encode(&change).map_err(|_| unavailable(false))?);
        match self.0.mesh().call(owner, Kind::KeepAlive as u32, 0, 0, request, CHANGE_WITHIN).await {
            Ok(reply) => match payload::decode(&reply) {
                Ok(KeepAliveAnswer::Changed) => Ok(()),
                Ok(KeepAliveAnswer::NotHere) => Err(KeepAliveError::NotConnected),
                Ok(KeepAliveAnswer::Off) => Err(KeepAliveError::Off),
                Ok(KeepAliveAnswer::NotNow) => Err(unavailable(false)),
                Ok(KeepAliveAnswer::Unknown) | Err(_) => Err(unavailable(true)),
            },
            Err(error) => {
                tracing::debug!(node = %node.0, %error, "a change of keep-alive had no answer");
                Err(unavailable(matches!(error, CallError::Unknown(_))))
            }
        }
    }
}

/// Asks again while the outcome is unknown. Once it was, only an answer makes it known: a later call that was not sent
/// says nothing of the first.
async fn until_known<F>(asked_max: u32, ask: impl Fn() -> F) -> Result<Bytes, CallError>
where
    F: Future<Output = Result<Bytes, CallError>>,
{
    let mut unknown = None;
    for _ in 0..asked_max {
        match ask().await {
            Err(error @ CallError::Unknown(_)) => unknown = Some(error),
            Err(_) if unknown.is_some() => break,
            known => return known,
        }
    }
    Err(unknown.unwrap_or(CallError::Full))
}

/// Hands over what a peer sends to a client of this node. A message has a number, by which it is known when it comes again;
/// a QoS 0 message has none.
pub async fn answer_point_to_point(point_to_point: &PointToPoint, request: &[u8]) -> Result<Bytes, String> {
    let (to_client, number): (ToClient, Option<u64>) = payload::decode_with_tail(request).map_err(|e| e.to_string())?;
    let client_id = ClientId::new(&to_client.client_id).map_err(|e| e.to_string())?;
    let taken =
        point_to_point.deliver_to_client(&client_id, to_client.epoch, &Arc::new(to_client.message), number).await;
    payload::encode(&taken).map(Bytes::from).map_err(|e| e.to_string())
}

/// Changes the keep-alive of a client of this node, as a peer asks.
pub async fn answer_keep_alive(clients: &ClientAdmin, request: &[u8]) -> Result<Bytes, String> {
    let change: KeepAliveChange = payload::decode(request).map_err(|e| e.to_string())?;
    let client_id = ClientId::new(&change.client_id).map_err(|e| e.to_string())?;
    let answer = match clients.change_keep_alive_here(&client_id, change.epoch, change.keep_alive_s).await {
        Ok(()) => KeepAliveAnswer::Changed,
        Err(KeepAliveError::NotConnected) => KeepAliveAnswer::NotHere,
        Err(KeepAliveError::Off) => KeepAliveAnswer::Off,
        Err(KeepAliveError::Unavailable { may_have_happened: true }) => KeepAliveAnswer::Unknown,
        Err(KeepAliveError::NoAnswer(_) | KeepAliveError::Unavailable { .. }) => KeepAliveAnswer::NotNow,
    };
    payload::encode(&answer).map(Bytes::from).map_err(|e| e.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{cell::RefCell, future::ready};

    async fn asked(answers: &[Result<&'static str, CallError>]) -> (Result<&'static str, CallError>, usize) {
        let left = RefCell::new(answers.iter().cloned());
        let ask = || {
            ready(
                left.borrow_mut()
                    .next()
                    .unwrap_or(Err(CallError::Full))
                    .map(|text| Bytes::from_static(text.as_bytes())),
            )
        };
        let outcome = until_known(3, ask).await;
        let outcome = outcome.map(|answer| if answer == "yes" { "yes" } else { "another" });
        (outcome, answers.len() - left.borrow().len())
    }

    #[tokio::test]
    async fn the_owner_is_asked_again_until_the_outcome_is_known() {
        let unknown = || Err(CallError::Unknown("cut".to_owned()));
        assert_eq!(asked(&[Ok("yes"), Ok("no")]).await, (Ok("yes"), 1));
        assert_eq!(asked(&[Err(CallError::Full), Ok("yes")]).await, (Err(CallError::Full), 1), "it was not sent");
        assert_eq!(asked(&[unknown(), Ok("yes")]).await, (Ok("yes"), 2));
        assert_eq!(asked(&[unknown(), unknown(), unknown(), Ok("yes")]).await, (unknown(), 3));
        assert_eq!(
            asked(&[unknown(), Err(CallError::Full), Ok("yes")]).await,
            (unknown(), 2),
            "the first may have been"
        );
    }
}
