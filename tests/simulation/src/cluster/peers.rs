//! Connects a member's forwarder to its peers, as the `node` and `operations` crates do in a real process.

use async_trait::async_trait;
use bytes::Bytes;
use rollcall_cluster::RejoinRejection;
use rollcall_contracts::{PeerCall, PeerHandler};
use rollcall_forwarding::{Forwarder, MemberLiveness, StreamReceiver, handle_point_to_point};
use rollcall_mesh::IncomingStreams;
use rollcall_proto::Kind;
use rollcall_serving::{Member, OtherMembers};
use rollcall_types::{Incarnation, NodeId, Owner};
use std::{collections::BTreeMap, sync::Arc};

pub(super) struct Peers {
    member: Arc<Member>,
    forwarder: Arc<Forwarder>,
    streams: IncomingStreams,
}

impl Peers {
    pub(super) fn new(member: Arc<Member>, forwarder: Arc<Forwarder>) -> Self {
        let receiver = StreamReceiver::new(member.broker.delivery.clone(), forwarder.routes());
        Peers { member, forwarder, streams: IncomingStreams::new(Arc::new(receiver)) }
    }

    /// Passes each change of the members' liveness to the forwarder.
    pub(super) async fn follow_members(self: Arc<Self>) {
        let groups = self.member.replication.groups();
        let mut changes = groups.cluster().replica().watch();
        let mut known = None;
        changes.mark_changed();

        while changes.changed().await.is_ok() {
            let current = {
                let state = &groups.cluster().replica().read().state;
                let others = state.members().keys().filter(|node| **node != groups.me()).map(|&node| {
                    let incarnation = state.last_incarnation(node);
                    let alive = state.is_alive(Owner { node, incarnation });
                    (node, MemberLiveness { last_incarnation: incarnation, alive })
                });

                let me = state.member(groups.me()).and_then(|me| me.live_incarnation());
                state.formed_cluster().map(|_| (me, others.collect::<BTreeMap<_, _>>()))
            };

            if let Some((me, others)) = current.as_ref().filter(|_| current != known) {
                self.forwarder.set_members(*me, others);
            }

            known = current;
        }
    }
}

#[async_trait]
impl PeerHandler for Peers {
    async fn handle(&self, call: PeerCall) -> Result<Bytes, String> {
        match Kind::from_number(call.kind) {
            Some(Kind::Stream) => self.streams.handle_batch(call.from, call.payload),
            Some(Kind::PointToPoint) => handle_point_to_point(&self.member.broker.point_to_point, &call.payload).await,
            _ => self.member.handle(call).await,
        }
    }

    async fn install_snapshot(&self, from: NodeId, group: u32, head: Bytes, data: Bytes) -> Result<Bytes, String> {
        self.member.install_snapshot(from, group, head, data).await
    }
}

/// No member rejects another, because no simulated disk is copied or rolled back.
#[async_trait]
impl OtherMembers for Peers {
    async fn wait_until_accepted(&self) -> Result<(), RejoinRejection> {
        Ok(())
    }

    async fn current_rejection(&self) -> Option<RejoinRejection> {
        None
    }

    async fn wait_for_routes(&self, incarnation: Incarnation) {
        self.forwarder.wait_until_ready(incarnation).await;
    }
}
