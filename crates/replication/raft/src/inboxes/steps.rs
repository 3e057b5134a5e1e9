//! Sends a proposal (a batch of operations or a maintenance command) from any node to an inbox group's leader, and
//! returns the outcome.
//!
//! The outcome of a batch that attaches many sessions includes all their subscriptions, and may not fit in one reply. A
//! request therefore contains a byte offset along with the proposal. The reply contains the length of the encoded
//! outcome and its bytes from that offset on. A retried batch has the same outcome, so the sender fetches the rest by
//! sending the batch again with a higher offset.

use crate::{
    config::PROPOSE_ATTEMPT_TIMEOUT,
    groups::{
        Groups,
        inbox_proposer::{LeaderCallError, Proposal},
    },
    inboxes::{leader_search::call_leader, limits::RESPONSE_BYTES_MAX},
    payload,
};
use bytes::Bytes;
use rollcall_inbox::{InboxMaintenance, IngestSource, Outcome, Step, StepOutcome};
use rollcall_proto::Kind;
use rollcall_types::{GroupId, InboxGroup, NodeId, formats};
use serde::{Serialize, de::DeserializeOwned};
use std::time::Duration;

/// The length of the whole encoded outcome, or the reason why there is none.
type ReplyHeader = Result<usize, LeaderCallError>;

/// Sends a proposal to the inbox group's leader and retries until its outcome is known. The caller must apply a
/// timeout.
pub(crate) async fn propose_with_retry(groups: &Groups, group: InboxGroup, proposal: &Proposal) -> StepOutcome {
    let propose_to = |target| async move {
        if target == groups.me() {
            return propose_local(groups, group, proposal.clone()).await;
        }
        propose_remote(groups, group, target, proposal).await
    };

    // A proposal is not a long poll, so the leader does not hold back its response.
    let hold_time = Duration::ZERO;
    call_leader(groups, group, hold_time, propose_to).await
}

/// Proposes a maintenance command. Returns `None` if its outcome is not known within the timeout of one attempt.
pub(crate) async fn propose_maintenance(groups: &Groups, group: InboxGroup, step: InboxMaintenance) -> Option<Outcome> {
    // A command that copies messages from a feed is never forwarded to another leader. Its messages were selected using
    // the local state, which may lack subscriptions if this node is no longer the leader.
    let is_local_only = match &step {
        InboxMaintenance::Ingest(ingest) => matches!(ingest.source, IngestSource::Feed { .. }),
        step => matches!(step, InboxMaintenance::Repeat(_)),
    };

    let proposal = Proposal::from_step(&Step::Maintenance(step))?;
    let outcome = if is_local_only {
        propose_local(groups, group, proposal).await.ok()?
    } else {
        tokio::time::timeout(PROPOSE_ATTEMPT_TIMEOUT, propose_with_retry(groups, group, &proposal)).await.ok()?
    };
    match outcome {
        StepOutcome::Maintenance(outcome) => Some(outcome),
        StepOutcome::Batch(_) | StepOutcome::Refused => None,
    }
}

async fn propose_local(groups: &Groups, group: InboxGroup, proposal: Proposal) -> Result<StepOutcome, LeaderCallError> {
    groups.inbox_replica(group).ok_or(LeaderCallError::Unavailable)?.proposer.propose(proposal).await
}

/// Makes one attempt to commit a proposal on `target`, and fetches its outcome in as many chunks as it takes.
async fn propose_remote(
    groups: &Groups,
    group: InboxGroup,
    target: NodeId,
    proposal: &Proposal,
) -> Result<StepOutcome, LeaderCallError> {
    let group_id = GroupId::inbox_group(group);
    let mut encoded_outcome = Vec::new();
    let mut first_length = None;

    loop {
        let offset = encoded_outcome.len();
        let request = encode_with_header(&offset, &proposal.encoded).map_err(|_| LeaderCallError::Unavailable)?;
        let call =
            groups.mesh().call(target, Kind::InboxPropose as u32, group_id.0, 0, request, PROPOSE_ATTEMPT_TIMEOUT);
        let reply = call.await.map_err(|_| LeaderCallError::Unavailable)?;
        let (header, chunk) = split_header::<ReplyHeader>(&reply).ok_or(LeaderCallError::Unavailable)?;
        let length = header?;

        // The length of the outcome can change if a fence is applied between two chunks. The caller must then retry.
        let expected_length = *first_length.get_or_insert(length);
        if length != expected_length || chunk.is_empty() {
            return Err(LeaderCallError::Unavailable);
        }

        encoded_outcome.extend_from_slice(&chunk);
        if encoded_outcome.len() >= length {
            return payload::decode_body(&encoded_outcome).map_err(|_| LeaderCallError::Unavailable);
        }
    }
}

/// Handles a proposal from a peer. The proposal is never forwarded to a third node.
pub(crate) async fn handle_peer_request(groups: &Groups, group: InboxGroup, request: &Bytes) -> Result<Bytes, String> {
    let (offset, step) = split_header::<usize>(request).ok_or("cannot decode the request")?;
    let proposal = Proposal::from_encoded(step).ok_or("cannot decode the proposed step")?;
    let outcome = match propose_local(groups, group, proposal).await {
        Ok(outcome) => outcome,
        Err(rejection) => return encode_with_header(&ReplyHeader::Err(rejection), &[]),
    };

    // The outcome of a maintenance command is sent in one reply, because repeating the command to fetch the rest would
    // give a different outcome.
    let chunk_bytes_max = if matches!(outcome, StepOutcome::Batch(_)) { RESPONSE_BYTES_MAX } else { usize::MAX };
    let outcome = postcard::to_vec(&outcome).map_err(|error| error.to_string())?;
    let rest = outcome.get(offset..).unwrap_or_default();
    let chunk = &rest[..rest.len().min(chunk_bytes_max)];
    encode_with_header(&ReplyHeader::Ok(outcome.len()), chunk)
}

fn encode_with_header(head: &impl Serialize, rest: &[u8]) -> Result<Bytes, String> {
    let mut bytes = payload::encode_as(formats::INBOXES, head).map_err(|e| e.to_string())?;
    bytes.extend_from_slice(rest);
    Ok(bytes.into())
}

fn split_header<T: DeserializeOwned>(bytes: &Bytes) -> Option<(T, Bytes)> {
    let (_, body) = payload::split_version(bytes, formats::INBOXES).ok()?;
    let (head, rest) = postcard::take_from_bytes(body).ok()?;
    Some((head, bytes.slice_ref(rest)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bytes_of_requests_and_replies_are_part_of_the_protocol() {
        assert_eq!(encode_with_header(&300_usize, &[9]).unwrap()[..], [6, 0xac, 2, 9]);

        let replies: [(ReplyHeader, &[u8]); 3] = [
            (Ok(1), &[6, 0, 1, 9]),
            (Err(LeaderCallError::Redirect(NodeId(7))), &[6, 1, 0, 7, 9]),
            (Err(LeaderCallError::Unavailable), &[6, 1, 1, 9]),
        ];

        for (head, bytes) in replies {
            assert_eq!(encode_with_header(&head, &[9]).unwrap(), bytes);
            assert_eq!(split_header(&Bytes::from_static(bytes)), Some((head, Bytes::from_static(&[9]))));
        }
    }
}
