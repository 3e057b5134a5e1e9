//! The entries of one section of a manifest.

use super::report::finding;
use rollcall_api_model::{GivenManifest, ManifestEntry, ManifestPlan};
use std::collections::BTreeSet;

pub(super) struct Section<'m> {
    pub(super) entries: Vec<&'m ManifestEntry>,
    names: BTreeSet<&'m str>,
    pub(super) is_present: bool,
    pub(super) prune: bool,
}

impl<'m> Section<'m> {
    /// `stored` is the number of entries that the cluster has in this section.
    pub(super) fn new(given: &'m GivenManifest, name: &str, stored: usize, report: &mut ManifestPlan) -> Self {
        let (mut entries, mut names) = (Vec::new(), BTreeSet::new());
        for entry in given.manifest.entries.iter().filter(|entry| entry.section == name) {
            match names.insert(entry.name.as_str()) {
                true => entries.push(entry),
                false => report.errors.push(finding(name, &entry.name, "", "the name occurs more than once")),
            }
        }
        let is_present = !entries.is_empty() || given.manifest.sections.iter().any(|section| section == name);
        if given.prune && !is_present && stored > 0 {
            let message = format!("not pruned, because the file has no such section; the cluster keeps {stored}");
            report.warnings.push(finding(name, "", "", message));
        }
        Section { entries, names, is_present, prune: given.prune && is_present }
    }

    pub(super) fn lists(&self, name: &str) -> bool {
        self.names.contains(name)
    }

    pub(super) fn prunes(&self, name: &str) -> bool {
        self.prune && !self.lists(name)
    }
}
