//! Validates log filter directives: a default level and per-module levels.
//!
//! `EnvFilter` treats an unknown word as a module name. The typo `wran` would enable a module that does not exist and
//! disable all other logging, including errors. So each directive is validated here first.

use std::str::FromStr;
use tracing_subscriber::filter::LevelFilter;

/// The level for modules that no directive covers.
const DEFAULT_LEVEL: &str = "info";

/// The released and the current log target of code that has moved.
const MOVED_TARGETS: [(&str, &str); 12] = [
    ("rollcall_contracts::resources", "rollcall_resources::resource"),
    ("rollcall_http_gateway::management", "rollcall_management"),
    ("rollcall_mesh::relay", "rollcall_mesh::links::relay"),
    ("rollcall_mesh::transport::endpoint", "rollcall_mesh::server::endpoint"),
    ("rollcall_mesh::transport::listen", "rollcall_mesh::server::listen"),
    ("rollcall_node", "rollcall_operations"),
    ("rollcall_raft::groups::erasure", "rollcall_raft::hosting::erasure"),
    ("rollcall_raft::groups::hosting", "rollcall_raft::hosting::partitions"),
    ("rollcall_raft::groups::inbox_hosting", "rollcall_raft::hosting::inbox_groups"),
    ("rollcall_raft::inboxes::proposer", "rollcall_raft::groups::inbox_proposer"),
    ("rollcall_raft::inboxes::storage", "rollcall_raft::groups::inbox_storage"),
    ("rollcall_raft::writes::proposer", "rollcall_raft::groups::proposer"),
];

/// Validates the directives and prepends the default level and the directives for moved code. Returns an error message
/// if there are no directives or one lacks a valid level.
pub(crate) fn normalize(directives: &str) -> Result<String, String> {
    let given: Vec<&str> = directives.split(',').map(str::trim).filter(|directive| !directive.is_empty()).collect();
    if given.is_empty() {
        return Err("the value is empty; use error, warn, info, debug or trace".to_owned());
    }

    for directive in &given {
        // A directive is `target=level` or just a level. A target may be a span with fields, which also contain `=`.
        let level = directive.rsplit(['=', ']']).next().unwrap_or(directive);
        if level.is_empty() || LevelFilter::from_str(level).is_err() {
            return Err(format!(
                "{directive:?} has no valid level; use error, warn, info, debug, trace, or directives such as \
                 info,rollcall_raft=debug"
            ));
        }
    }

    // Of two directives for one target the later applies, so the user's own come last.
    let mut all = vec![DEFAULT_LEVEL.to_owned()];
    all.extend(for_moved_code(&given));
    all.push(given.join(","));
    Ok(all.join(","))
}

/// Repeats each directive that selects a released target for the current one. A directive selects by prefix.
fn for_moved_code(given: &[&str]) -> Vec<String> {
    let mut targeted: Vec<(&str, &str)> =
        given.iter().filter_map(|directive| Some(directive.split_at(directive.find(['[', '='])?))).collect();

    // Several prefixes can yield the same target, and the longest must apply.
    targeted.sort_by_key(|(target, _)| target.len());

    let mut added = Vec::new();
    for (target, rest) in targeted {
        for (released, current) in MOVED_TARGETS {
            if let Some(module) = target.strip_prefix(released) {
                added.push(format!("{current}{module}{rest}"));
            } else if released.starts_with(target) && !current.starts_with(target) {
                added.push(format!("{current}{rest}"));
            }
        }
    }

    added
}

#[cfg(test)]
mod tests {
    use super::normalize;

    #[test]
    fn a_released_target_also_selects_the_code_that_moved() {
        for (given, added) in [
            ("rollcall_node=debug", "rollcall_operations=debug,"),
            ("rollcall_node::backup[span]=off", "rollcall_operations::backup[span]=off,"),
            ("rollcall_node=debug,rollcall_operations=warn", "rollcall_operations=debug,"),
            ("rollcall_contracts=debug", "rollcall_resources::resource=debug,"),
            (
                "rollcall_http_gateway::management=off,rollcall_http=debug",
                "rollcall_management=debug,rollcall_management=off,",
            ),
            ("rollcall_raft::writes=debug", "rollcall_raft::groups::proposer=debug,"),
            ("rollcall_http_gateway::admin=debug", ""),
            ("rollcall=debug,rollcall_mesh=trace", ""),
        ] {
            assert_eq!(normalize(given), Ok(format!("info,{added}{given}")));
        }
    }

    #[test]
    fn directives_require_a_level_and_get_a_default_level() {
        for (directives, wanted) in [
            ("warn", "info,warn"),
            ("DEBUG", "info,DEBUG"),
            ("off", "info,off"),
            ("rollcall_raft=debug", "info,rollcall_raft=debug"),
            (" info , rollcall_raft=debug,", "info,info,rollcall_raft=debug"),
            ("error,[connect{client=a}]=trace", "info,error,[connect{client=a}]=trace"),
        ] {
            assert_eq!(normalize(directives).as_deref(), Ok(wanted));
        }

        for wrong in [
            "",
            " ",
            ",",
            "wran",
            "loud",
            "info,wran",
            "rollcall_raft",
            "rollcall_raft=",
            "rollcall_raft=loud",
            "[connect]",
        ] {
            assert!(normalize(wrong).is_err(), "{wrong:?}");
        }
    }
}
