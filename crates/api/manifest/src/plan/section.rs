//! The entries of one section of a manifest.

use super::report::finding;
use crate::{
    export::sections,
    fields::{POLICIES, USERS},
};
use rollcall_api_model::{ChangeFinding, GivenManifest, ManifestEntry, ManifestPlan};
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
        let mut entries = Vec::new();
        let mut names = BTreeSet::new();
        for entry in given.manifest.entries.iter().filter(|entry| entry.section == name) {
            match names.insert(entry.name.as_str()) {
                true => entries.push(entry),
                false => report.errors.push(finding(name, &entry.name, "", "the name occurs more than once")),
            }
        }

        let is_present = !entries.is_empty() || given.manifest.sections.iter().any(|section| section == name);
        let is_chosen = given.prune_sections.as_ref().map(|chosen| chosen.iter().any(|section| section == name));
        if given.prune && is_chosen.is_none() && !is_present && stored > 0 {
            report_missing(given, name, stored, report);
        }

        let prune = given.prune && is_chosen.unwrap_or(is_present);
        Section { entries, names, is_present: is_present || prune, prune }
    }

    pub(super) fn lists(&self, name: &str) -> bool {
        self.names.contains(name)
    }

    pub(super) fn prunes(&self, name: &str) -> bool {
        self.prune && !self.lists(name)
    }
}

/// The section may have gone with its last entry, or may be managed elsewhere, so neither is assumed.
fn report_missing(given: &GivenManifest, name: &str, stored: usize, report: &mut ManifestPlan) {
    let empty = match name {
        // An administrator always stays, so this section never loses its last entry.
        USERS => {
            return report.warnings.push(ChangeFinding::warning(
                "entry_skipped",
                name,
                "",
                "not pruned, because the file has no such section",
            ));
        }
        POLICIES => format!("`{name} = []` as the first line"),
        _ => format!("an empty [{name}]"),
    };

    let listed: Vec<_> = sections().filter(|known| given.manifest.sections.iter().any(|one| one == known)).collect();
    let message = format!(
        "the cluster has {stored}, but the file has no such section; to delete them, add {empty}; to keep them, use \
         --prune={}",
        listed.join(",")
    );
    report.errors.push(finding(name, "", "", message));
}
