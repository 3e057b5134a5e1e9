//! Keeps checks of old stored formats out of the code that runs a node. A node serves only from `MIN_SERVING_FORMAT` on,
//! so such a check is always true, and its other branch is a protocol that could be deleted.

use crate::{Breaches, sources::SourceFile};
use std::collections::BTreeSet;

/// The file that defines the formats.
pub const TABLE: &str = "crates/base/types/src/formats.rs";
const MINIMUM: &str = "MIN_SERVING_FORMAT";

/// Paths under `crates/` that must handle old data: `apply`, the snapshot layouts, and the adoption itself.
const ALLOWED: [&str; 3] =
    ["state/", "replication/raft/src/replica/", "replication/raft/src/writes/format_adoption.rs"];

/// Text that makes the format after it a condition.
const CHECKS_BEFORE: [&str; 9] =
    ["can_write_format(", "until_format_adopted(", "wait_for_format(", "supports(", "< ", "<= ", " > ", ">= ", "== "];
/// Text that makes the format before it a condition.
const CHECKS_AFTER: [&str; 4] = ["..", " <", " >", " =="];
/// Text after which a plain number would be a format.
const FORMAT_READS: [&str; 3] = ["can_write_format(", "until_format_adopted(", "format_version_in_use() "];

/// Returns the checks of formats up to the minimum. `table` is the text of [`TABLE`].
#[must_use]
pub fn breaches(table: &str, files: &[SourceFile]) -> Breaches {
    let Some(old) = old_formats(table) else { return vec![format!("{TABLE} does not define {MINIMUM}")] };

    let mut breaches = Breaches::new();
    for file in files {
        let Some(path) = file.path.strip_prefix("crates/").filter(|path| path.contains("/src/")) else { continue };
        if ALLOWED.iter().any(|allowed| path.starts_with(allowed)) {
            continue;
        }

        let is_compat = path.split('/').any(|part| part == "compat" || part == "compat.rs");
        if is_compat && !has_newer_format(table) {
            breaches.push(format!("{}: no format is newer than {MINIMUM}, so no `compat` code can run", file.path));
        }

        for line in file.text.lines().filter(|line| checks_old_format(line, &old)) {
            breaches.push(format!("{} checks a format that every serving node has: {}", file.path, line.trim()));
        }
    }
    breaches
}

fn constants(table: &str) -> impl Iterator<Item = (&str, u8)> {
    table.lines().filter_map(|line| {
        let (name, value) = line.strip_prefix("pub const ")?.split_once(": u8 = ")?;
        Some((name, value.strip_suffix(';')?.parse().ok()?))
    })
}

fn minimum(table: &str) -> Option<u8> {
    constants(table).find(|(name, _)| *name == MINIMUM).map(|(_, value)| value)
}

fn has_newer_format(table: &str) -> bool {
    constants(table).map(|(_, value)| value).max() > minimum(table)
}

fn old_formats(table: &str) -> Option<BTreeSet<&str>> {
    let minimum = minimum(table)?;
    Some(constants(table).filter(|(name, value)| *name != MINIMUM && *value <= minimum).map(|(name, _)| name).collect())
}

fn checks_old_format(line: &str, old: &BTreeSet<&str>) -> bool {
    let compares_constant = line.match_indices("formats::").any(|(start, prefix)| {
        let before = line[..start].trim_end_matches("rollcall_types::");
        let rest = &line[start + prefix.len()..];
        let after = rest.trim_start_matches(|c: char| c.is_ascii_uppercase() || c.is_ascii_digit() || c == '_');

        let is_check = CHECKS_BEFORE.iter().any(|text| before.ends_with(text))
            || CHECKS_AFTER.iter().any(|text| after.starts_with(text));
        is_check && old.contains(&rest[..rest.len() - after.len()])
    });

    // A number would hide the check from the rule above.
    let compares_number = FORMAT_READS
        .iter()
        .filter_map(|text| line.split_once(text))
        .any(|(_, rest)| rest.trim_start_matches(['<', '>', '=', ' ']).starts_with(|c: char| c.is_ascii_digit()));

    compares_constant || compares_number
}

#[cfg(test)]
mod tests {
    use super::*;

    const FORMATS: &str = "pub const MIN_SERVING_FORMAT: u8 = 9;\npub const OLD: u8 = 9;\n";

    fn count(table: &str, path: &str, text: &str) -> usize {
        breaches(table, &[SourceFile { path: format!("crates/{path}"), text: text.to_owned() }]).len()
    }

    #[test]
    fn only_a_check_of_an_old_format_outside_the_state_machines_is_reported() {
        let table = format!("{FORMATS}pub const NEW: u8 = 10;\n");
        for (text, expected) in [
            ("if groups.can_write_format(formats::OLD) {", 1),
            ("if state.format_version_in_use() < rollcall_types::formats::OLD {", 1),
            ("formats::OLD.. => Ok(()),", 1),
            ("if state.format_version_in_use() >= 8 {", 1),
            ("if groups.can_write_format(formats::NEW) {", 0),
            ("if version < formats::MIN_SERVING_FORMAT {", 0),
            ("payload::encode_as(formats::OLD, &request)", 0),
            ("Change::Put(_) => formats::OLD,", 0),
        ] {
            assert_eq!(count(&table, "mqtt/broker/src/a.rs", text), expected, "{text}");
            assert_eq!(count(&table, "state/cluster/src/a.rs", text), 0, "{text}");
        }
    }

    #[test]
    fn a_compat_module_needs_a_newer_format() {
        let path = "mqtt/broker/src/compat/mod.rs";

        assert_eq!(count(FORMATS, path, ""), 1);
        assert_eq!(count(&format!("{FORMATS}pub const NEW: u8 = 10;\n"), path, ""), 0);
        assert_eq!(count(FORMATS, "state/presence/src/compat.rs", ""), 0);
    }
}
