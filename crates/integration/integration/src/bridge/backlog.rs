//! Keeps the order when a change of its settings moves an MQTT sink to other inbox groups.
//!
//! The backlog is delivered from the groups that store it, and newer records wait for it.

use super::remote_log::RemoteLog;
use crate::{clock::Clock, leader::GroupLeader, placement, shared::CHECK_INTERVAL, sink::deliver};
use futures_util::future::join_all;
use rollcall_contracts::InboxLog as _;
use rollcall_inbox::{Health, InboxMaintenance, InboxQueryResponse, PlacementChange, Query, SinkSpools, SpoolChange};
use rollcall_resources::integration::{CompiledSink, Sink};
use rollcall_types::InboxGroup;
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::time::{Instant, sleep, timeout};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
const RELEASE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a backlog may stand still while the broker responds. It exceeds the longest backoff.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);
/// The same for a backlog whose first record the broker refuses.
const REFUSED_TIMEOUT: Duration = Duration::from_secs(5);
/// Parts of the MQTT connector's errors for a record that is not permitted. The stored health has only the text.
const REFUSAL_TEXTS: [&str; 2] = ["refused a message: reason 0x87", " again after a message for "];

/// Releases the records after each move of the sink, oldest first, and returns when none is held back.
///
/// `connector` shows whether the target responds. A leader without one leaves a blocked backlog to the others.
pub(crate) async fn release_moves(
    leader: &GroupLeader,
    name: &Arc<str>,
    sink: &CompiledSink,
    connector: impl Fn() -> Option<Box<dyn Sink>>,
) {
    while !placement::is_stored(leader, name, sink) {
        sleep(CHECK_INTERVAL).await;
    }

    let pinned = placement::pinned_group(&leader.node, name, sink);
    while let Some((revision, _)) = leader.inspect(|spools| spools.placement(name)?.barrier()) {
        let release = SpoolChange::Placement(name.clone(), PlacementChange::Release(revision));
        let blocked = wait_for_groups(leader, name, pinned, revision, connector()).await;

        // The blocked groups learn it first, so that their retries replace no newer retained message.
        join_all(blocked.into_iter().map(|group| {
            tracing::warn!(sink = &**name, group = group.0, "sending newer records before a blocked backlog");
            let step = InboxMaintenance::Spool(Box::new(release.clone()));
            timeout(RELEASE_TIMEOUT, leader.node.replication.inboxes().propose_maintenance(group, step))
        }))
        .await;
        leader.change(release).await;
    }
}

async fn spools_in(leader: &GroupLeader, group: InboxGroup, name: &str) -> Option<SinkSpools> {
    match placement::query_nearest(&leader.node, group, Query::Spools).await? {
        InboxQueryResponse::Spools(spools) => Some(SinkSpools::of(&spools.into_iter().collect(), name)),
        _ => None,
    }
}

/// Counts the records before the sequence number `end`, and those that wait for a retry.
fn remaining(spools: &SinkSpools, end: u64) -> u64 {
    end.saturating_sub(spools.main.head.sequence) + spools.retries.pending_records()
}

fn is_refusal(health: &Health) -> bool {
    matches!(health, Health::Failing(error) if REFUSAL_TEXTS.iter().any(|text| error.contains(*text)))
}

/// The progress of one group's older records.
struct Backlog {
    end: u64,
    remaining: u64,
    /// Also grows while a refused record holds the head.
    delivered: u64,
    /// Deliveries beyond this count are of newer records.
    delivered_max: u64,
    /// Since when the group has reported a refusal and delivered nothing.
    refused_since: Option<Instant>,
}

impl Backlog {
    fn new(end: u64, spools: &SinkSpools, now: Instant) -> Self {
        Backlog {
            end,
            remaining: remaining(spools, end),
            delivered: spools.delivered(),
            delivered_max: spools.delivered_and_removed() + spools.stored(),
            refused_since: is_refusal(&spools.main.health).then_some(now),
        }
    }

    /// Returns true if the backlog has shrunk.
    fn update(&mut self, spools: &SinkSpools, now: Instant) -> bool {
        let count = remaining(spools, self.end);
        let delivered = spools.delivered().min(self.delivered_max);
        let has_shrunk = count < self.remaining;
        let since = if has_shrunk || delivered > self.delivered { now } else { self.refused_since.unwrap_or(now) };
        self.refused_since = is_refusal(&spools.main.health).then_some(since);
        self.remaining = self.remaining.min(count);
        self.delivered = delivered;

        has_shrunk
    }

