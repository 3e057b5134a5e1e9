//! Sets `ROLLCALL_LONG_VERSION` to the version, followed by the commit if it is known, and orders the program's code.

use std::path::Path;
use std::process::Command;
use std::{env, fs, io};

/// Names the commit where there is no Git checkout, such as in an image build.
const COMMIT_VARIABLE: &str = "ROLLCALL_COMMIT";
/// Relative to this crate, where Cargo runs the script.
const WORKSPACE: &str = "../../..";
const HOT_FUNCTIONS: &str = "hot-functions.txt";

fn main() -> io::Result<()> {
    println!("cargo::rerun-if-env-changed={COMMIT_VARIABLE}");
    let given = env::var(COMMIT_VARIABLE).ok().filter(|commit| !commit.is_empty());
    let suffix = given.or_else(checked_out_commit).map(|commit| format!(" ({commit:.8})")).unwrap_or_default();
    println!("cargo::rustc-env=ROLLCALL_LONG_VERSION={}{suffix}", env!("CARGO_PKG_VERSION"));

    if is_release_with_default_linker() { place_hot_functions_together() } else { Ok(()) }
}

/// Other linkers, such as mold, reject the script.
fn is_release_with_default_linker() -> bool {
    let variable = |name| env::var(name).unwrap_or_default();

    variable("PROFILE") == "release"
        && variable("TARGET").ends_with("-linux-gnu")
        && variable("RUSTC_LINKER").is_empty()
        && !variable("CARGO_ENCODED_RUSTFLAGS").contains("link")
}

/// Scattered over the program, a message's functions take more pages than the processor's TLB holds. Each miss is
/// expensive in a virtual machine.
fn place_hot_functions_together() -> io::Result<()> {
    println!("cargo::rerun-if-changed={HOT_FUNCTIONS}");
    let patterns = fs::read_to_string(HOT_FUNCTIONS)?;
    let sections = patterns.lines().filter(|line| !line.starts_with('#')).map(|one| format!("*(.text.{one})\n"));

    let script = Path::new(&env::var_os("OUT_DIR").unwrap_or_default()).join("hot-functions.ld");
    fs::write(
        &script,
        format!("SECTIONS {{ .text.hot : {{\n{}}} }} INSERT BEFORE .text;", String::from_iter(sections)),
    )?;
    println!("cargo::rustc-link-arg-bins=-T{}", script.display());
    Ok(())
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
