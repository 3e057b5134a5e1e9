//! The program of an earlier revision, built from the repository's own history, for the upgrade drill.
//!
//! What it takes stays under `target/upgrade/`: a folder for each revision with its sources and its program, and one in which
//! cargo keeps the libraries that revisions share.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// Where everything of this module lies.
const FOLDER: &str = "target/upgrade";
/// Lists the revisions that are taken when none is given.
const PREVIOUS_RELEASE: &str = "tests/cluster/previous-release";

/// The given revision, or else all releases, the newest first. Runs in the repository's root.
///
/// # Errors
/// A sentence that says what to do.
pub(crate) fn revisions(given: Option<String>) -> Result<Vec<String>, String> {
    if let Some(revision) = given {
        return Ok(vec![revision]);
    }
    let releases = releases(&std::fs::read_to_string(PREVIOUS_RELEASE).map_err(|e| of(PREVIOUS_RELEASE, &e))?);
    if releases.is_empty() { Err(format!("{PREVIOUS_RELEASE} names no revision")) } else { Ok(releases) }
}

/// Builds the program of a revision, or finds the one that was built before. Runs in the repository's root.
///
/// # Errors
/// A sentence that says what to do.
pub(crate) fn program(named: &str) -> Result<PathBuf, String> {
    let commit = commit_of(named)?;
    let here = std::env::current_dir().map_err(|error| format!("the current folder: {error}"))?.join(FOLDER);
    let folder = here.join(&commit);
    let program = folder.join("rollcall");
    if program.is_file() {
        println!("xtask: the program of {named} was built before: {}", program.display());
        return Ok(program);
    }
    println!("xtask: building the program of {named} ({commit})");
    let sources = folder.join("sources");
    unpack(&commit, &sources)?;
    let built = here.join("built");
    let status = Command::new(super::step::cargo())
        .current_dir(&sources)
        .args(["build", "--locked", "--package", "rollcall-server", "--bin", "rollcall", "--target-dir"])
        .arg(&built)
        .status();
    if !status.is_ok_and(|status| status.success()) {
        return Err(format!("the program of {named} could not be built in {}", sources.display()));
    }
    std::fs::copy(built.join("debug/rollcall"), &program)
        .map_err(|error| of(&program.display().to_string(), &error))?;
    Ok(program)
}

fn of(file: &str, error: &std::io::Error) -> String {
    format!("{file}: {error}")
}

/// The lines that are not comments.
fn releases(text: &str) -> Vec<String> {
    text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#')).map(str::to_owned).collect()
}

fn commit_of(revision: &str) -> Result<String, String> {
    let found =
        Command::new("git").args(["rev-parse", "--verify", "--quiet"]).arg(format!("{revision}^{{commit}}")).output();
    match found {
        Ok(output) if output.status.success() => Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned()),
        Ok(_) => Err(format!("{revision} is not in this history; in a shallow clone, `git fetch --unshallow --tags`")),
        Err(error) => Err(format!("git: {error}")),
    }
}

/// Lays the files of a commit into a folder, which may be there from a run that was ended.
fn unpack(commit: &str, folder: &Path) -> Result<(), String> {
    std::fs::create_dir_all(folder).map_err(|error| of(&folder.display().to_string(), &error))?;
    let failed = |error: std::io::Error| format!("unpacking {commit}: {error}");
    let mut archive =
        Command::new("git").args(["archive", "--format=tar", commit]).stdout(Stdio::piped()).spawn().map_err(failed)?;
    let Some(bytes) = archive.stdout.take() else { return Err(format!("unpacking {commit}: git gives nothing")) };
    let unpacked = Command::new("tar").arg("-x").arg("-C").arg(folder).stdin(bytes).status().map_err(failed)?;
    let archived = archive.wait().map_err(failed)?;
    if unpacked.success() && archived.success() { Ok(()) } else { Err(format!("unpacking {commit} failed")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_line_that_is_not_a_comment_names_a_release() {
        assert_eq!(releases("# a\n\n v0.2.0 \nv0.1.0\n"), ["v0.2.0", "v0.1.0"]);
        assert!(releases("# a\n").is_empty());
    }
}
