//! Holds the compiled form of each kind of resource on one node.

use super::{InvalidResource, ResourceKind, decode::decode};
use arc_swap::{ArcSwap, Guard};
use parking_lot::Mutex;
use rollcall_cluster::{ResourceBody, ResourceSet, Resources};
use std::{
    any::{Any, TypeId},
    collections::BTreeMap,
    sync::{Arc, OnceLock},
};

/// A handle to the current compiled resources of one kind. The default handle belongs to no catalog and stays empty.
pub struct CompiledResource<K: ResourceKind>(Arc<Current<K::Compiled>>);

#[derive(Default)]
struct Current<T> {
    compiled: ArcSwap<T>,
    /// Set once the kind has had a resource.
    is_configured: OnceLock<()>,
}

impl<K: ResourceKind> CompiledResource<K> {
    /// Returns the current version without locking. Use [`Self::load_full`] to keep it across an `await`.
    #[must_use]
    pub fn load(&self) -> Guard<Arc<K::Compiled>> {
        self.0.compiled.load()
    }

    /// Returns false if the kind has never had a resource. This costs one branch, and [`Self::load`] much more.
    #[inline]
    #[must_use]
    pub fn is_configured(&self) -> bool {
        self.0.is_configured.get().is_some()
    }

    fn store(&self, compiled: K::Compiled) {
        self.0.is_configured.get_or_init(|| ());
        self.0.compiled.store(Arc::new(compiled));
    }

    #[must_use]
    pub fn load_full(&self) -> Arc<K::Compiled> {
        self.0.compiled.load_full()
    }
}

impl<K: ResourceKind> Clone for CompiledResource<K> {
    fn clone(&self) -> Self {
        CompiledResource(Arc::clone(&self.0))
    }
}

impl<K: ResourceKind> Default for CompiledResource<K> {
    fn default() -> Self {
        CompiledResource(Arc::default())
    }
}

/// Compiles the kinds that a component watches, each time their revision increases.
#[derive(Default)]
pub struct ResourceCatalog(Mutex<CatalogState>);

#[derive(Default)]
struct CatalogState {
    /// The newest resources, from which a kind is compiled when it is first watched.
    resources: Resources,
    /// Ordered by [`ResourceKind::ACTIVATION_RANK`].
    watched: BTreeMap<(u8, TypeId), Box<dyn Recompile>>,
    listeners: Vec<Box<dyn Fn() + Send>>,
}

impl ResourceCatalog {
    /// Returns a handle that follows all later updates. Call this once, when the component is built.
    #[must_use]
    pub fn watch<K: ResourceKind>(&self) -> CompiledResource<K> {
        let CatalogState { resources, watched, .. } = &mut *self.0.lock();
        let entry = watched
            .entry((K::ACTIVATION_RANK, TypeId::of::<K>()))
            .or_insert_with(|| Box::new(Watched::<K> { revision: 0, compiled: CompiledResource::default() }));
        entry.recompile_if_changed(resources);
        let entry: &dyn Any = &**entry;
        entry.downcast_ref::<Watched<K>>().map(|watched| watched.compiled.clone()).unwrap_or_default()
    }

    /// Calls `listener` now and after each update, for a component that keeps state for each resource. The listener
    /// must not use the catalog.
    pub fn listen<K: ResourceKind>(&self, listener: impl Fn(&K::Compiled) + Send + 'static) {
        let compiled = self.watch::<K>();
        let notify = move || listener(compiled.load_full().as_ref());
        let mut state = self.0.lock();
        notify();
        state.listeners.push(Box::new(notify));
    }

    /// Recompiles the kinds that have changed, and ignores resources that are older than the current ones. This parses
    /// every body of those kinds, so do not call it on an async thread.
    pub fn update(&self, newer: Resources) {
        let CatalogState { resources, watched, listeners } = &mut *self.0.lock();
        if newer.revision() > resources.revision() {
            *resources = newer;
            watched.values_mut().for_each(|kind| kind.recompile_if_changed(resources));
            listeners.iter().for_each(|listener| listener());
        }
    }

    /// Replaces the compiled form of a kind until its revision next increases. For tests that run without a cluster.
    pub fn set<K: ResourceKind>(&self, compiled: K::Compiled) {
        self.watch::<K>().store(compiled);
    }
}

trait Recompile: Any + Send {
    fn recompile_if_changed(&mut self, resources: &Resources);
}

struct Watched<K: ResourceKind> {
    revision: u64,
    compiled: CompiledResource<K>,
}

impl<K: ResourceKind> Recompile for Watched<K> {
    fn recompile_if_changed(&mut self, resources: &Resources) {
        if let Some(set) = resources.of_kind(K::PATH).filter(|set| set.revision() > self.revision) {
            self.compiled.store(compile::<K>(set));
            self.revision = set.revision();
        }
    }
}

pub(super) fn compile<K: ResourceKind>(set: &ResourceSet) -> K::Compiled {
    let entries = set.in_change_order().into_iter().filter_map(|(name, stored)| {
        let body = parse::<K>(&stored.content.body).inspect_err(
            |error| tracing::error!(kind = K::PATH, name, %error, "invalid stored resource; it is ignored"),
        );
        Some((name.clone(), body.ok()?))
    });
    K::compile(entries.collect())
}

pub(super) fn parse<K: ResourceKind>(stored: &ResourceBody) -> Result<K::Body, InvalidResource> {
    decode(&serde_json::from_str(&stored.0).map_err(|error| InvalidResource::new("", error))?)
}
