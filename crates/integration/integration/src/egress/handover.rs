//! Runs the rounds of probes for all inbox groups that this node leads, and transfers their leadership.

use super::{
    led_group::LedGroup,
    peers::{self, HandoverNotice},
};
use crate::{Integration, failing_node::name_of, leader::RETRY_DELAY};
use futures_util::future::join_all;
use rollcall_cluster::health::{EgressWatch, ProbePacing, ProbeRound, SUCCESSOR_LAG_MAX, Targets, Unreachable};
use rollcall_raft::{boot_time, next_tick};
use rollcall_types::{InboxGroup, NodeId};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tokio::time::{sleep, timeout};

/// How often the stored health of the sinks and sources is read.
const HEALTH_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long a successor may take to catch up. The next round tries again.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(2);

/// One group's part in a round.
struct Comparison {
    led: LedGroup,
    watch: EgressWatch,
}

impl Comparison {
    /// The targets that work are probed only when a decision depends on them.
    fn probed(&self) -> &Targets {
        if self.watch.is_confirming() || self.led.has_probation { &self.led.targets } else { &self.led.failing }
    }
}

/// Runs until the future is dropped.
pub(crate) async fn run(node: &Integration) {
    let mut pacing = ProbePacing::default();
    let mut watches: BTreeMap<(InboxGroup, u64), EgressWatch> = BTreeMap::new();

    loop {
        next_tick(HEALTH_CHECK_INTERVAL).await;

        let mut comparisons = Vec::new();
        for led in LedGroup::all(node).into_iter().filter(LedGroup::needs_probes) {
            let watch = watches.remove(&(led.group, led.term)).unwrap_or_default();
            comparisons.push(Comparison { led, watch });
        }

        let suspects = comparisons.iter().flat_map(|one| one.led.suspects()).cloned().collect();
        let is_urgent = comparisons.iter().any(|one| one.watch.is_confirming() || one.led.is_recovering());

        if comparisons.is_empty() {
            pacing.reset();
        } else if pacing.try_start(suspects, is_urgent, boot_time()) {
            let results = probe_replicas(node, &comparisons).await;
            join_all(comparisons.iter_mut().map(|one| decide(node, one, &results))).await;
        }

        watches = comparisons.into_iter().map(|one| ((one.led.group, one.led.term), one.watch)).collect();
    }
}

/// Each node probes each target once, however many groups share it.
async fn probe_replicas(node: &Integration, comparisons: &[Comparison]) -> Unreachable {
    let targets: Targets = comparisons.iter().flat_map(Comparison::probed).cloned().collect();
    let mut members: BTreeSet<NodeId> = comparisons.iter().flat_map(|one| &one.led.peers).copied().collect();
    members.insert(node.replication.groups().me());

    let responses = join_all(members.iter().map(|member| peers::probe(node, *member, &targets))).await;
    members.into_iter().zip(responses).filter_map(|(member, response)| Some((member, response?))).collect()
}

async fn decide(node: &Integration, comparison: &mut Comparison, results: &Unreachable) {
    let groups = node.replication.groups();
    let leader = groups.me();

    let mut unreachable = Unreachable::new();
    for (member, targets) in results {
        if *member == leader || comparison.led.peers.contains(member) {
            unreachable.insert(*member, targets & comparison.probed());
        }
    }

    let Comparison { led, watch } = comparison;
    let probation = groups.egress_probation(led.hosted.handle());
    probation.observe(leader, &unreachable);

    let round = ProbeRound { leader, candidates: &led.candidates, failing: &led.failing, unreachable: &unreachable };
    let successor = watch.observe(round).into_iter().find(|member| !probation.has_failed_recently(*member));
    let Some(successor) = successor else { return };

    let notice = HandoverNotice { group: led.group.0, term: led.term, successor, unreachable };
    hand_over(node, led, &notice).await;
}

async fn hand_over(node: &Integration, led: &LedGroup, notice: &HandoverNotice) {
    let me = node.replication.groups().me();
    let handle = led.hosted.handle();
    let is_leading = || handle.leading_term() == Some(led.term);
    if !is_leading() {
        return;
    }

    // All replicas are informed, because any of them may lead later.
    let recorded = join_all(led.peers.iter().map(|member| peers::announce(node, *member, notice))).await;
    let has_successor_recorded = led.peers.iter().zip(recorded).any(|(member, ok)| *member == notice.successor && ok);
    if !has_successor_recorded || peers::record_handover(node, me, notice).is_err() {
        return;
    }

    tracing::warn!(
        group = %handle.id(),
        successor = name_of(node, notice.successor),
        unreachable = ?notice.unreachable.get(&me).into_iter().flatten().collect::<Vec<_>>(),
        "another replica reaches targets that this node cannot; transferring the leadership"
    );

    let transfer = async {
        while is_leading() && !handle.transfer_leadership(notice.successor, SUCCESSOR_LAG_MAX).await {
            sleep(RETRY_DELAY).await;
        }
    };

    if timeout(TRANSFER_TIMEOUT, transfer).await.is_err() {
        tracing::info!(group = %handle.id(), "the successor has not caught up; retrying after the next probes");
    }
}
