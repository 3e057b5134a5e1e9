//! The home of wills. A partition puts a due will into its feed, and six paths deliver it from there:
//!
//! | recipient | sender | entry point | feed reader |
//! |---|---|---|---|
//! | sessions without an inbox | every node | [`Wills::deliver_due_once`] | `serving`: `events/feed_reader.rs` |
//! | inboxes | each group's leader | [`Wills::message_for_inboxes`] | `serving`: `events/ingester.rs` |
//! | shared subscriptions, `p2p` | the partition's sender | [`Wills::send_to_shares`] | `serving`: `events/will_sender.rs` |
//! | the retained store | the partition's sender | [`Wills::retain`] | `serving`: `events/will_sender.rs` |
//! | all these, after a takeover | the new connection's node | [`Wills::publish_after_takeover`] | `serving`: `events/feed_reader.rs` |
//! | sinks | one group's leader | [`Wills::message_if_authorized`] | `integration`: `feeds.rs` |
//!
//! `reconnect` orders a will before the client's next messages. `docs/internals/life-of-a-will.md` is the code tour.

pub(crate) mod barriers;
pub(crate) mod catch_up;
mod guard;
mod in_flight;
mod inbox_catch_up;
pub(crate) mod new_routes;
pub(crate) mod pending;
pub(crate) mod permission;
pub(crate) mod progress;
pub(crate) mod reconnect;
pub(crate) mod salvage;
mod takeover;
mod unowed;
mod watermark;

use crate::{
    client_session::backpressure::Backpressure,
    conditions::{ConditionEvaluator, if_complete},
    delivery::{
        LocalDelivery,
        shared::{SharedDispatcher, unserved_locally},
    },
    diagnostics::refusals::RefusalLog,
    events::ingest::non_shared_recipients,
    inboxes::Inboxes,
    metrics::Metrics,
    peers::PeerClient,
    permissions::target_client,
    publish::Publisher,
    resources::Resources,
    retained::Retained,
    sessions::claim_updates::ClaimTracker,
    subscriptions::Subscriptions,
    wills::{
        catch_up::FeedCatchUp,
        in_flight::InFlightWills,
        new_routes::NewRoutes,
        pending::{IngestOffsets, PendingWills},
        progress::WillProgress,
        takeover::AwaitedReports,
        unowed::UnowedWills,
    },
};
use rollcall_contracts::{
    Admission, FanOut, LeaseGate, MessageFields, NodeDelivery, PeerPublisher, PresenceStore, RetainedPublisher,
    ScaleOut, UnservedGroup, WritePosition, mutants::Mutant,
};
use rollcall_inbox::{FeedRange, MemberChoice, Publish, WILL_ID_TAG, counted_bytes, is_will_id};
use rollcall_presence::FeedEntry;
use rollcall_routing::{IgnoreConditions, hash_of_client};
use rollcall_session::PublishOutcome;
use rollcall_types::{ClientId, Destination, Epoch, Message, PartitionId, QoS};
use std::{
    collections::{BTreeSet, HashSet},
    sync::Arc,
};
use tokio_util::{
    sync::{CancellationToken, DropGuard},
    task::TaskTracker,
};

/// A will's id repeats only after 2^40 claims in one partition.
const EPOCH_BITS: u32 = 40;

/// The recipients that one delivery of a will covers. The client that a point-to-point topic names counts as shared,
/// because one node sends to it for the whole cluster.
#[derive(Clone)]
enum WillScope {
    NonShared,
    Shared { place: FeedRange, _guard: Arc<DropGuard> },
    All,
}

/// Stores, authorizes and publishes wills.
pub struct Wills {
    metrics: Arc<Metrics>,
    store: Arc<dyn PresenceStore>,
    lease: Arc<dyn LeaseGate>,
    admission: Arc<dyn Admission>,
    refusals: Arc<RefusalLog>,
    peers: Arc<dyn PeerPublisher>,
    peer_client: PeerClient,
    publish_tasks: TaskTracker,
    inboxes: Arc<Inboxes>,
    subscriptions: Arc<Subscriptions>,
    delivery: Arc<LocalDelivery>,
    shared: Arc<SharedDispatcher>,
    claims: Arc<ClaimTracker>,
    pub(crate) retained: Arc<Retained>,
    publisher: Arc<Publisher>,
    evaluator: Arc<ConditionEvaluator>,
    in_flight: InFlightWills,
    awaited_reports: Arc<AwaitedReports>,
    ingested: IngestOffsets,
    remote_takeovers: PendingWills,
    pending: PendingWills,
    progress: Arc<WillProgress>,
    scale_out: Arc<ScaleOut>,
    pub(crate) catch_up: Arc<FeedCatchUp>,
    pub(crate) new_routes: Arc<NewRoutes>,
    pub(crate) unowed: UnowedWills,
}

