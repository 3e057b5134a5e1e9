//! Estimates the encoded size of operations, accurately enough to limit the size of batches and log entries.

use rollcall_presence::{ClaimDetails, Operation, SenderReport, WatchChange, WillReport};
use rollcall_retained::RetainedOperation;
use rollcall_types::{Message, Will};

/// The size of an operation's numbers, lengths and tags, excluding its strings and payloads.
const FIXED_BYTES: usize = 64;
/// A recipient and a feed position.
const SENT_WILL_BYTES: usize = 16;

/// Returns an upper bound on the operation's encoded size, accurate to a few bytes per field.
pub(crate) fn operation_bytes(operation: &Operation) -> usize {
    match operation {
        Operation::Claim(details)
        | Operation::GuardedClaim(details)
        | Operation::SessionClaim(details)
        | Operation::DeferrableClaim(details)
        | Operation::DeferrableClaimWithHistory(details)
        | Operation::ClaimWithHistory { details, .. } => claim_bytes(details),
        Operation::DeferrableClaimExcept { details, exempt, .. }
        | Operation::AlwaysDeferrableClaim { details, exempt } => claim_bytes(details) + exempt.len() * FIXED_BYTES,
        Operation::ReportWill(WillReport::Sender(SenderReport::Sent(wills))) => {
            FIXED_BYTES + wills.len() * SENT_WILL_BYTES
        }
        Operation::ReportWill(WillReport::Enable | WillReport::Sender(_)) => FIXED_BYTES,
        Operation::Release { client_id, .. }
        | Operation::ReportWill(WillReport::Published(client_id, _) | WillReport::Failed(client_id, _))
        | Operation::Kick { client_id, .. }
        | Operation::ChangeKeepAlive { client_id, .. }
        | Operation::ChangeSessionExpiry { client_id, .. } => FIXED_BYTES + client_id.as_str().len(),
        Operation::ChangeWillOwner { client_id, will_owner, .. } => {
            FIXED_BYTES + client_id.as_str().len() + will_owner.len()
        }
        Operation::ChangeWatches(WatchChange::Add(clients) | WatchChange::Remove(clients)) => {
            FIXED_BYTES + clients.iter().map(|id| size_of::<u32>() + id.as_str().len()).sum::<usize>()
        }
    }
}

pub(crate) fn claim_bytes(details: &ClaimDetails) -> usize {
    let text_bytes = details.client_id.as_str().len() + details.username.len() + details.peer.len();
    FIXED_BYTES + text_bytes + details.will.as_ref().map_or(0, will_bytes)
}

/// Returns an upper bound on the encoded size of a change to a retained message.
pub(crate) fn retained_bytes(operation: &RetainedOperation) -> usize {
    match operation {
        RetainedOperation::Store(message) | RetainedOperation::StoreOrdered(message, ..) => message_bytes(message),
        RetainedOperation::Clear { topic } => FIXED_BYTES + topic.len(),
        RetainedOperation::StoreDelayed(message, _) => FIXED_BYTES + message_bytes(message),
        RetainedOperation::NextGeneration
        | RetainedOperation::AdvanceGeneration(_)
        | RetainedOperation::AdvanceWriter(..) => FIXED_BYTES,
    }
}

fn will_bytes(will: &Will) -> usize {
    message_bytes(&will.message)
}

/// Returns an upper bound on the encoded size of a message.
pub(crate) fn message_bytes(message: &Message) -> usize {
    let Message { topic, payload, properties, .. } = message;
    let text_properties = [&properties.content_type, &properties.response_topic];
    let text_bytes: usize = text_properties.into_iter().flatten().map(String::len).sum();
    let correlation_bytes = properties.correlation_data.as_ref().map_or(0, Vec::len);
    let user_property_bytes: usize =
        properties.user.iter().map(|(name, value)| FIXED_BYTES + name.len() + value.len()).sum();
    FIXED_BYTES + topic.len() + payload.len() + text_bytes + correlation_bytes + user_property_bytes
}

/// Returns the smallest possible claim.
#[cfg(test)]
#[allow(clippy::expect_used)]
pub(crate) fn minimal_claim() -> ClaimDetails {
    ClaimDetails {
        client_id: rollcall_types::ClientId::new("a").expect("an id"),
        username: String::new(),
        protocol: rollcall_types::Protocol::V5,
        clean_start: true,
        keep_alive_s: 0,
        session_expiry_s: 0,
        peer: String::new(),
        bind_account: false,
        will: None,
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::payload;
    use rollcall_types::{ClientId, DisconnectReason, Epoch, MessageProperties, Protocol, QoS};

    #[test]
    fn the_weight_is_never_less_than_the_encoded_size() {
        let will = Will {
            delay_s: u32::MAX,
            message: Message {
                topic: "t".repeat(300),
                payload: vec![1; 70_000],
                qos: QoS::ExactlyOnce,
                retain: true,
                properties: MessageProperties {
                    utf8_payload: true,
                    expiry_s: Some(u32::MAX),
                    content_type: Some("c".repeat(200)),
                    response_topic: Some("r".repeat(200)),
                    correlation_data: Some(vec![2; 500]),
                    user: (0..500).map(|n| (format!("name-{n}"), "v".repeat(n))).collect(),
                },
            },
        };

        let claim = ClaimDetails {
            client_id: ClientId::new(&"i".repeat(65_535)).unwrap(),
            username: "u".repeat(100),
            protocol: Protocol::V5,
            clean_start: true,
            keep_alive_s: u16::MAX,
            session_expiry_s: u32::MAX,
            peer: "[2001:db8::1]:65535".to_owned(),
            bind_account: true,
            will: Some(will),
        };

        let client_id = claim.client_id.clone();
        let bare = ClaimDetails { will: None, client_id: ClientId::new("a").unwrap(), ..claim.clone() };
        let release = Operation::Release { client_id, epoch: Epoch(u64::MAX), reason: DisconnectReason::NodeLost };
        for operation in [Operation::Claim(Box::new(claim)), Operation::Claim(Box::new(bare)), release] {
            let encoded = payload::encode(&operation).unwrap().len();
            assert!(operation_bytes(&operation) >= encoded, "{} < {encoded}", operation_bytes(&operation));
        }
    }
}
