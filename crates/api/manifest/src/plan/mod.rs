//! Validates a manifest against a snapshot of the cluster, and computes the changes that apply it.

mod batches;
mod policies;
mod precedence;
pub(crate) mod report;
mod resources;
mod section;
mod users;

use crate::{
    export::sections,
    fields::{POLICIES, USERS},
    snapshot::Snapshot,
};
use report::finding;
use rollcall_api_model::{GivenManifest, ManifestPlan};
use rollcall_cluster::{Condition, Policy, ResourceBatch, ResourceKey};
use section::Section;
use std::collections::BTreeSet;

const UNKNOWN_SECTIONS_SHOWN_MAX: usize = 10;

/// The changes are valid only if the report has no errors.
pub struct Plan {
    pub report: ManifestPlan,
    /// The new policy list, if it differs, and the condition that the old one is still stored.
    pub policies: Option<(Condition, Vec<Policy>)>,
    /// To commit in this order. There is at most one, unless the changes exceed the size of a log entry.
    pub batches: Vec<ResourceBatch>,
    /// Deletes the sinks and what they use. Commit it once they have delivered their records.
    pub sink_removal: ResourceBatch,
    /// The stored resources with secrets that the report compares, and whether each differs.
    pub compared_secrets: Vec<(ResourceKey, bool)>,
}

impl Plan {
    /// `caller` is the stored user that applies the manifest, if any.
    #[must_use]
    pub fn new(snapshot: &Snapshot, given: &GivenManifest, caller: Option<String>) -> Plan {
        let mut report = ManifestPlan { caller, ..ManifestPlan::default() };
        let named = given.manifest.sections.iter().chain(given.manifest.entries.iter().map(|entry| &entry.section));
        let known: Vec<_> = sections().collect();
        let named: BTreeSet<_> = named.chain(given.prune_sections.iter().flatten()).collect();
        for unknown in named.iter().filter(|name| !known.contains(&name.as_str())).take(UNKNOWN_SECTIONS_SHOWN_MAX) {
            let problem = format!("unknown section; expected one of: {}", known.join(", "));
            report.errors.push(finding(unknown, "", "", problem));
        }

        let stored = if snapshot.policies == [Policy::default_policy()] { 0 } else { snapshot.policies.len() };
        let section = Section::new(given, POLICIES, stored, &mut report);
        let policies = policies::plan(snapshot, &section, &mut report);
        let planned = resources::plan(snapshot, given, &mut report);
        let section = Section::new(given, USERS, snapshot.users.len(), &mut report);
        users::plan(snapshot, &section, given.without_passwords, &mut report);
        precedence::warn(given, &planned.result, &mut report);

        let (batches, sink_removal) = batches::split(&snapshot.resources, &planned);
        let policies = policies.map(|list| (Condition::Tagged(vec![snapshot.policies_tag]), list));
        Plan { report, policies, batches, sink_removal, compared_secrets: planned.compared_secrets }
    }
}