impl Wills {
    pub(crate) fn new(
        resources: &Resources,
        inboxes: &Arc<Inboxes>,
        delivery: &Arc<LocalDelivery>,
        shared: &Arc<SharedDispatcher>,
        claims: &Arc<ClaimTracker>,
        retained: &Arc<Retained>,
        publisher: &Arc<Publisher>,
    ) -> Arc<Self> {
        let store = &resources.store;
        let scale_out = &resources.scale_out;

        let progress = Arc::new(WillProgress::new(resources.peer_client.clone(), store.clone()));
        let in_flight = InFlightWills::default();
        let catch_up = Arc::new(FeedCatchUp::new(resources, progress.clone()));
        Arc::new(Wills {
            metrics: resources.metrics.clone(),
            store: resources.store.clone(),
            lease: resources.lease.clone(),
            admission: resources.admission.clone(),
            refusals: resources.refusals.clone(),
            peers: resources.peers.clone(),
            peer_client: resources.peer_client.clone(),
            publish_tasks: resources.publish_tasks.clone(),
            inboxes: inboxes.clone(),
            subscriptions: resources.subscriptions.clone(),
            delivery: delivery.clone(),
            shared: shared.clone(),
            claims: claims.clone(),
            retained: retained.clone(),
            publisher: publisher.clone(),
            evaluator: resources.evaluator.clone(),
            new_routes: NewRoutes::new(resources, inboxes, retained, &in_flight, &catch_up),
            in_flight,
            awaited_reports: Arc::default(),
            ingested: IngestOffsets::default(),
            remote_takeovers: PendingWills::default(),
            pending: PendingWills::default(),
            catch_up,
            unowed: UnowedWills::default(),
            progress,
            scale_out: scale_out.clone(),
        })
    }

    /// Builds the message with which an inbox group delivers a will to its non-shared subscribers.
    #[must_use]
    pub fn message_for_inboxes(partition: PartitionId, entry: &FeedEntry, will: &Message) -> Publish {
        // Use the same id as the nodes, because a session that is moving into an inbox may receive the will on both
        // paths.
        let id = if will.qos == QoS::ExactlyOnce { id_of(partition, entry) } else { 0 };
        Publish { message: Arc::new(will.clone()), publisher: None, id, to: non_shared_recipients() }
    }

    /// Delivers a due will to this node's non-shared subscribers. If `for_all` is true, this node also does the work
    /// that is needed once per cluster: it retains the will and dispatches it to shared subscriptions.
    pub fn deliver_due(self: &Arc<Self>, client_id: &ClientId, message: &Arc<Message>, for_all: bool) {
        self.deliver_with_id(client_id, None, message, untagged_id(client_id), for_all);
    }

    /// Like [`Self::deliver_due`], but skips the subscribers that already have a copy of this entry's QoS 2 will.
    pub fn deliver_due_once(
        self: &Arc<Self>,
        partition: PartitionId,
        entry: &FeedEntry,
        message: &Arc<Message>,
        for_all: bool,
    ) {
        self.deliver_with_id(&entry.client_id, Some(entry.epoch), message, id_of(partition, entry), for_all);
    }

    fn deliver_with_id(
        self: &Arc<Self>,
        client_id: &ClientId,
        epoch: Option<Epoch>,
        message: &Arc<Message>,
        id: u64,
        for_all: bool,
    ) {
        if for_all {
            self.retain_due(client_id, epoch, message);
        }
        self.deliver_to(client_id, message, id, if for_all { WillScope::All } else { WillScope::NonShared });
    }

