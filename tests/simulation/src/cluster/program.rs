//! A process that is a whole member: the parts of `crates/node/node/src/components.rs` that presence and messages depend on.

use crate::{
    cluster::{integration, peers::Peers, surroundings::Surroundings},
    world::{
        journal::{Event, Journal},
        node::{Boot, Seat},
    },
};
use async_trait::async_trait;
use rollcall_broker::{Broker, BrokerConfig, Connections, Dependencies, Extensions};
use rollcall_cluster::{LeaseTerms, ProcessIdentity};
use rollcall_contracts::{PerCapacity, PerRate};
use rollcall_controller::NodeLeaseGate;
use rollcall_forwarding::{Forwarder, MeshOwnerLinks, MeshSessionLinks, ROUTE_DIGEST_INTERVAL};
use rollcall_presence::FeedEntry;
use rollcall_raft::FeedSink;
use rollcall_resources::ResourceCatalog;
use rollcall_serving::{EventDeliveryProgress, Listeners, Member, MemberConfig, ServingLoop};
use rollcall_types::{Epoch, FeedPosition, NodeId, PartitionId};
use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};
use tokio::sync::watch;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

const DRAIN_BUDGET: Duration = Duration::from_secs(2);

/// Serves until it is stopped. `changed_lease_ms` is what its file says from its second start on.
pub(crate) async fn run(boot: Boot, changed_lease_ms: Option<u32>, pause_ms: u32, broker: BrokerConfig) {
    let connections = Connections::default();
    let Some(replication) = boot.replication(&connections).await else { return };

    let lease_ms = changed_lease_ms.filter(|_| boot.number > 1).unwrap_or(boot.common.founding.lease_ms);
    let identity = boot.identity();
    let config = MemberConfig {
        directory: identity.directory,
        addresses: identity.addresses,
        process: ProcessIdentity::new(boot.number, &identity.name.0, boot.number),
        lease: LeaseTerms::new(lease_ms).unwrap(),
        pause_ms,
        rates: PerRate::default(),
        capacities: PerCapacity::default(),
        drain_budget: DRAIN_BUDGET,
        drain_pacing_max: DRAIN_BUDGET,
        stop_pacing_max: DRAIN_BUDGET,
        sys_interval: Duration::ZERO,
    };

    let gate = Arc::new(NodeLeaseGate::without_counter(config.lease, config.pause_ms));
    let groups = replication.groups().clone();
    let progress = Arc::<EventDeliveryProgress>::default();

    let inbox_routes = replication.inbox_routes().clone();
    let forwarder =
        Arc::new(Forwarder::new(boot.me, boot.links.clone(), broker.shared_strategy, Vec::new(), inbox_routes));
    replication.follow_inbox_routes(forwarder.routes());
    replication.filter_feeds(forwarder.clone(), gate.clone());

    let surroundings = Arc::new(Surroundings(boot.seat.policy.clone()));
    let catalog = Arc::<ResourceCatalog>::default();
    let source_limits = integration::source_limits(&broker);
    let broker = Broker::new(
        BrokerConfig { node_name: identity.name.0, ..broker },
        Dependencies {
            store: replication.presence().clone(),
            lease: gate.clone(),
            admission: surroundings.clone(),
            peers: forwarder.clone(),
            connections,
        },
        Extensions {
            routes: Some(forwarder.clone()),
            inboxes: Some(replication.inboxes().clone()),
            retained: Some(replication.retained().clone()),
            owners: Some(Arc::new(MeshOwnerLinks(groups.clone()))),
            scale_out: groups.scale_out().clone(),
            session_links: Some(Arc::new(MeshSessionLinks { groups, forwarder: forwarder.clone() })),
            resources: catalog.clone(),
            ..Extensions::default()
        },
    );

    let member = Member::new(config, replication.clone(), broker, gate, progress, surroundings);
    replication.follow_feeds(&[Arc::new(Witness(boot.me, boot.common.journal.clone())), member.feed_reader()]);
    boot.seat.member.get_or_init(|| member.clone());
    boot.seat.forwarder.get_or_init(|| forwarder.clone());

    let peers = Arc::new(Peers::new(member.clone(), forwarder.clone()));
    boot.seat.handler.get_or_init(|| peers.clone());

    let tasks = TaskTracker::new();
    let duties = CancellationToken::new();
    member.spawn_background_tasks(&tasks, &duties);
    tasks.spawn(peers.clone().follow_members());

    if boot.stores.spools.get().is_some() {
        tasks.spawn(integration::run(member.clone(), catalog, source_limits));
    }

    let stop = duties.clone();
    tasks.spawn(async move { forwarder.send_digests_periodically(ROUTE_DIGEST_INTERVAL, stop).await });
    boot.found(&replication).await;

    let serving = ServingLoop { member: &member, others: &*peers, leaving: &watch::Sender::new(false) };
    serving.run(&mut &*boot.seat, boot.seat.stop.clone()).await.unwrap();
    duties.cancel();
    replication.resign_leadership().await;
    boot.seat.exited.store(true, Ordering::SeqCst);
}

#[async_trait]
impl Listeners for &Seat {
    async fn open(&mut self) -> Result<(), String> {
        self.serves.store(true, Ordering::SeqCst);
        Ok(())
    }

    async fn close(&mut self) {
        self.serves.store(false, Ordering::SeqCst);
    }

    async fn shutdown(&mut self) {}
}

/// Notes what a node reads of the feeds.
struct Witness(NodeId, Journal);

impl FeedSink for Witness {
    fn on_entries(&self, partition: PartitionId, entries: &[Arc<FeedEntry>]) {
        entries.iter().for_each(|entry| self.1.note(Event::FeedRead(self.0, partition, Arc::clone(entry))));
    }

    fn on_gap(&self, partition: PartitionId, until: FeedPosition) {
        self.on_start(partition, until);
    }

    fn on_skipped(&self, partition: PartitionId, through: FeedPosition, _: Option<Epoch>) {
        self.on_start(partition, through);
    }

    fn on_start(&self, partition: PartitionId, at: FeedPosition) {
        self.1.note(Event::FeedBegan(self.0, partition, at));
    }
}
