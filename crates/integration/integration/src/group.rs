//! Keeps one task running for each sink, source and feed of an inbox group, and restarts it when its settings change.

use crate::{
    client_ids, feeds, leader::GroupLeader, maintenance, placement, resync::initial_load, shared::CHECK_INTERVAL,
    sink_task, source, source_state,
};
use rollcall_resources::integration::{CompiledSink, CompiledSource};
use rollcall_types::{InboxGroup, PartitionId};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep},
};
use tokio_util::sync::{CancellationToken, DropGuard};

/// How long a task may take to finish its batch and store its progress before it is aborted.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// Dropping a task aborts it.
struct Task<S> {
    settings: S,
    running: JoinSet<()>,
    /// Set while a task that stops gracefully has not been signalled.
    stop: Option<DropGuard>,
    abort_at: Option<Instant>,
}

#[derive(PartialEq)]
enum StopProgress {
    /// The task is finishing its batch, and has time left.
    Finishing,
    /// The task has exited, has run out of time, or needs no graceful stop.
    Replaceable,
}

impl<S> Task<S> {
    fn not_started(settings: S) -> Self {
        Task { settings, running: JoinSet::new(), stop: None, abort_at: None }
    }

    /// Signals the task if it stops gracefully, and reports whether it may be replaced yet.
    fn request_stop(&mut self) -> StopProgress {
        // Dropping the guard cancels the task's token.
        if let Some(stop) = self.stop.take() {
            drop(stop);
            self.abort_at = Some(Instant::now() + STOP_TIMEOUT);
        }

        let Some(abort_at) = self.abort_at else { return StopProgress::Replaceable };
        if self.running.is_empty() {
            return StopProgress::Replaceable;
        }
        if Instant::now() < abort_at {
            return StopProgress::Finishing;
        }

        tracing::warn!("an edited sink did not stop in time; records in flight may be repeated");
        StopProgress::Replaceable
    }
}

struct Tasks<K, S> {
    by_name: BTreeMap<K, Task<S>>,
    stops_gracefully: fn(&S) -> bool,
}

impl<K: Ord + Clone, S: PartialEq + Clone> Tasks<K, S> {
    fn new(stops_gracefully: fn(&S) -> bool) -> Self {
        Tasks { by_name: BTreeMap::new(), stops_gracefully }
    }

    /// Makes the running tasks match `desired`: aborts those that are not listed, replaces those whose settings have
    /// changed, and starts those that are new or have exited.
    ///
    /// `start` receives the name, the settings, whether the task replaces one with other settings, and a stop token.
    async fn reconcile<F>(&mut self, desired: BTreeMap<K, S>, start: impl Fn(K, S, bool, CancellationToken) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.by_name.retain(|name, _| desired.contains_key(name));

        for (name, settings) in desired {
            let task = self.by_name.entry(name.clone()).or_insert_with(|| Task::not_started(settings.clone()));
            if let Some(Err(error)) = task.running.try_join_next() {
                tracing::error!(%error, "a task of a sink or source failed; restarting it");
            }

            // A task that was already signalled is replaced even if its settings have changed back.
            let is_changed = task.settings != settings || task.abort_at.is_some();
            if is_changed {
                // Waiting here for the task to finish would delay the other tasks, so a later call replaces it.
                if task.request_stop() == StopProgress::Finishing {
                    continue;
                }
                task.running.shutdown().await;
                *task = Task::not_started(settings.clone());
            }

            if task.running.is_empty() {
                let stop = CancellationToken::new();
                let stops_gracefully = (self.stops_gracefully)(&settings);
                task.stop = if stops_gracefully { Some(stop.clone().drop_guard()) } else { None };
                task.running.spawn(start(name, settings, is_changed, stop));
            }
        }
    }
}

async fn run_sink(
    leader: GroupLeader,
    name: Arc<str>,
    sink: Arc<CompiledSink>,
    is_changed: bool,
    stop: CancellationToken,
) {
    let task = sink_task::run(leader.clone(), name.clone(), sink.clone(), is_changed, stop);
    let resyncs = async {
        initial_load::run(&leader, &name, &sink).await;
        std::future::pending::<()>().await
    };

    tokio::select! {
        () = client_ids::guard_sink(leader.clone(), name.clone(), sink.clone(), task) => {}
        () = placement::keep_stored(&leader, &name, &sink) => {}
        () = resyncs => {}
    }
}

async fn run_source(leader: GroupLeader, name: Arc<str>, settings: Arc<CompiledSource>, is_changed: bool) {
    // A disabled source takes its client id too.
    source_state::store(&leader, &name, &settings.target, false).await;
    source::run(leader, name, settings, is_changed).await;
}

pub(crate) async fn run(leader: GroupLeader) {
    let node = &leader.node;

    // With outdated settings, this node could skip events or send records to a target that has been replaced.
    while !node.catch_up.include_committed().await {
        sleep(CHECK_INTERVAL).await;
    }

    let partitions = node.replication.groups().topology().partitions;
    let own_feeds =
        || (0..partitions).map(PartitionId).filter(|partition| InboxGroup::for_partition(*partition) == leader.group);

    let mut sinks = Tasks::new(|sink: &Arc<CompiledSink>| sink.enabled && sink.is_republish());
    let mut sources = Tasks::new(|_| false);
    let mut feeds = Tasks::new(|_| false);
    let reconcile = async {
        loop {
            let desired = BTreeMap::clone(&node.sinks.load());
            sinks
                .reconcile(desired, |name, sink, is_changed, stop| {
                    run_sink(leader.clone(), name, sink, is_changed, stop)
                })
                .await;
            let mut desired = BTreeMap::clone(&node.sources.load());
            desired.retain(|name: &Arc<str>, _| source::group_of(node, name) == leader.group);
            sources
                .reconcile(desired, |name, source, is_changed, _| run_source(leader.clone(), name, source, is_changed))
                .await;

            let mut desired = BTreeMap::new();
            if node.exports_feeds() {
                desired.extend(own_feeds().map(|partition| (partition, ())));
            }
            feeds.reconcile(desired, |partition, (), _, _| feeds::run(leader.clone(), partition)).await;
            sleep(CHECK_INTERVAL).await;
        }
    };

    tokio::join!(
        reconcile,
        maintenance::run(&leader),
        crate::resync::triggers::run(&leader),
        crate::coverage::run(&leader),
        crate::metrics::report(&leader)
    );
}
