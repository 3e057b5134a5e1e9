//! Publishes the will of a connection that this node has taken over, and confirms it to the client's partition.
//!
//! The partition reissues a will that is not confirmed. A later connection therefore publishes on the will's topic only
//! once the will is settled: confirmed, or reissued and delivered.

use crate::{
    publish::origin::{ConnectionlessOrigin, TakeoverWill},
    wills::{Wills, pending::DueWill},
};
use parking_lot::Mutex;
use rollcall_contracts::{ClaimGranted, mutants::Mutant};
use rollcall_presence::{FeedEntry, ReissuedWill, UnconfirmedWill, WillReport};
use rollcall_session::PublishOutcome;
use rollcall_types::{ClientId, Epoch, Incarnation, Message, PartitionId, QoS, partition_of};
use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::{
    sync::Notify,
    time::{sleep, timeout},
};

/// How long a publish waits for this node's own confirmation before it queries the partition.
const OWN_REPORT_TIMEOUT: Duration = Duration::from_secs(1);
/// Doubles with each query.
const FIRST_QUERY_INTERVAL: Duration = Duration::from_millis(5);
const QUERY_INTERVAL_MAX: Duration = Duration::from_millis(500);

#[derive(Default)]
struct Settlement {
    is_settled: AtomicBool,
    reported: Notify,
}

/// The connections that wait only for this node's own report, by the client and the epoch of the will.
#[derive(Default)]
pub(super) struct AwaitedReports(Mutex<BTreeMap<(ClientId, Epoch), Arc<Settlement>>>);

/// The wills that were unconfirmed at a connection's claim.
pub(super) struct UnconfirmedWills {
    wills: Vec<UnconfirmedWill>,
    settlement: Arc<Settlement>,
    /// Set if the only will is the one that this claim triggered, which is the usual case and needs no query.
    own: Option<(ClientId, Epoch)>,
    awaited: Arc<AwaitedReports>,
}

impl UnconfirmedWills {
    pub(super) fn new(awaited: &Arc<AwaitedReports>, client_id: &ClientId, granted: &ClaimGranted) -> Option<Self> {
        let own = match granted.unconfirmed_wills.as_slice() {
            [] => return None,
            _ if Mutant::UnconfirmedWillOvertaken.is_on() => return None,
            [will] if will.is_own => Some((client_id.clone(), will.epoch)),
            _ => None,
        };

        let settlement = Arc::new(Settlement::default());
        if let Some(key) = &own {
            awaited.0.lock().insert(key.clone(), settlement.clone());
        }

        Some(UnconfirmedWills { wills: granted.unconfirmed_wills.clone(), settlement, own, awaited: awaited.clone() })
    }

    pub(super) fn may_have_topic(&self, topic: &str) -> bool {
        self.wills.iter().any(|will| will.may_have_topic(topic))
    }

    /// Other topics do not wait for the confirmation of a will that this node has published itself.
    pub(super) fn delays(&self, topic: &str) -> bool {
        !self.is_settled() && (self.own.is_none() || self.may_have_topic(topic))
    }

    fn is_settled(&self) -> bool {
        self.settlement.is_settled.load(Ordering::Acquire)
    }
}

impl Drop for UnconfirmedWills {
    fn drop(&mut self) {
        if let Some(key) = &self.own {
            self.awaited.0.lock().remove(key);
        }
    }
}

impl Wills {
    /// Publishes the due will of a connection that a claim of this node has taken over. `will` is `None` if it is no
    /// longer authorized. Call it before the feed delivers that claim.
    pub fn publish_after_takeover(
        self: &Arc<Self>,
        partition: PartitionId,
        entry: &FeedEntry,
        incarnation: Incarnation,
        will: Option<Arc<Message>>,
    ) {
        // A restarted node may read the claims of its earlier incarnations again, whose clients are long back online.
        if self.lease.current() != Some(incarnation) {
            return;
        }

        // The partition expects a report only for a will above QoS 0.
        let needs_report = entry.transition.will().is_some_and(|will| will.message.qos > QoS::AtMostOnce);
        let this = Arc::clone(self);
        let client_id = entry.client_id.clone();

        let epoch = entry.epoch;
        let will_id = super::id_of(partition, entry);
        let in_flight = self.in_flight.begin(&client_id);
        self.publish_tasks.spawn(async move {
            let is_done = match will {
                Some(will) => {
                    this.publish_in_order(&client_id, incarnation, &will, TakeoverWill { id: will_id, epoch }).await
                }
                None => true,
            };

            drop(in_flight);
            if !needs_report {
                return;
            }

            let report = if is_done {
                WillReport::Published(client_id.clone(), epoch)
            } else {
                WillReport::Failed(client_id.clone(), epoch)
            };

            // Report to the partition, and then wake the new connection if it waits for this report.
            let is_applied = this.store.report_will(partition, incarnation, report).await;
            let settlement = this.awaited_reports.0.lock().remove(&(client_id, epoch));
            if let Some(settlement) = settlement {
                settlement.is_settled.fetch_or(is_done && is_applied, Ordering::Release);
                settlement.reported.notify_one();
            }
        });
    }

    /// Returns false if the will must be reissued.
    async fn publish_in_order(
        &self,
        client_id: &ClientId,
        incarnation: Incarnation,
        will: &Arc<Message>,
        identity: TakeoverWill,
    ) -> bool {
        // Only the feed's path can skip a queue at the end of the storage, and tell its subscriber.
        let queues = &self.publisher.queue_check;
        if queues.is_needed(will) && queues.is_any_full(client_id, will).await == Some(true) {
            return false;
        }

        let origin = ConnectionlessOrigin { incarnation, client_id: client_id.clone(), will: Some(identity) };
        let verdict = self.publisher.dispatch(&origin, will, true).outcome().await;
        self.send_ordering_marker(client_id, &will.topic, will.qos).await;
        self.send_marker_to_members(client_id, &will.topic, will.qos).await;
        tracing::debug!(%client_id, ?verdict, "published the will of a connection that was taken over");
        !matches!(verdict, PublishOutcome::Failed | PublishOutcome::Unavailable { .. })
    }

    /// Waits until each of the wills is confirmed, or reissued and delivered. The caller sets the timeout.
    pub(super) async fn wait_until_settled(&self, client_id: &ClientId, claim_epoch: Epoch, wills: &UnconfirmedWills) {
        if wills.own.is_some() {
            let _ = timeout(OWN_REPORT_TIMEOUT, wills.settlement.reported.notified()).await;
        }

        // Poll the partition with a growing interval, until it returns the wills that it has reissued.
        let mut interval = FIRST_QUERY_INTERVAL;
        while !wills.is_settled() {
            let Some(reissued) = self.store.reissued_wills(client_id.clone(), claim_epoch).await else {
                sleep(interval).await;
                interval = (interval * 2).min(QUERY_INTERVAL_MAX);
                continue;
            };

            let partition = partition_of(client_id.as_str(), self.store.partition_count());

            // The connection's guard knows only the wills before its claim, so it cannot cover later subscribers.
            for ReissuedWill { position, topic, qos, .. } in reissued {
                self.wait_on_all_nodes(client_id, &DueWill { partition, position, topic: topic.into(), qos }).await;
            }

            wills.settlement.is_settled.store(true, Ordering::Release);
        }
    }
}
