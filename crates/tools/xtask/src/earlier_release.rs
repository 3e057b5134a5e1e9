//! Builds the `rollcall` binary of an earlier revision from the git history, for the upgrade tests.
//!
//! Results are cached in `target/upgrade/`: one directory per revision with its sources and binary, and one cargo
//! target directory that all revisions share.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

const CACHE_DIR: &str = "target/upgrade";
/// The file that lists the revisions to test if none is given.
const RELEASES_FILE: &str = "tests/cluster/previous-release";

/// Returns the revision of the given release or commit, or else of all listed releases, newest first. Must run in the
/// repository root.
pub(crate) fn revisions(given: Option<String>) -> Result<Vec<String>, String> {
    let listed = std::fs::read_to_string(RELEASES_FILE).map_err(|e| file_error(RELEASES_FILE, &e))?;
    let releases = select_revisions(&listed, given.as_deref());
    if releases.is_empty() { Err(format!("{RELEASES_FILE} lists no revision")) } else { Ok(releases) }
}

/// Returns the path of a revision's binary, and builds it unless it is cached. Must run in the repository root.
pub(crate) fn build_binary(named: &str) -> Result<PathBuf, String> {
    let commit = resolve_commit(named)?;
    let here =
        std::env::current_dir().map_err(|error| format!("cannot get the current directory: {error}"))?.join(CACHE_DIR);
    let folder = here.join(&commit);
    let program = folder.join("rollcall");
    if program.is_file() {
        println!("xtask: using the cached binary of {named}: {}", program.display());
        return Ok(program);
    }

    println!("xtask: building the binary of {named} ({commit})");
    let sources = folder.join("sources");
    unpack(&commit, &sources)?;

    let built = here.join("built");
    let status = Command::new(super::step::cargo_path())
        .current_dir(&sources)
        .args(["build", "--locked", "--package", "rollcall-server", "--bin", "rollcall", "--target-dir"])
        .arg(&built)
        .status();
    if !status.is_ok_and(|status| status.success()) {
        return Err(format!("cannot build the binary of {named} in {}", sources.display()));
    }

    std::fs::copy(built.join("debug/rollcall"), &program)
        .map_err(|error| file_error(&program.display().to_string(), &error))?;
    Ok(program)
}

fn file_error(file: &str, error: &std::io::Error) -> String {
    format!("{file}: {error}")
}

/// Selects from lines of `VERSION COMMIT`. A name that is not a listed version is left for Git to resolve.
fn select_revisions(listed: &str, given: Option<&str>) -> Vec<String> {
    let mut releases = listed.lines().filter(|line| !line.starts_with('#')).filter_map(|line| line.split_once(' '));
    let Some(name) = given else {
        return releases.map(|(_, commit)| commit.to_owned()).collect();
    };
    let release = releases.find(|(version, _)| *version == name.trim_start_matches('v'));
    vec![release.map_or(name, |(_, commit)| commit).to_owned()]
}

fn resolve_commit(revision: &str) -> Result<String, String> {
    let found =
        Command::new("git").args(["rev-parse", "--verify", "--quiet"]).arg(format!("{revision}^{{commit}}")).output();
    match found {
        Ok(output) if output.status.success() => Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned()),
        Ok(_) => {
            Err(format!("revision {revision} was not found; in a shallow clone, run `git fetch --unshallow --tags`"))
        }
        Err(error) => Err(format!("git: {error}")),
    }
}

/// Extracts the files of a commit into `folder`, which may already exist from an interrupted run.
fn unpack(commit: &str, folder: &Path) -> Result<(), String> {
    std::fs::create_dir_all(folder).map_err(|error| file_error(&folder.display().to_string(), &error))?;

    let failed = |error: std::io::Error| format!("unpacking {commit}: {error}");
    let mut archive =
        Command::new("git").args(["archive", "--format=tar", commit]).stdout(Stdio::piped()).spawn().map_err(failed)?;
    let Some(bytes) = archive.stdout.take() else {
        return Err(format!("unpacking {commit}: cannot read the output of git archive"));
    };

    let unpacked = Command::new("tar").arg("-x").arg("-C").arg(folder).stdin(bytes).status().map_err(failed)?;
    let archived = archive.wait().map_err(failed)?;
    if unpacked.success() && archived.success() { Ok(()) } else { Err(format!("unpacking {commit} failed")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn release_numbers_resolve_to_commits_without_tags() {
        let listed = "# a comment\n\n0.2.0 bbb\n0.1.0 aaa\n";
        assert_eq!(select_revisions(listed, None), ["bbb", "aaa"]);
        for (given, revision) in [("0.1.0", "aaa"), ("v0.2.0", "bbb"), ("HEAD~1", "HEAD~1")] {
            assert_eq!(select_revisions(listed, Some(given)), [revision]);
        }
        assert!(select_revisions("# a comment\n", None).is_empty());
    }
}
