//! Plans the changes of resources of all kinds, and checks the result as a whole.

use super::{
    report::{Side, deletion, diff, field_with, finding, invalid, over_limit},
    section::Section,
};
use crate::{
    export::exported_fields,
    fields::Fields,
    secrets,
    snapshot::{Snapshot, mute_end, parse_body, target},
};
use rollcall_api_model::{ChangeFinding, GivenManifest, ManifestEntry, ManifestPlan};
use rollcall_cluster::{RESOURCE_USES_MAX, ResourceChange, ResourceContent, ResourceKey, ResourcePut, Resources};
use rollcall_resources::{
    AlertMuteKind, DynResourceKind, InvalidResource, RESOURCE_KINDS, ResourceKind as _, validate_resource_name,
};
use rollcall_types::ClusterTime;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

const UNCOMPARED: &str = "scope plan compares no secrets, so the diff omits changed ones";

#[derive(Default)]
pub(super) struct PlannedResources {
    /// Within a kind, in the order of the file.
    pub(super) puts: Vec<ResourcePut>,
    pub(super) deletions: BTreeSet<ResourceKey>,
    /// All resources after the changes.
    pub(super) result: Resources,
    pub(super) compared_secrets: Vec<(ResourceKey, bool)>,
}

struct Planner<'a> {
    snapshot: &'a Snapshot,
    report: &'a mut ManifestPlan,
    planned: PlannedResources,
    valid: BTreeMap<ResourceKey, &'a ManifestEntry>,
    /// These have an error already, so references from and to them are not reported too.
    invalid: BTreeSet<ResourceKey>,
}

pub(super) fn plan(snapshot: &Snapshot, given: &GivenManifest, report: &mut ManifestPlan) -> PlannedResources {
    let planned = PlannedResources { result: snapshot.resources.clone(), ..PlannedResources::default() };
    let mut planner = Planner { snapshot, report, planned, valid: BTreeMap::new(), invalid: BTreeSet::new() };
    for kind in RESOURCE_KINDS {
        let set = snapshot.resources.of_kind(kind.path).cloned().unwrap_or_default();
        let lasting = set.by_name().iter().filter(|(_, stored)| end_of(kind.path, &stored.content).is_none());
        let section = Section::new(given, kind.path, lasting.clone().count(), planner.report);
        for entry in &section.entries {
            if let Err(errors) = planner.put(kind, entry) {
                planner.report.errors.extend(errors.into_iter().map(|error| invalid(entry, error)));
                planner.invalid.insert(ResourceKey::new(kind.path, &entry.name));
            }
        }

        for (name, stored) in lasting.filter(|(name, _)| section.prunes(name)) {
            planner.delete(ResourceKey::new(kind.path, name), stored.tag);
        }
    }

    planner.delete_blocking_mutes();
    planner.check_references();
    planner.check_limits();
    planner.planned
}

fn end_of(kind: &str, content: &ResourceContent) -> Option<u64> {
    mute_end(kind, &parse_body(&content.body))
}

