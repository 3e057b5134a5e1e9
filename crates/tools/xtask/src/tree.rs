//! Fingerprints the git work tree, to check that a read-only command changed no files.

use std::process::Command;

/// Returns the output of `git status` and `git diff`. Without git, as in an unpacked archive, the result is empty and
/// no change is detected.
pub(crate) fn fingerprint() -> String {
    let git = |arguments: &[&str]| {
        let output = Command::new("git").args(arguments).output();
        output.map(|output| String::from_utf8_lossy(&output.stdout).into_owned()).unwrap_or_default()
    };
    git(&["status", "--porcelain", "--untracked-files=all"]) + &git(&["diff", "HEAD"])
}
