//! Handles relayed calls, both on the relay and on the target node. A relay forwards calls only for known members and
//! only over its own direct links. A call is never relayed twice.

use crate::{
    limits::RELAY_BYTES_MAX,
    links::{link::Answer, table::Links},
    relay::next_hops,
};
use rollcall_contracts::CallError;
use rollcall_proto::{Kind, Request, reply};
use rollcall_types::NodeId;
use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

/// Counts and limits the payload bytes of in-flight calls that this node relays for one peer.
#[derive(Default)]
pub(crate) struct Passing(Arc<AtomicUsize>);

/// The bytes reserved for one relayed call. Dropping this value releases them.
struct Room {
    passing: Arc<AtomicUsize>,
    bytes: usize,
}

impl Drop for Room {
    fn drop(&mut self) {
        self.passing.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

/// A call that this node has forwarded to its target.
pub(crate) struct PassedOn {
    answer: Answer,
    _room: Room,
}

impl PassedOn {
    /// Waits for the target's response and converts it into the reply to the originating node.
    pub(crate) async fn result(self) -> reply::Result {
        match self.answer.wait().await {
            Ok(payload) => reply::Result::Payload(payload),
            Err(error) => result_of(error),
        }
    }
}

fn result_of(error: CallError) -> reply::Result {
    match error {
        CallError::Refused(sentence) => reply::Result::Refused(sentence),
        CallError::Unreachable(why) => reply::Result::NotPassedOn(why),
        CallError::Full => reply::Result::NotPassedOn("the relay's link to the target is full".to_owned()),
        CallError::Unknown(why) => reply::Result::Unanswered(why),
    }
}

impl Passing {
    /// Forwards a call to its target. Calls are sent in the order in which this method is invoked.
    ///
    /// # Errors
    /// Returns the reply for the originating node if the call was not forwarded.
    pub(crate) fn pass_on(&self, links: &Links, origin: NodeId, request: Request) -> Result<PassedOn, reply::Result> {
        let not = |why: &str| Err(reply::Result::NotPassedOn(why.to_owned()));
        let deadline = Duration::from_millis(u64::from(request.deadline_ms));
        let Some((target, request)) = opened(request) else {
            return not("the envelope of a relayed call is missing or nested");
        };
        if links.peers.get(origin).is_none() {
            return not("the caller is not a known member");
        }
        let Some(peer) = links.peers.get(target).filter(|_| target != origin) else {
            return not("the target is not a peer of this node");
        };
        let Some(room) = self.room(request.payload.len()) else {
            links.local.metrics.relay_full.increment(1);
            return not("the caller has too many relayed bytes in flight");
        };
        // Use the direct link, because a call may be relayed only once.
        let answer = peer
            .begin(&links.returns, next_hops::enveloped(Kind::Relayed, origin, request), deadline)
            .map_err(result_of)?;
        links.local.metrics.relayed_through.increment(1);
        Ok(PassedOn { answer, _room: room })
    }

    fn room(&self, bytes: usize) -> Option<Room> {
        let room = Room { passing: Arc::clone(&self.0), bytes };
        let before = self.0.fetch_add(bytes, Ordering::Relaxed);
        (before == 0 || before + bytes <= RELAY_BYTES_MAX).then_some(room)
    }
}

/// Unwraps a call received from a relay and returns the originating node and the inner request.
///
/// # Errors
/// Fails if the envelope is invalid, or if the origin and the relay are not two different known members.
pub(crate) fn taken_out(links: &Links, common: NodeId, request: Request) -> Result<(NodeId, Request), &'static str> {
    let Some((origin, request)) = opened(request) else {
        return Err("the envelope of a relayed call is missing or nested");
    };
    let known = |node| links.peers.get(node).is_some();
    if origin == common || !known(origin) || !known(common) {
        return Err("the origin and the relay of a call must be two different known members");
    }
    links.local.metrics.relayed_in.increment(1);
    Ok((origin, request))
}

/// Returns the node named in the envelope and the inner call, or `None` if the envelope is missing or the inner call
/// belongs to the relay protocol.
fn opened(request: Request) -> Option<(NodeId, Request)> {
    let Request { kind: _, group, lane: _, deadline_ms, payload, relayed, traceparent } = request;
    let relayed = relayed?;
    if let Some(Kind::Relay | Kind::Relayed | Kind::Reach) = Kind::from_number(relayed.kind) {
        return None;
    }
    let (kind, lane) = (relayed.kind, relayed.lane);
    let inner = Request { kind, group, lane, deadline_ms, payload, relayed: None, traceparent };
    Some((NodeId(relayed.node), inner))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use bytes::Bytes;

    #[test]
    fn what_is_passed_on_at_once_is_bounded_but_a_single_call_always_passes() {
        let passing = Passing::default();
        let large = passing.room(2 * RELAY_BYTES_MAX).unwrap();
        assert!(passing.room(1).is_none());
        drop(large);
        let halves = [passing.room(RELAY_BYTES_MAX / 2).unwrap(), passing.room(RELAY_BYTES_MAX / 2).unwrap()];
        assert!(passing.room(1).is_none());
        drop(halves);
        assert!(passing.room(1).is_some());
        assert_eq!(passing.0.load(Ordering::Relaxed), 0);
    }

    #[test]
    fn an_envelope_holds_the_call_whole_and_no_other_envelope() {
        let call = Request {
            kind: 16,
            group: 5,
            lane: 9,
            deadline_ms: 700,
            payload: Bytes::from("x"),
            relayed: None,
            traceparent: "00-1-2-01".to_owned(),
        };
        let envelope = next_hops::enveloped(Kind::Relay, NodeId(7), call.clone());
        assert_eq!((envelope.kind, envelope.lane), (Kind::Relay.number(), 0));
        assert_eq!(opened(envelope.clone()), Some((NodeId(7), call)));
        for kind in [Kind::Relay, Kind::Relayed, Kind::Reach] {
            let call = Request { kind: kind.number(), ..Request::default() };
            assert_eq!(opened(next_hops::enveloped(Kind::Relay, NodeId(7), call)), None);
        }
        assert_eq!(opened(Request { relayed: None, ..envelope }), None);
    }
}
