//! Skips tests that need Linux on other systems. The scripts beside this crate build for those systems.

#![forbid(unsafe_code)]

use std::io::Write as _;

/// Returns true on Linux. Elsewhere, prints that the current test is left out for lack of `need`.
#[must_use]
pub fn linux_provides(need: &str) -> bool {
    let is_linux = cfg!(target_os = "linux");
    if !is_linux {
        let thread = std::thread::current();
        let test = thread.name().unwrap_or("a test");
        // The test runner captures the printing macros, but not the handle.
        drop(writeln!(std::io::stderr(), "\n*** LEFT OUT: {test}: needs Linux for {need} ***\n"));
    }

    is_linux
}
