//! Detects test filters that match no test. Cargo reports success for them, so a rename would silently drop a check.

use std::process::{Command, Stdio};

/// Lists the tests that the `cargo test` arguments select, and returns an error if a filter matches none of them.
pub(crate) fn check(mut cargo: Command, arguments: &[String], filters: &[String]) -> Result<(), String> {
    cargo.args(arguments.iter().take_while(|argument| *argument != "--")).args(["--quiet", "--", "--list"]);
    let output = cargo.stderr(Stdio::inherit()).output().map_err(|error| format!("cannot list the tests: {error}"))?;
    if !output.status.success() {
        return Err(format!("cannot list the tests: {}", output.status));
    }

    match unmatched(&String::from_utf8_lossy(&output.stdout), filters).as_slice() {
        [] => Ok(()),
        missing => Err(format!("no test matches `{}`", missing.join("`, `"))),
    }
}

fn unmatched<'a>(listing: &str, filters: &'a [String]) -> Vec<&'a str> {
    let names: Vec<&str> = listing.lines().filter_map(|line| line.strip_suffix(": test")).collect();
    filters.iter().map(String::as_str).filter(|filter| !names.iter().any(|name| name.contains(*filter))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_filter_must_match_a_test_name() {
        let listing = "leases::expire: test\nwills::publish: test\n\n2 tests, 0 benchmarks\n";
        let filters = ["leases::", "renamed", "publish", "test"].map(str::to_owned);
        assert_eq!(unmatched(listing, &filters), ["renamed", "test"]);
    }

    #[test]
    fn an_empty_or_failed_listing_is_an_error() {
        let filters = ["leases".to_owned()];
        assert_eq!(check(Command::new("true"), &[], &filters).unwrap_err(), "no test matches `leases`");
        assert!(check(Command::new("false"), &[], &filters).unwrap_err().starts_with("cannot list the tests"));
    }
}
