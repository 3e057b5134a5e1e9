//! Converts the data directories that the releases have written, and cuts the power at each step.

#![allow(clippy::unwrap_used, clippy::expect_used)]

use super::convert;
use crate::{
    config::StoreConfig,
    directory::DataDirectory,
    error::StoreError,
    journal,
    log_store::LogStore,
    raft_types::{Entry, LogId, Vote},
    stopped::StoppedDirectory,
    store::{Store, recover_database},
};
use openraft::{RaftLogReader as _, storage::RaftLogStorage as _};
use rollcall_types::GroupId;
use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    process::Command,
};
use tempfile::TempDir;

const RELEASES: [&str; 6] = ["0.1.0", "0.2.0", "0.3.0", "0.4.0", "0.5.0", "0.6.0"];
const PARTITIONS: [GroupId; 3] = [GroupId(1), GroupId(2), GroupId(3)];
const SEGMENT: &str = "journal/segment-000000000000";

type Files = BTreeMap<PathBuf, Vec<u8>>;

#[derive(Clone, Debug, PartialEq)]
struct Contents {
    entries: Vec<Entry>,
    vote: Option<Vote>,
    purged: Option<LogId>,
    committed: Option<LogId>,
}

async fn contents(log: &mut LogStore) -> Contents {
    Contents {
        entries: log.try_get_log_entries(0..).await.unwrap(),
        vote: log.read_vote().await.unwrap(),
        purged: log.get_log_state().await.unwrap().last_purged_log_id,
        committed: log.read_committed().await.unwrap(),
    }
}

fn open(path: &Path) -> Result<Store, StoreError> {
    Store::open(&DataDirectory::open(path).unwrap(), StoreConfig::default())
}

async fn read_logs(path: &Path) -> BTreeMap<GroupId, Contents> {
    let store = open(path).unwrap();

    let mut logs = BTreeMap::new();
    for group in store.groups() {
        logs.insert(group, contents(&mut store.group(group).unwrap().0).await);
    }

    logs
}

fn read_files(root: &Path) -> Files {
    let mut files = Files::new();
    let mut folders = vec![root.to_owned()];
    while let Some(folder) = folders.pop() {
        for item in fs::read_dir(folder).unwrap() {
            let path = item.unwrap().path();
            if path.is_dir() {
                folders.push(path);
            } else if let Ok(bytes) = fs::read(&path) {
                files.insert(path.strip_prefix(root).unwrap().to_owned(), bytes);
            }
        }
    }

    files
}

fn directory_with(files: &Files) -> TempDir {
    let folder = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap();
    for (name, bytes) in files {
        let path = folder.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, bytes).unwrap();
    }

    folder
}

/// Returns `files` with everything under `prefix` taken from `other`.
fn mixed(files: &Files, prefix: &str, other: &Files) -> Files {
    let kept = files.iter().filter(|(name, _)| !name.starts_with(prefix));
    let taken = other.iter().filter(|(name, _)| name.starts_with(prefix));
    kept.chain(taken).map(|(name, bytes)| (name.clone(), bytes.clone())).collect()
}

/// Returns the states that a power cut during the journal's writes between `before` and `after` can leave.
fn torn_journals(before: &Files, after: &Files) -> Vec<Files> {
    let Some(old) = before.get(Path::new(SEGMENT)) else { return Vec::new() };
    let new = &after[Path::new(SEGMENT)];
    let is_written = |at: &usize| new[*at] != old.get(*at).copied().unwrap_or(0);
    let Some(first) = (0..new.len()).find(is_written) else { return Vec::new() };
    let last = (0..new.len()).rfind(is_written).unwrap();

    let mut states = Vec::new();
    for length in [first + 1, first.midpoint(last), last, new.len()] {
        let mut files = before.clone();
        files.insert(PathBuf::from(SEGMENT), new[..length].to_vec());
        states.push(files);
    }

    states
}