    fn is_refused(&self, now: Instant) -> bool {
        self.refused_since.is_some_and(|since| now - since >= REFUSED_TIMEOUT)
    }
}

/// Returns the groups whose records before the move are blocked, or none once all are delivered.
async fn wait_for_groups(
    leader: &GroupLeader,
    name: &str,
    pinned: Option<InboxGroup>,
    revision: u64,
    mut connector: Option<Box<dyn Sink>>,
) -> Vec<InboxGroup> {
    let mut backlogs = BTreeMap::<InboxGroup, Backlog>::new();
    let mut stalled_since = Instant::now();
    let state_of = |group| async move {
        let placement = placement::in_group(&leader.node, group, name).await.filter(|one| one.pinned == pinned)?;
        Some((group, placement, spools_in(leader, group, name).await?))
    };

    loop {
        let states = join_all(leader.node.replication.groups().inbox_groups().map(state_of)).await;
        let now = Instant::now();
        for (group, placement, spools) in states.iter().flatten() {
            if placement.has_released(revision) {
                return Vec::new();
            }

            let end = placement.end_before(revision).sequence;
            if backlogs.entry(*group).or_insert_with(|| Backlog::new(end, spools, now)).update(spools, now) {
                stalled_since = now;
            }
        }

        // A group that has not stored the move may have any number of older records.
        let is_pending = |group: &InboxGroup| backlogs.get(group).is_none_or(|backlog| backlog.remaining > 0);
        let pending: Vec<_> = leader.node.replication.groups().inbox_groups().filter(is_pending).collect();
        if pending.is_empty() {
            return pending;
        }

        let is_refused = pending.iter().all(|group| backlogs.get(group).is_some_and(|one| one.is_refused(now)));
        if let Some(connector) = &mut connector
            && (is_refused || now - stalled_since > STALL_TIMEOUT / 2)
        {
            if connector.check().await.is_err() {
                stalled_since = Instant::now();
            } else if is_refused || now - stalled_since >= STALL_TIMEOUT {
                return pending;
            }
        }

        sleep(POLL_INTERVAL).await;
    }
}

/// Delivers another group's records once it has any: a backlog, or retried dead letters.
pub(super) async fn deliver_from(
    leader: &GroupLeader,
    group: InboxGroup,
    name: &Arc<str>,
    sink: &Arc<CompiledSink>,
    connector: Box<dyn Sink>,
) {
    // A failure that an earlier leader has reported must be cleared too.
    let has_work = |spools: SinkSpools| spools.stored() > 0 || matches!(spools.main.health, Health::Failing(_));
    while !spools_in(leader, group, name).await.is_some_and(has_work) {
        sleep(POLL_INTERVAL).await;
    }
    let log = RemoteLog::open(leader, group, name.clone(), sink.clone()).await;
    deliver(log, connector.into(), Clock::of(&leader.node.replication), name.clone(), sink.clone()).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backlog_includes_deferred_records_but_no_newer_ones() {
        let mut spools = SinkSpools::of(&BTreeMap::new(), "up");
        spools.main.head.sequence = 7;
        spools.main.tail.sequence = 100;
        spools.retries.tail.sequence = 2;
        assert_eq!((remaining(&spools, 10), remaining(&spools, 5)), (5, 2));
    }

    #[test]
    fn a_backlog_is_passed_early_only_if_it_is_refused_and_delivers_no_old_records() {
        let mut spools = SinkSpools::of(&BTreeMap::new(), "up");
        spools.main.tail.sequence = 10;

        let mut now = Instant::now();
        let mut backlog = Backlog::new(10, &spools, now);
        let refused = REFUSAL_TEXTS[0];
        let busy = "refused a message: reason 0x97, quota exceeded";
        for (error, delivered, expected) in [
            (busy, 0, false),
            (busy, 0, false),
            (refused, 0, false),
            (refused, 9, false),
            (refused, 9, true),
            (refused, 20, false),
            (refused, 30, true),
            ("connection refused", 30, false),
        ] {
            now += REFUSED_TIMEOUT;
            spools.main.health = Health::Failing(error.into());
            spools.retries.dropped = delivered;
            assert!(!backlog.update(&spools, now));
            assert_eq!(backlog.is_refused(now), expected);
        }
    }
}
