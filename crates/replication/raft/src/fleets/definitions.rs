//! Compiles the definitions of fleets from this node's replica of the cluster state.

use crate::groups::Groups;
use rollcall_cluster::EndTime;
use rollcall_fleets::{Definitions, Mute};
use rollcall_types::WallTime;
use std::sync::Arc;
use tokio::sync::watch;

pub(super) struct CompiledDefinitions(watch::Sender<Arc<Definitions>>);

impl CompiledDefinitions {
    pub(super) fn new() -> Self {
        CompiledDefinitions(watch::Sender::new(Arc::default()))
    }

    pub(super) fn subscribe(&self) -> watch::Receiver<Arc<Definitions>> {
        self.0.subscribe()
    }

    /// Returns definitions that include every change that the local replica has applied.
    pub(super) fn current(&self, groups: &Groups) -> Arc<Definitions> {
        let known: Arc<Definitions> = self.0.borrow().clone();
        let (revision, resources) = {
            let applied = groups.cluster().replica().read();
            let state = &applied.state;

            // A restore can add resources without increasing their revision.
            let revision = (groups.config().fleets_revision)(state.resources()) + u64::from(state.restore().is_some());
            if revision <= known.revision || state.is_restoring() {
                return known;
            }

            (revision, state.resources().clone())
        };

        let compiled = Arc::new(Definitions { revision, ..(groups.config().compile_fleets)(&resources) });
        self.0.send_if_modified(|known| {
            let is_newer = revision > known.revision;
            if is_newer {
                *known = Arc::clone(&compiled);
            }
            is_newer
        });

        compiled
    }

    /// Keeps the subscribers up to date until the cluster group stops.
    pub(super) async fn follow(&self, groups: &Groups) {
        let mut changes = groups.cluster().replica().watch();
        self.current(groups);
        while changes.changed().await.is_ok() {
            self.current(groups);
        }
    }
}

/// Returns the mutes that have not ended by the cluster group's clock, as a partition stores them.
pub(super) fn current_mutes(groups: &Groups, definitions: &Definitions) -> Vec<Mute> {
    let replica = groups.cluster().replica();
    let now = replica.now();
    let applied = replica.read();
    let end = |mute: &Mute| Some(EndTime { at: WallTime::from_unix_ms(mute.until_ms?), tag: mute.tag });
    let current = definitions.mutes.iter().filter(|mute| !applied.state.has_ended(end(mute), now));
    current.map(|mute| Mute { until_ms: None, tag: 0, ..mute.clone() }).collect()
}