    /// Like [`Self::deliver_due_once`], on the partition's leader, which stores and dispatches a will that is not owed.
    /// Only the leader that `has_appended` a QoS 0 will dispatches it, because its successor cannot know whether it did.
    pub fn deliver_due_on_leader(
        self: &Arc<Self>,
        partition: PartitionId,
        entry: &FeedEntry,
        message: &Arc<Message>,
        has_appended: bool,
        is_owed: bool,
    ) {
        if !is_owed {
            self.unowed.record_sent(partition, entry.position);
            self.retain_due(&entry.client_id, Some(entry.epoch), message);
        }

        let is_sender = if message.qos == QoS::AtMostOnce { has_appended } else { !is_owed };
        let scope = if is_sender { WillScope::All } else { WillScope::NonShared };
        self.deliver_to(&entry.client_id, message, id_of(partition, entry), scope);
    }

    /// Dispatches an owed will to the shared subscriptions and to its point-to-point recipient, and waits until they have
    /// it. Like a publish, this first waits for the routes of the inbox groups.
    pub async fn send_to_shares(self: &Arc<Self>, partition: PartitionId, entry: &FeedEntry, will: &Arc<Message>) {
        // After a timeout, the members that are known get the will. A longer wait would delay reconnects.
        if let Some(known) = self.peers.inbox_routes_pending() {
            known.await;
        }

        if target_client(&will.topic).is_some() || self.may_match_shared(&entry.client_id, &will.topic) {
            let done = CancellationToken::new();
            let place = FeedRange { partition, after: entry.position.previous(), through: entry.position };
            let scope = WillScope::Shared { place, _guard: Arc::new(done.clone().drop_guard()) };
            self.deliver_to(&entry.client_id, will, id_of(partition, entry), scope);

            if !Mutant::WillConfirmedEarly.is_on() {
                done.cancelled().await;
            }
        }
    }

    /// Stores an owed will. Returns false if the store is unavailable.
    pub async fn retain(&self, entry: &FeedEntry, will: &Arc<Message>) -> bool {
        let position = Some(WritePosition::of_will(entry.epoch));
        let from = RetainedPublisher { client_id: entry.client_id.as_str(), position };

        matches!(self.retained.store_message(will, from).await, Ok(()) | Err(PublishOutcome::RetainedLimit))
    }

    fn may_match_shared(&self, client_id: &ClientId, topic: &str) -> bool {
        // Unlike `plan_fan_out`, this does not advance a round robin.
        let plan = self.peers.plan_event_fan_out(topic, client_id, &IgnoreConditions);
        plan.peers.iter().any(|(_, part)| !part.groups.is_empty() || part.except.is_some())
            || plan.inboxes.iter().any(|(_, to)| !to.shared.is_empty())
            || self.subscriptions.has_shared_match(topic)
    }

    fn retain_due(&self, client_id: &ClientId, epoch: Option<Epoch>, message: &Arc<Message>) {
        let from = RetainedPublisher { client_id: client_id.as_str(), position: epoch.map(WritePosition::of_will) };
        if message.retain {
            self.retained.store_in_background(message, from);
        }
    }

    fn deliver_to(self: &Arc<Self>, client_id: &ClientId, message: &Arc<Message>, id: u64, scope: WillScope) {
        if let Some(target) = target_client(&message.topic).filter(|_| !matches!(scope, WillScope::NonShared)) {
            let sender = self.publisher.point_to_point.clone();
            let target = target.to_owned();
            let will = message.clone();
            let guards = (self.in_flight.begin(client_id), scope.clone());
            self.publish_tasks.spawn(async move {
                sender.send_will(&target, &will, id).await;
                drop(guards);
            });
        }

        let unrouted = &self.delivery.unrouted;
        if unrouted.pending(Some(client_id)).is_none()
            && self.try_deliver(client_id, &MessageFields::inline(message, Some(client_id)), id, &scope).is_some()
        {
            return;
        }

        // This is bounded by the number of connections, because each has one will.
        let this = self.clone();
        let owner = client_id.clone();
        let will = message.clone();
        let in_flight = self.in_flight.begin(client_id);
        unrouted.push(Some(client_id.clone()), (counted_bytes(message) as usize, HashSet::new()), async move {
            this.evaluator.run(&will, Some(&owner), |fields| this.try_deliver(&owner, fields, id, &scope)).await;
            drop(in_flight);
        });
    }

