//! Warns where the last change decides between overlapping resources, and the file's order says otherwise.

use crate::{export::ORDERED_KINDS, fields::Fields};
use rollcall_api_model::{ChangeFinding, GivenManifest, ManifestPlan};
use rollcall_cluster::{ResourceKey, Resources};
use serde_json::Value;
use std::collections::BTreeMap;

pub(super) fn warn(given: &GivenManifest, result: &Resources, report: &mut ManifestPlan) {
    let mut winners = BTreeMap::new();
    for entry in given.manifest.entries.iter().filter(|entry| ORDERED_KINDS.contains(&entry.section.as_str())) {
        let Some(stored) = result.get(&ResourceKey::new(&entry.section, &entry.name)) else { continue };
        let own = (stored.revision, &entry.name);
        for subject @ (field, _) in subjects(&entry.fields) {
            let winner = winners.entry(subject).or_insert(own);
            *winner = own.max(*winner);
            if *winner != own {
                let message = format!(
                    "{} has the same {field} and wins, because it was changed later; move it below this entry to get the \
                     same result in a new cluster",
                    winner.1
                );
                report.warnings.push(ChangeFinding::warning("unreachable", &entry.section, &entry.name, message));
            }
        }
    }
}

/// Returns the filters of an auto-subscription rule, or the users of a limit.
fn subjects(fields: &Fields) -> impl Iterator<Item = (&'static str, &str)> {
    let subscriptions = fields.get("subscriptions").and_then(Value::as_array).into_iter().flatten();
    let users = ["username", "username_prefix"].map(|field| (field, fields.get(field)));
    let all = subscriptions.map(|subscription| ("filter", subscription.get("filter"))).chain(users);
    all.filter_map(|(field, value)| Some((field, value?.as_str()?)))
}
