//! Sends the wills that a partition owes to the shared subscriptions and the retained store, and confirms them in its log.
//!
//! One replica at a time is the partition's sender, usually the leader. The next one continues with what is unconfirmed.

use crate::events::late_wills::is_superseded;
use futures_util::{
    FutureExt as _, StreamExt as _,
    future::{BoxFuture, OptionFuture, join_all},
    stream::FuturesUnordered,
};
use rollcall_broker::Broker;
use rollcall_contracts::{LeaseGate, PresenceStore as _};
use rollcall_presence::{FeedEntry, PartitionState, SenderReport, WillRecipient, WillReport};
use rollcall_raft::{Replication, next_tick};
use rollcall_types::{FeedPosition, GroupId, Owner, PartitionId};
use std::{collections::VecDeque, sync::Arc, time::Duration};
use tokio::{
    sync::{Semaphore, watch},
    time::{Instant, sleep, timeout},
};
use tokio_util::sync::CancellationToken;

/// How often a task looks for a replica that has arrived or left, and retries wills that the store did not take.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// How long a follower leaves the work to the leader.
const FOLLOWER_DELAY: Duration = Duration::from_millis(200);
/// How long a sender that must stop waits for its wills in flight.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);
/// Per partition and recipient.
const IN_FLIGHT_MAX: usize = 4096;
/// Per node. It is well below the capacity of the queue to the shared subscriptions.
const DISPATCHES_MAX: usize = 4096;
/// Per partition and [`CHECK_INTERVAL`].
const RETRIES_MAX: usize = 256;
/// The wills in one confirmation.
const REPORTED_MAX: usize = 4096;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Duty {
    Idle,
    Serving(Owner),
    Finishing,
}

/// Runs this node's part in all partitions.
pub(crate) struct WillSenders {
    replication: Arc<Replication>,
    broker: Arc<Broker>,
    lease: Arc<dyn LeaseGate>,
    duty: watch::Sender<Duty>,
    dispatches: Semaphore,
}

impl WillSenders {
    pub(crate) fn new(replication: Arc<Replication>, broker: Arc<Broker>, lease: Arc<dyn LeaseGate>) -> Arc<Self> {
        let duty = watch::Sender::new(Duty::Idle);
        Arc::new(WillSenders { replication, broker, lease, duty, dispatches: Semaphore::new(DISPATCHES_MAX) })
    }

    /// Call it once the node knows its peers' routes.
    pub(crate) fn start(&self, owner: Owner) {
        self.duty.send_replace(Duty::Serving(owner));
    }

    /// Confirms the wills in flight, so that the next sender does not repeat them.
    pub(crate) async fn finish(&self) {
        if self.duty.send_replace(Duty::Finishing) != Duty::Idle {
            let _ = timeout(STOP_TIMEOUT, self.duty.subscribe().wait_for(|duty| *duty == Duty::Idle)).await;
        }
    }

    pub(crate) fn abort(&self) {
        self.duty.send_replace(Duty::Idle);
    }

    pub(crate) async fn run(self: Arc<Self>, stop: CancellationToken) {
        let terms = async {
            let mut duty = self.duty.subscribe();
            loop {
                let current = *duty.borrow_and_update();
                match current {
                    Duty::Serving(owner) => self.run_term(owner).await,
                    _ => drop(duty.changed().await),
                }
            }
        };

        stop.run_until_cancelled(terms).await;
    }

    async fn run_term(&self, owner: Owner) {
        let partitions = (0..self.replication.groups().topology().partitions).map(PartitionId);
        let all = join_all(partitions.map(|partition| PartitionSender { node: self, owner, partition }.run()));

        let mut duty = self.duty.subscribe();
        let ended = duty.wait_for(|duty| ![Duty::Serving(owner), Duty::Finishing].contains(duty)).map(drop);
        tokio::select! {
            biased;
            () = ended => {}
            _ = all => self.duty.send_modify(|duty| {
                if *duty == Duty::Finishing {
                    *duty = Duty::Idle;
                }
            }),
        }
    }
}

