//! A process with the groups, one incarnation that never ends, and clients that are names alone.

use crate::{
    history::History,
    raft::clients::Client,
    world::{chance::Chance, node::Boot},
};
use async_trait::async_trait;
use bytes::Bytes;
use rollcall_broker::Connections;
use rollcall_cluster::{ClusterChange, ClusterOutcome, ClusterRefusal};
use rollcall_contracts::{PeerCall, PeerHandler};
use rollcall_proto::Kind;
use rollcall_raft::Replication;
use rollcall_types::{Incarnation, NodeId, Owner};
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::{task::JoinSet, time::sleep};

/// Clients of the load on each node.
const CLIENTS: u64 = 2;
/// Longest wait for one proposal to the cluster group before it is made again.
const PROPOSE_WITHIN: Duration = Duration::from_secs(2);
/// Pause between two such tries.
const PAUSE: Duration = Duration::from_millis(20);

pub(super) async fn run(boot: Boot, history: History, load: Arc<AtomicBool>) {
    let Some(replication) = boot.replication(&Connections::default()).await else { return };
    boot.seat.handler.get_or_init(|| Arc::new(Calls(Arc::clone(&replication))));

    if boot.me == NodeId(1) {
        // All vote: no controller runs that would make learners of the rest.
        let all = boot.common.founding.members.iter().map(|member| member.id).collect();
        let _made_before = replication.groups().cluster().handle().initialize(&all).await;
    }

    boot.found(&replication).await;
    let incarnation = register(&boot, &replication).await;
    replication.presence().start_serving(Owner { node: boot.me, incarnation });
    boot.seat.serves.store(true, Ordering::SeqCst);

    let mut clients = JoinSet::new();
    for number in 0..CLIENTS {
        let client = Client { replication: Arc::clone(&replication), history: history.clone() };
        let chance = Chance::new(boot.common.seed, &[3, boot.me.0, boot.number, number]);
        clients.spawn(client.load(Arc::clone(&load), chance));
    }

    clients.join_all().await;
}

async fn register(boot: &Boot, replication: &Replication) -> Incarnation {
    let mut after = replication.groups().cluster().replica().read().state.last_incarnation(boot.me);
    let member = boot.identity();
    loop {
        let change = ClusterChange::RegisterIncarnation {
            node: boot.me,
            directory: member.directory,
            addresses: member.addresses.clone(),
            after,
        };

        match replication.cluster().propose_change(&change, PROPOSE_WITHIN).await {
            Ok(ClusterOutcome::Registered { incarnation }) => return incarnation,
            Ok(ClusterOutcome::Refused(ClusterRefusal::NotTheLast { last })) => after = last,
            _ => sleep(PAUSE).await,
        }
    }
}

struct Calls(Arc<Replication>);

#[async_trait]
impl PeerHandler for Calls {
    async fn handle(&self, call: PeerCall) -> Result<Bytes, String> {
        self.0.handle_peer_request(Kind::from_number(call.kind).ok_or("no such call")?, call).await
    }

    async fn install_snapshot(&self, _from: NodeId, group: u32, head: Bytes, data: Bytes) -> Result<Bytes, String> {
        self.0.receive_snapshot(group, &head, data).await
    }
}
