//! Distinguishes an outage from a leader change, without writing to the log while nothing happens.
//!
//! Each replica samples whether devices can connect. After a gap in its samples, such as its own restart, it is
//! *unsettled*. A settled peer proves that the gap was local. Otherwise the leader logs an outage, which settles it.

use super::wire::{self, Reply, Request};
use crate::{
    clock::boot_time,
    groups::{Groups, group::GroupHandle},
};
use futures_util::{StreamExt as _, stream::FuturesUnordered};
use parking_lot::Mutex;
use rollcall_types::{BootTime, GroupId};
use std::collections::BTreeMap;

/// A longer gap is an outage. An election takes under two seconds.
const GAP_MS_MAX: u64 = 3000;

/// A period without a gap.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Uptime {
    first: BootTime,
    last: BootTime,
    pub(super) is_settled: bool,
}

#[derive(Default)]
pub(super) struct Outages(Mutex<BTreeMap<GroupId, Uptime>>);

impl Outages {
    /// Returns `None` if the partition's devices cannot connect now.
    pub(super) fn sample(&self, groups: &Groups, handle: &GroupHandle) -> Option<Uptime> {
        accepts_devices(groups, handle).then(|| self.record(handle.id(), boot_time()))
    }

    fn record(&self, group: GroupId, now: BootTime) -> Uptime {
        let mut uptimes = self.0.lock();
        let new = Uptime { first: now, last: now, is_settled: false };
        let uptime = uptimes.entry(group).or_insert(new);
        *uptime = if now.since(uptime.last) > GAP_MS_MAX { new } else { Uptime { last: now, ..*uptime } };
        *uptime
    }

    /// Does nothing if there was another gap after `sampled`.
    pub(super) fn settle(&self, group: GroupId, sampled: Uptime) {
        if let Some(uptime) = self.0.lock().get_mut(&group) {
            uptime.is_settled |= uptime.first == sampled.first;
        }
    }

    pub(super) fn is_settled(&self, group: GroupId, now: BootTime) -> bool {
        self.0.lock().get(&group).is_some_and(|uptime| uptime.is_settled && now.since(uptime.last) <= GAP_MS_MAX)
    }
}

pub(super) async fn has_settled_peer(groups: &Groups, handle: &GroupHandle) -> bool {
    let request = Request::IsSettled;
    let mut calls = FuturesUnordered::new();
    for peer in handle.members() {
        if peer != groups.me() {
            calls.push(wire::call(groups, peer, handle.id(), &request, groups.config().status_deadline));
        }
    }

    while let Some(reply) = calls.next().await {
        if matches!(reply, Reply::Settled(true)) {
            return true;
        }
    }

    false
}

fn accepts_devices(groups: &Groups, partition: &GroupHandle) -> bool {
    if !has_quorum(groups, partition) || !has_quorum(groups, groups.cluster().handle()) {
        return false;
    }
    let applied = groups.cluster().replica().read();
    let state = &applied.state;
    !state.is_restoring() && state.alive_incarnations().any(|(node, _)| !state.is_draining(node))
}

/// A leader without a quorum stops sending appends.
fn has_quorum(groups: &Groups, handle: &GroupHandle) -> bool {
    if handle.is_leader() {
        return handle.is_acknowledged_by_quorum() || handle.voter_sets().iter().all(|voters| voters.len() == 1);
    }
    handle.last_append.lock().is_some_and(|arrived| arrived.elapsed() < groups.config().election_max)
}

#[cfg(test)]
mod tests {
    use super::*;

    const GROUP: GroupId = GroupId(1);

    #[test]
    fn an_election_keeps_a_replica_settled_and_a_pause_does_not() {
        let outages = Outages::default();
        let start = outages.record(GROUP, BootTime(1000));
        assert!(!start.is_settled);

        outages.settle(GROUP, start);
        assert!(outages.record(GROUP, BootTime(3000)).is_settled);
        assert!(outages.is_settled(GROUP, BootTime(3000 + GAP_MS_MAX)));
        assert!(!outages.is_settled(GROUP, BootTime(3001 + GAP_MS_MAX)), "even before its next sample");
        assert!(!outages.record(GROUP, BootTime(3001 + GAP_MS_MAX)).is_settled);
    }

    #[test]
    fn a_reply_from_before_a_gap_settles_nothing() {
        let outages = Outages::default();
        let before = outages.record(GROUP, BootTime(1000));
        outages.record(GROUP, BootTime(60_000));
        outages.settle(GROUP, before);
        assert!(!outages.is_settled(GROUP, BootTime(60_000)));
    }
}
