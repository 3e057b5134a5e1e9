//! Sets `ROLLCALL_LONG_VERSION` to the version, followed by the commit if it is known.

use std::path::Path;
use std::process::Command;

/// Names the commit where there is no Git checkout, such as in an image build.
const COMMIT_VARIABLE: &str = "ROLLCALL_COMMIT";
/// Relative to this crate, where Cargo runs the script.
const WORKSPACE: &str = "../../..";

fn main() {
    println!("cargo::rerun-if-env-changed={COMMIT_VARIABLE}");
    let given = std::env::var(COMMIT_VARIABLE).ok().filter(|commit| !commit.is_empty());
    let suffix = given.or_else(checked_out_commit).map(|commit| format!(" ({commit:.8})")).unwrap_or_default();
    println!("cargo::rustc-env=ROLLCALL_LONG_VERSION={}{suffix}", env!("CARGO_PKG_VERSION"));
}

fn checked_out_commit() -> Option<String> {
    let commit = git(&["rev-parse", "--verify", "HEAD"])?;
    watch("HEAD");

    // The reflog also changes if the branch is packed, and so has no file of its own.
    watch("logs/HEAD");
    watch("reftable");

    if let Some(branch) = git(&["symbolic-ref", "HEAD"]) {
        watch(&branch);
    }

    Some(commit)
}

/// Reruns this script when a file in the Git directory changes. Watching a missing file would rerun it at every build.
fn watch(name: &str) {
    let path = git(&["rev-parse", "--git-path", name]).map(|path| Path::new(WORKSPACE).join(path));
    if let Some(path) = path.filter(|path| path.exists()) {
        println!("cargo::rerun-if-changed={}", path.display());
    }
}

fn git(arguments: &[&str]) -> Option<String> {
    // Without `--git-dir`, sources that are unpacked inside another repository would report its commit.
    let output = Command::new("git").current_dir(WORKSPACE).arg("--git-dir=.git").args(arguments).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
