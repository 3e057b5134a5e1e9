//! Validates log filter directives: a default level and per-module levels.
//!
//! `EnvFilter` treats an unknown word as a module name. The typo `wran` would enable a module that does not exist and
//! disable all other logging, including errors. So each directive is validated here first.

use std::str::FromStr;
use tracing_subscriber::filter::LevelFilter;

/// The level for modules that no directive covers.
const DEFAULT_LEVEL: &str = "info";

/// Validates the directives and prepends the default level. Returns an error message if there are no directives or one
/// lacks a valid level.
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
    Ok(format!("{DEFAULT_LEVEL},{}", given.join(",")))
}

#[cfg(test)]
mod tests {
    use super::normalize;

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
