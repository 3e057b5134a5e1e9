//! Warnings about resources that are valid, but probably do not do what their author expects.

use super::{ResourceKind, catalog::compile};
use rollcall_cluster::Resources;
use rollcall_contracts::filter_advice;
use std::{
    any::{Any, TypeId},
    cell::RefCell,
    collections::BTreeMap,
    fmt,
    rc::Rc,
};

/// The maximum number of warnings about one resource.
const WARNINGS_MAX: usize = 20;

/// Computed when a resource is read, and never stored. Viewers read it, so it must not quote a secret.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ResourceWarning {
    /// A stable name, such as `unknown_field`.
    pub code: &'static str,
    /// The path of the field, as in [`InvalidResource`](super::InvalidResource).
    pub field: String,
    pub message: String,
}

impl ResourceWarning {
    pub fn new(code: &'static str, field: impl Into<String>, message: impl fmt::Display) -> Self {
        ResourceWarning { code, field: field.into(), message: message.to_string() }
    }

    /// Returns the first warnings up to the limit, without repetitions.
    pub(crate) fn distinct(warnings: impl IntoIterator<Item = Self>) -> Vec<Self> {
        let mut kept = Vec::new();
        for warning in warnings {
            if !kept.contains(&warning) {
                kept.push(warning);
            }
            if kept.len() == WARNINGS_MAX {
                break;
            }
        }

        kept
    }
}

impl fmt::Display for ResourceWarning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.field, self.message)
    }
}

/// Returns the advice as a warning about a field of a resource.
pub(crate) fn filter_warning(field: &str, filter: &str) -> Option<ResourceWarning> {
    let advice = filter_advice(filter)?;
    Some(ResourceWarning::new("unsupported_filter", field, format_args!("{filter:?}: {advice}")))
}

/// One version of all resources, for warnings that involve several. Each kind is compiled at most once.
#[derive(Default)]
pub struct ResourceSnapshot {
    resources: Resources,
    compiled: RefCell<BTreeMap<TypeId, Rc<dyn Any>>>,
}

impl ResourceSnapshot {
    #[must_use]
    pub fn new(resources: Resources) -> Self {
        ResourceSnapshot { resources, compiled: RefCell::default() }
    }

    #[must_use]
    pub fn compiled<K: ResourceKind>(&self) -> Rc<K::Compiled> {
        let build = || -> Rc<dyn Any> {
            Rc::new(self.resources.of_kind(K::PATH).map(|set| compile::<K>(set)).unwrap_or_default())
        };
        let entry = Rc::clone(self.compiled.borrow_mut().entry(TypeId::of::<K>()).or_insert_with(build));
        entry.downcast::<K::Compiled>().unwrap_or_default()
    }
}