/// An attempt to send one will, and whether the recipient has it.
type Attempt = (WillRecipient, Arc<FeedEntry>, bool);

/// One recipient's progress while this node is the sender.
struct Progress {
    recipient: WillRecipient,
    started_through: FeedPosition,
    in_flight: usize,
}

#[derive(Clone, Copy)]
struct PartitionSender<'a> {
    node: &'a WillSenders,
    owner: Owner,
    partition: PartitionId,
}

impl PartitionSender<'_> {
    async fn run(self) {
        let mut has_volunteered = false;
        while self.is_serving() {
            let changed = self.next_change();
            match self.inspect(|state| (state.owed_wills().sender(), state.owed_wills().is_empty())) {
                Some((Some(sender), _)) if sender == self.owner => self.send_all().await,
                Some((None, false)) => {
                    has_volunteered = true;
                    self.volunteer().await;
                }
                // The replica may have left before it showed this node as the sender.
                None if std::mem::take(&mut has_volunteered) => self.end().await,
                _ => changed.await,
            }
        }
    }

    fn is_serving(self) -> bool {
        *self.node.duty.borrow() == Duty::Serving(self.owner)
    }

    fn is_leader(self) -> bool {
        self.node.replication.groups().handle(GroupId::partition(self.partition)).is_some_and(|own| own.is_leader())
    }

    fn inspect<T>(self, read: impl FnOnce(&PartitionState) -> T) -> Option<T> {
        let hosted = self.node.replication.groups().readable_replica_of(self.partition)?;
        Some(read(&hosted.replica().read().state.presence))
    }

    /// Resolves after the replica's next log entry, a change of the node's duty, or [`CHECK_INTERVAL`].
    fn next_change(self) -> impl Future<Output = ()> + use<> {
        let applied = self.node.replication.groups().replica_of(self.partition).map(|hosted| hosted.replica().watch());
        let mut duty = self.node.duty.subscribe();

        async move {
            tokio::select! {
                biased;
                Some(()) = async { applied?.changed().await.ok() } => {}
                _ = duty.changed() => {}
                () = next_tick(CHECK_INTERVAL) => {}
            }
        }
    }

    /// Returns once the local replica shows a sender, or after [`CHECK_INTERVAL`].
    async fn volunteer(self) {
        let is_needed =
            || self.inspect(|state| state.owed_wills().sender().is_none() && !state.owed_wills().is_empty());
        if !self.is_leader() {
            sleep(FOLLOWER_DELAY).await;
        }

        if is_needed() == Some(true) && self.is_serving() {
            self.report(SenderReport::Begin).await;
            self.wait_until(|state| state.owed_wills().sender().is_some()).await;
        }
    }

    async fn wait_until(self, holds: impl Fn(&PartitionState) -> bool) {
        let applied = async {
            loop {
                let changed = self.next_change();
                if self.inspect(&holds) == Some(true) {
                    return;
                }
                changed.await;
            }
        };

        let _ = timeout(CHECK_INTERVAL, applied).await;
    }

    /// A dispatch has succeeded only if the lease is valid afterwards, because a retired node may lack routes.
    async fn report(self, report: SenderReport) {
        if self.node.lease.until_resumed(self.owner.incarnation).await {
            let presence = self.node.replication.presence();
            presence.report_will(self.partition, self.owner.incarnation, WillReport::Sender(report)).await;
        } else {
            sleep(CHECK_INTERVAL).await;
        }
    }

    /// Works as the sender, until another node should.
    async fn send_all(self) {
        // An earlier sender may have failed on these long ago.
        let inherited_through = self.inspect(|state| state.feed().last_position()).flatten().unwrap_or_default();
        let mut recipients = [WillRecipient::Shares, WillRecipient::RetainedStore].map(|recipient| Progress {
            recipient,
            started_through: FeedPosition::default(),
            in_flight: 0,
        });

        let mut attempts = FuturesUnordered::new();
        let mut unreported = VecDeque::new();
        let mut reporting: Option<BoxFuture<'_, ()>> = None;
        let mut failed: VecDeque<Arc<FeedEntry>> = VecDeque::new();
        let mut retry_at = Instant::now();
        let mut stop_at = None;

        loop {
            let changed = self.next_change();
            if !self.is_serving() || self.inspect(|_| ()).is_none() {
                stop_at.get_or_insert_with(|| Instant::now() + STOP_TIMEOUT);
            }

            for progress in recipients.iter_mut().filter(|_| stop_at.is_none()) {
                let mut wills: Vec<_> = self.take_new(progress).into_iter().map(|entry| (entry, false)).collect();
                if progress.recipient == WillRecipient::RetainedStore && retry_at <= Instant::now() {
                    let count = failed.len().min(RETRIES_MAX.saturating_sub(progress.in_flight));
                    wills.extend(failed.drain(..count).map(|entry| (entry, true)));
                    retry_at = Instant::now() + CHECK_INTERVAL;
                }

                progress.in_flight += wills.len();
                for (entry, is_retry) in wills {
                    let is_late = is_retry || entry.position <= inherited_through;
                    attempts.push(self.attempt(progress.recipient, entry, is_late));
                }
            }

            if reporting.is_none() && !unreported.is_empty() {
                let sent = unreported.drain(..unreported.len().min(REPORTED_MAX)).collect();
                reporting = Some(self.report(SenderReport::Sent(sent)).boxed());
            }

            let is_idle = attempts.is_empty() && reporting.is_none();
            let should_end = stop_at.is_some() || (failed.is_empty() && !self.is_leader());
            if (is_idle && should_end) || stop_at.is_some_and(|at| at <= Instant::now()) {
                break;
            }

            tokio::select! {
                biased;
                Some(()) = OptionFuture::from(reporting.as_mut()) => reporting = None,
                Some(first) = attempts.next() => {
                    let ready = std::iter::from_fn(|| attempts.next().now_or_never().flatten());
                    for (recipient, entry, is_sent) in std::iter::once(first).chain(ready) {
                        recipients[recipient as usize].in_flight -= 1;
                        if is_sent { unreported.push_back((recipient, entry.position)) } else { failed.push_back(entry) }
                    }
                }
                () = changed => {}
            }
        }

        drop(attempts);
        self.end().await;
    }

    /// A lagging replica would still show this node as the sender, with wills that it has already sent.
    async fn end(self) {
        self.report(SenderReport::End).await;

        let is_sender = |state: &PartitionState| state.owed_wills().sender() == Some(self.owner);
        while self.is_serving() && self.inspect(is_sender) == Some(true) {
            self.wait_until(|state| !is_sender(state)).await;
        }
    }

    fn take_new(self, progress: &mut Progress) -> Vec<Arc<FeedEntry>> {
        let room = IN_FLIGHT_MAX.saturating_sub(progress.in_flight);
        let read =
            |state: &PartitionState| state.owed_wills().after(progress.recipient, progress.started_through, room);

        let wills: Vec<_> = self.inspect(read).unwrap_or_default();
        progress.started_through = wills.last().map_or(progress.started_through, |last| last.position);
        wills
    }

    async fn attempt(self, recipient: WillRecipient, entry: Arc<FeedEntry>, is_late: bool) -> Attempt {
        let wills = &self.node.broker.wills;
        let message = entry.transition.will().and_then(|will| wills.message_if_authorized(&entry.client_id, will));
        let Some(message) = message.map(Arc::new) else { return (recipient, entry, true) };

        let is_sent = match recipient {
            WillRecipient::Shares => {
                let _permit = self.node.dispatches.acquire().await;
                wills.send_to_shares(self.partition, &entry, &message).await;
                true
            }
            WillRecipient::RetainedStore if !is_late => wills.retain(&entry, &message).await,
            WillRecipient::RetainedStore => match is_superseded(&self.node.replication, self.partition, &entry).await {
                Some(is_superseded) => is_superseded || wills.retain(&entry, &message).await,
                None => false,
            },
        };

        (recipient, entry, is_sent)
    }
}