/// Converts a directory of the release, and returns its files before that and after each step.
fn steps_of_a_conversion(release: &str) -> Vec<Files> {
    let folder = directory_with(&Files::new());
    let archive = format!("../../../tests/cluster/releases/{release}/n1.tar.gz");
    assert!(Command::new("tar").args(["-xzf", &archive, "-C"]).arg(folder.path()).status().unwrap().success());

    let mut steps = vec![read_files(folder.path())];
    let directory = DataDirectory::open(folder.path()).unwrap();
    assert_eq!(directory.needs_conversion(), release != "0.6.0");

    let config = StoreConfig::default();
    let recovered = recover_database(&directory, &folder.path().join("db"), &config).unwrap();
    let mut journal = journal::recovery::open(&directory, &config).unwrap();

    let mut take_files = || steps.push(read_files(folder.path()));
    take_files();

    let mut flush = || Ok(recovered.database.flush().map(drop)?);
    convert(&directory, &recovered.partitions, &mut journal, &mut flush, &mut take_files).unwrap();
    assert!(!directory.needs_conversion());

    steps
}

/// Checks the logs against a reader that converts nothing.
fn assert_stored(files: &Files, expected: &BTreeMap<GroupId, Contents>) {
    let folder = directory_with(files);
    let scratch = directory_with(&Files::new());
    let directory = StoppedDirectory::open(folder.path(), scratch.path()).unwrap();

    for group in PARTITIONS {
        let replica = directory.replica(group);
        let mut last = expected[&group].purged;
        for stored in &expected[&group].entries {
            assert_eq!(replica.entry_after(last).as_ref(), Some(stored));
            last = Some(stored.log_id);
        }

        assert!(last.is_some() && expected[&group].vote.is_some() && expected[&group].committed.is_some());
        assert_eq!(replica.entry_after(last), None);
        assert_eq!(replica.loss_after(last), None);
    }

    assert!(directory.damage().is_empty(), "{:?}", directory.damage());
}

#[tokio::test]
async fn a_power_cut_at_any_step_loses_nothing_and_the_conversion_then_completes() {
    for release in RELEASES {
        let steps = steps_of_a_conversion(release);
        let expected = read_logs(directory_with(steps.last().unwrap()).path()).await;
        steps.iter().for_each(|files| assert_stored(files, &expected));

        let mut crashes = steps.clone();
        for [before, after] in steps.array_windows() {
            crashes.extend(torn_journals(before, after));
        }

        for (number, files) in crashes.iter().enumerate() {
            let folder = directory_with(files);
            assert!(read_logs(folder.path()).await == expected, "{release}, crash {number}");

            // The second start reads only the journal.
            assert!(read_logs(folder.path()).await == expected, "{release}, after crash {number}");
        }
    }
}

#[test]
fn a_directory_that_an_earlier_release_accepts_has_no_part_of_the_copy() {
    let steps = steps_of_a_conversion("0.5.0");
    let journal = |files: &Files| mixed(&Files::new(), "journal/", files);

    // The first two steps are before the conversion.
    let copying = steps.iter().skip(2).find(|files| journal(files) != journal(&steps[1])).unwrap();
    assert!(!DataDirectory::open(directory_with(copying).path()).unwrap().needs_conversion());
}

#[test]
fn the_loss_of_either_store_is_detected_after_the_conversion() {
    let steps = steps_of_a_conversion("0.5.0");
    let converted = steps.last().unwrap();
    let lost = Files::new();

    let journal_from = |other: &Files| mixed(&mixed(converted, "journal", other), "journal-witness", other);
    let mut damaged = vec![journal_from(&lost), journal_from(&steps[2])];
    damaged.extend(["db", "witness", "journal", "journal-witness"].map(|name| mixed(converted, name, &lost)));

    for (number, files) in damaged.iter().enumerate() {
        let folder = directory_with(files);
        assert!(open(folder.path()).is_err(), "case {number}");
    }

    let folder = directory_with(&damaged[0]);
    let scratch = directory_with(&lost);
    let directory = StoppedDirectory::open(folder.path(), scratch.path()).unwrap();
    let replica = directory.replica(PARTITIONS[0]);
    let (snapshot, _) = replica.snapshot(&mut Vec::new()).unwrap().unwrap();
    assert!(replica.loss_after(snapshot.last_log_id).is_some());
}
