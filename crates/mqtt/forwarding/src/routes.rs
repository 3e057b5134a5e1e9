//! The route table that the publishers, the stream receiver and the inbox route followers share.

use crate::{filling_queues::FillingQueues, local_routes::LocalRoutes, remote_routes::RemoteRoutes};
use bytes::Bytes;
use parking_lot::{Mutex, RwLock, RwLockReadGuard};
use rollcall_contracts::{FanOut, InboxRouteSink};
use rollcall_inbox::FILLING_PREFIX;
use rollcall_mesh::{ItemOutcome, StreamInitializer};
use rollcall_proto::{RouteChange, RoutesDigest, RoutesPart};
use rollcall_routing::{ConditionCheck, PatternMatch, RouteMatches, Strategy};
use rollcall_topic_cache::{Generation, Key, TopicCache, Versioned};
use rollcall_types::{InboxGroup, LogIndex, NodeId, QoS};
use std::{
    rc::Rc,
    sync::atomic::{AtomicU64, Ordering},
};

/// The maximum number of inbox routes updated per write lock, because the lock blocks publishers.
const ROUTES_PER_LOCK: usize = 128;
/// A topic that matches more shared subscriptions than this is not cached.
const CACHED_GROUPS_MAX: usize = 8;

thread_local! {
    static MATCHES: TopicCache<Generation, Rc<RouteMatches>> = const { TopicCache::empty() };
}

/// The local and remote routes. Lock order: `local` before `remote`.
#[derive(Default)]
pub struct Routes {
    pub(crate) local: Mutex<LocalRoutes>,
    pub(crate) remote: RwLock<Versioned<RemoteRoutes>>,
    pub(crate) filling: FillingQueues,
    /// Incremented whenever a peer announces routes.
    version: AtomicU64,
}

impl Routes {
    pub(crate) fn new(strategy: Strategy, summaries: Vec<String>) -> Self {
        let local = LocalRoutes::new(summaries);
        let remote = RemoteRoutes::new(strategy);
        Routes { local: Mutex::new(local), remote: RwLock::new(Versioned::new(remote)), ..Routes::default() }
    }

    pub(crate) fn version(&self) -> u64 {
        self.version.load(Ordering::SeqCst)
    }

    pub(crate) fn apply_change(&self, from: NodeId, change: RouteChange) -> ItemOutcome {
        self.update_remote(|remote| remote.apply_change(from, change))
    }

    pub(crate) fn apply_snapshot_part(&self, from: NodeId, part: RoutesPart) -> ItemOutcome {
        self.update_remote(|remote| remote.apply_snapshot_part(from, part))
    }

    /// Compares a peer's route digest with the local copy of its routes.
    pub(crate) fn check_digest(&self, from: NodeId, digest: RoutesDigest) -> ItemOutcome {
        self.remote.write().check_digest(from, digest)
    }

    /// Finds the routes that match a message and whose conditions it passes, and passes them to `plan`. Returns `None`
    /// if `narrow` rejects a pattern match, or if `check` is incomplete.
    pub(crate) fn plan(
        &self,
        topic: &str,
        qos: QoS,
        check: &dyn ConditionCheck,
        narrow: impl Fn(&mut PatternMatch) -> bool,
        plan: impl FnOnce(&RemoteRoutes, &RouteMatches) -> FanOut,
    ) -> Option<FanOut> {
        // Read the version before the routes, so that a concurrent change triggers a second lookup.
        let routes_version = Some(self.version());
        let mut remote = self.remote.read();
        if remote.is_empty() {
            return Some(FanOut { routes_version, ..FanOut::local_only() });
        }

        let mut matches = matching_routes(&remote, topic, qos);
        if !matches.patterns.is_empty() {
            let matches = Rc::make_mut(&mut matches);
            let are_all_located = matches.patterns.iter_mut().all(narrow);
            if !are_all_located {
                return None;
            }

            // Add the destinations that remain in the narrowed pattern matches.
            matches.include_all_announcers();
        }

        if matches.has_conditions() {
            // Parsing a large payload must not block route updates, and with them all other publishers.
            RwLockReadGuard::unlocked(&mut remote, || Rc::make_mut(&mut matches).apply_conditions(check));
            if check.is_incomplete() {
                return None;
            }
        }

        Some(FanOut { routes_version, ..plan(&remote, &matches) })
    }

    fn update_remote(&self, update: impl FnOnce(&mut RemoteRoutes) -> ItemOutcome) -> ItemOutcome {
        let mut remote = self.remote.write();
        let outcome = update(&mut remote);
        self.version.fetch_add(1, Ordering::SeqCst);
        outcome
    }
}

/// Returns the routes that match the topic, from this thread's cache if possible.
///
/// Matches with patterns or conditions are not cached. Each message modifies them, and copying them for that would cost
/// as much as finding them again.
fn matching_routes(remote: &Versioned<RemoteRoutes>, topic: &str, qos: QoS) -> Rc<RouteMatches> {
    let key = Key::new(topic, qos as u64, remote.generation());
    MATCHES.with(|cache| cache.get(&key)).unwrap_or_else(|| {
        let matches = Rc::new(remote.matches_before_lookup(topic, qos));
        if matches.patterns.is_empty() && !matches.has_conditions() && matches.groups.len() <= CACHED_GROUPS_MAX {
            MATCHES.with(|cache| cache.insert(key, matches.clone()));
        }
        matches
    })
}

impl InboxRouteSink for Routes {
    fn set_inbox_routes(&self, group: InboxGroup, routes: &[rollcall_inbox::Route]) {
        let mut subscriptions = Vec::new();
        for route in routes {
            match route.filter.strip_prefix(FILLING_PREFIX) {
                Some(filter) => self.filling.set(group, filter, route.count > 0),
                None => subscriptions.push(route),
            }
        }

        for routes in subscriptions.chunks(ROUTES_PER_LOCK) {
            self.remote.write().set_inbox_routes(group, routes);
        }
    }

    fn set_inbox_index(&self, group: InboxGroup, index: LogIndex) {
        self.remote.write().set_inbox_index(group, index);
    }
}

impl StreamInitializer for Routes {
    fn initial_items(&self, to: NodeId) -> Vec<Bytes> {
        self.local.lock().snapshot_parts(to)
    }
}
