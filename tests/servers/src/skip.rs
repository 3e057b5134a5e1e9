//! Reports a test that cannot run because a server is not installed.

use std::io::Write as _;

/// Prints that `test` is skipped for lack of `need`. Panics instead if `ROLLCALL_SCENARIOS_ALL` is set.
pub(crate) fn report_skipped(test: &str, need: &str) {
    let is_required = std::env::var_os("ROLLCALL_SCENARIOS_ALL").is_some();
    assert!(!is_required, "{test} needs {need}, and ROLLCALL_SCENARIOS_ALL is set");
    // The test runner captures the printing macros, but not the handle.
    drop(writeln!(std::io::stderr(), "\n*** LEFT OUT: {test}: needs {need} ***\n"));
}
