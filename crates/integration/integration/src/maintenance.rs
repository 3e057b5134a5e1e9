//! Maintains one inbox group: trims its histories, and removes what deleted settings have left in it.

use crate::{history_retention::Retention, leader::GroupLeader, resync::StatusRules, shared::CHECK_INTERVAL};
use rollcall_cluster::ResourceKey;
use rollcall_inbox::{SpoolChange, SpoolId};
use rollcall_resources::{HistoryKind, ResourceKind as _, SinkKind, SourceKind};
use tokio::time::sleep;

pub(crate) async fn run(leader: &GroupLeader) {
    let mut retention = Retention::new();
    loop {
        remove_orphans(leader).await;
        retention.trim(leader).await;
        sleep(CHECK_INTERVAL).await;
    }
}

/// The state is read before the settings are confirmed. Each change fails if the state has moved on since, so it cannot
/// hit a sink or a rule that was created meanwhile.
async fn remove_orphans(leader: &GroupLeader) {
    let seen = orphans(leader);
    if !seen.is_empty() && leader.node.catch_up.include_committed().await {
        let rules = StatusRules::of(&leader.node);
        let confirmed = orphans(leader);

        // Removing a feed offset skips events, so their resync is stored first.
        if rules.store(leader).await.is_none() {
            return;
        }

        for change in seen.into_iter().filter(|change| confirmed.contains(change)) {
            leader.try_change(change).await;
        }
    }
}

/// Uses the stored resources and not the compiled ones, so that settings that fail to compile cost no records.
fn orphans(leader: &GroupLeader) -> Vec<SpoolChange> {
    // A restore stores the state of a source before its settings take effect.
    if leader.node.replication.groups().cluster().replica().read().state.is_restoring() {
        return Vec::new();
    }

    let resources = leader.node.replication.groups().cluster().replica().read().state.resources().clone();
    let has_history = resources.count(HistoryKind::PATH) > 0;
    let is_orphan = |id: &SpoolId| match id {
        SpoolId::Sink(name) | SpoolId::RetryKeys(name) => {
            // A sink's journal and its findings have a suffix.
            let name = name.split('/').next().unwrap_or(name);
            resources.get(&ResourceKey::new(SinkKind::PATH, name)).is_none()
        }
        SpoolId::Source(name) | SpoolId::SourceDeadLetters(name) => {
            resources.get(&ResourceKey::new(SourceKind::PATH, name)).is_none()
        }
        SpoolId::MessageHistory | SpoolId::ConnectionHistory => !has_history,
        // They are removed with their sink.
        SpoolId::DeadLetters(_) | SpoolId::Retries(_) => false,
    };

    let needs_feeds = leader.node.exports_feeds();
    leader.inspect(|spools| {
        let removed = spools.all().iter().filter(|(id, _)| is_orphan(id));

        // Removing a source's own spool also removes its dead letters and its other state.
        let removed = removed.filter(|(id, _)| match id {
            SpoolId::SourceDeadLetters(name) => !spools.all().contains_key(&SpoolId::Source(name.clone())),
            _ => true,
        });
        let removed = removed.map(|(id, spool)| SpoolChange::Remove { spool: id.clone(), tail: spool.tail });

        // Without this, a later rule would start with old events.
        let offsets = spools.feed_offsets().iter().filter(|_| !needs_feeds);
        let reset = |(partition, at): (&_, &_)| SpoolChange::Feed {
            partition: *partition,
            after: Some(*at),
            through: None,
            exports: Vec::new(),
        };
        removed.chain(offsets.map(reset)).collect()
    })
}