impl<'a> Planner<'a> {
    fn put(&mut self, kind: &DynResourceKind, entry: &'a ManifestEntry) -> Result<(), Vec<InvalidResource>> {
        let snapshot = self.snapshot;
        let name = entry.name.as_str();
        let key = ResourceKey::new(kind.path, name);
        let stored = snapshot.resource(kind, name);
        let previous = stored.clone().unwrap_or_default();
        let mut fields = secrets::resolve(kind, entry, &previous)?;
        snapshot.complete(kind, name, &mut fields, previous);

        let mut content = self.validate(kind, name, fields).map_err(|error| vec![error])?;
        if snapshot.hides_secrets
            && let Some(stored) = &stored
            && let Some(fields) = secrets::assume_unchanged(kind, &parse_body(&content.body), stored)
        {
            content = self.validate(kind, name, fields).map_err(|error| vec![error])?;
            self.report.warnings.extend(
                (!entry.references.is_empty())
                    .then(|| ChangeFinding::warning("not_checked", kind.path, name, UNCOMPARED)),
            );
        }

        if stored.is_none() && end_of(kind.path, &content).is_some_and(|end| end <= snapshot.now_ms) {
            self.report.warnings.push(
                ChangeFinding::warning("entry_skipped", kind.path, name, "skipped, because it has expired")
                    .in_field("expires_at"),
            );
            return Ok(());
        }

        self.valid.insert(key.clone(), entry);

        let side = |fields: &Fields| Side::new(fields, &exported_fields(snapshot, kind, name, fields));
        let before = stored.as_ref().map(side);
        let has_secrets = !snapshot.hides_secrets && before.as_ref().is_some_and(Side::has_secrets);
        let target = target(kind.path, name, snapshot.resources.get(&key).map(|stored| stored.tag));
        let change = diff(target, before, side(&parse_body(&content.body)), &entry.references);
        self.planned.compared_secrets.extend(has_secrets.then(|| (key.clone(), change.is_some())));

        if let Some(change) = change {
            self.report.changes.push(change);
            let put = ResourcePut { key, content, count_max: kind.count_max };
            self.planned.result.apply(ResourceChange::Put(put.clone()), ClusterTime(0));
            self.planned.puts.push(put);
        }

        Ok(())
    }

    fn validate(&self, kind: &DynResourceKind, name: &str, fields: Fields) -> Result<ResourceContent, InvalidResource> {
        validate_resource_name(name)?;
        let content = kind.validate(&Value::Object(fields))?;
        let problem = if content.uses.len() > RESOURCE_USES_MAX {
            format!("refers to more than {RESOURCE_USES_MAX} other resources")
        } else if content.format > self.snapshot.format {
            format!("needs stored format {}; finish the upgrade first", content.format)
        } else {
            return Ok(content);
        };

        Err(InvalidResource::new("", problem))
    }

    fn delete(&mut self, key: ResourceKey, tag: u64) {
        self.report.changes.push(deletion(target(&key.kind, &key.name, Some(tag))));
        self.planned.result.apply(ResourceChange::Delete(key.clone()), ClusterTime(0));
        self.planned.deletions.insert(key);
    }

    /// A temporary mute goes with its fleet or rule, and an expired one must not count toward the limit.
    fn delete_blocking_mutes(&mut self) {
        let is_full = self.planned.result.count(AlertMuteKind::PATH) > AlertMuteKind::COUNT_MAX as usize;
        for (key, stored) in self.snapshot.resources.iter().filter(|(key, _)| key.kind == AlertMuteKind::PATH) {
            let is_orphan = !stored.content.uses.is_disjoint(&self.planned.deletions);
            let end = end_of(&key.kind, &stored.content).filter(|_| !self.valid.contains_key(&key));
            if end.is_some_and(|end| is_orphan || (is_full && end <= self.snapshot.now_ms)) {
                self.delete(key, stored.tag);
            }
        }
    }

    fn check_references(&mut self) {
        let PlannedResources { result, deletions, .. } = &self.planned;
        for (key, stored) in result.iter().filter(|(key, _)| !self.invalid.contains(key)) {
            for used in stored.content.uses.iter().filter(|used| result.get(used).is_none()) {
                let cause = match deletions.contains(used) {
                    _ if self.invalid.contains(used) => continue,
                    true => "--prune would delete",
                    false => "is neither in the file nor in the cluster",
                };

                self.report.errors.push(match self.valid.get(&key) {
                    Some(entry) => {
                        let problem = format!("uses {}.{}, which {cause}", used.kind, used.name);
                        finding(&key.kind, &key.name, &field_with(entry, &used.name), problem)
                    }
                    None => {
                        let problem = format!("cannot be pruned, because {}.{} uses it", key.kind, key.name);
                        finding(&used.kind, &used.name, "", problem)
                    }
                });
            }
        }
    }

    fn check_limits(&mut self) {
        let result = &self.planned.result;
        for kind in RESOURCE_KINDS {
            let limit = self.snapshot.resources.count(kind.path).max(kind.count_max as usize);
            self.report.errors.extend(over_limit(kind.path, result.count(kind.path), limit));
        }
    }
}