    /// Returns `None`, without having delivered the will, if conditions must be evaluated first.
    fn try_deliver(&self, client_id: &ClientId, fields: &MessageFields<'_>, id: u64, scope: &WillScope) -> Option<()> {
        let client_hash = self.shared.strategy.status_hash(client_id.as_str());
        let message = fields.message();
        let mut slow = Backpressure::default();
        if matches!(scope, WillScope::NonShared) {
            let part = NodeDelivery { id, publisher: Some(client_id.clone()), ..NodeDelivery::plain() };
            self.delivery.deliver(message, fields, None, &part, &mut slow);
            self.track_until_ordered(client_id, message);
            return Some(());
        }

        self.delivery.can_route(&message.topic, fields).then_some(())?;

        let spread = self.peers.plan_fan_out(&message.topic, message.qos, client_hash, fields);
        let mut spread = if_complete(fields, spread)?.with_message_id(id).with_publisher(client_id);
        spread.local.client_hash = client_hash;
        spread.local.plain &= matches!(scope, WillScope::All);

        let unserved = self.delivery.deliver(message, fields, None, &spread.local, &mut slow).unserved;
        self.track_until_ordered(client_id, message);

        let overflow = match scope {
            WillScope::Shared { place, .. } => MemberChoice::OverflowOfWill(*place),
            WillScope::NonShared | WillScope::All => MemberChoice::Overflow,
        };
        let dispatch = |group: UnservedGroup, preferred: Option<(Destination, u64)>| {
            self.shared.enqueue_guarded(
                message,
                group,
                preferred,
                overflow,
                Box::new((self.in_flight.begin(client_id), scope.clone())),
            )
        };

        for group in unserved {
            dispatch(unserved_locally(group, client_hash), None);
        }

        let direct = Vec::from_iter(
            spread.peers.iter().filter_map(|(node, part)| Some((*node, direct_part(part, message.qos)?))),
        );
        if !direct.is_empty() {
            // The client's next connection may be on a third node, so it must wait until the members have the will.
            let local = NodeDelivery { id, publisher: Some(client_id.clone()), ..NodeDelivery::none() };
            let to_members = FanOut { local, peers: direct, inboxes: Vec::new(), routes_version: None };
            let guards = (self.in_flight.begin(client_id), scope.clone());
            let queued = self.peers.clone().publish(message.clone(), to_members);
            self.publish_tasks.spawn(async move {
                queued.await.acks.await;
                drop(guards);
            });
        }

        if message.qos == QoS::AtMostOnce {
            return Some(());
        }

        let on_peers = spread.peers.into_iter().map(|(node, part)| (Destination::Peer(node), part.groups));
        let in_inboxes = spread.inboxes.into_iter().map(|(group, to)| (Destination::Inboxes(group), to.shared));
        for (home, groups) in on_peers.chain(in_inboxes) {
            let preferred = is_will_id(id).then_some((home, id));
            for group in groups {
                dispatch(UnservedGroup { group, tried: BTreeSet::new(), client_hash }, preferred);
            }
        }

        Some(())
    }
}

/// Returns the shared subscriptions that a peer serves without a retry at other members: the known ones at QoS 0, and
/// otherwise those that it has not announced yet.
fn direct_part(part: &NodeDelivery, qos: QoS) -> Option<NodeDelivery> {
    if qos == QoS::AtMostOnce {
        (!part.groups.is_empty()).then(|| NodeDelivery { plain: false, except: None, ..part.clone() })
    } else {
        part.except.is_some().then(|| NodeDelivery { plain: false, groups: Vec::new(), ..part.clone() })
    }
}

/// Returns the deduplication id of the entry's will. All nodes derive it without coordination.
fn id_of(partition: PartitionId, entry: &FeedEntry) -> u64 {
    let is_qos_2 = entry.transition.will().is_some_and(|will| will.message.qos == QoS::ExactlyOnce);
    if is_qos_2 {
        WILL_ID_TAG | (u64::from(partition.0) << EPOCH_BITS) | (entry.epoch.0 % (1_u64 << EPOCH_BITS))
    } else {
        untagged_id(&entry.client_id)
    }
}

/// All wills of the client share this id, so it must not have the tag.
fn untagged_id(client_id: &ClientId) -> u64 {
    let hash = hash_of_client(client_id.as_str()).max(1);
    if is_will_id(hash) { hash >> 1 } else { hash }
}
