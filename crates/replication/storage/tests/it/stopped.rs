//! Reading the data directory of a stopped node.

use crate::logs::{append, entries, fast_directory, log_id, open, open_with, snapshot_meta};
use rollcall_storage::{DataDirectory, Entry, StoppedDirectory, StoppedDirectoryError, StoreConfig};
use rollcall_types::GroupId;
use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};
use tempfile::TempDir;

const CLUSTER: GroupId = GroupId::CLUSTER;
const INBOXES: GroupId = GroupId(100_000);
const ENTRIES: u64 = 20;

/// Returns a directory whose groups have a snapshot at index 4, and whose journal has several segments.
async fn written() -> TempDir {
    let directory = fast_directory();
    let store = open_with(directory.path(), StoreConfig { segment_bytes: 500, ..StoreConfig::default() });

    for group in [CLUSTER, INBOXES] {
        let (mut log, snapshots) = store.group(group).unwrap();
        for index in 0..ENTRIES {
            append(&mut log, entries(1, [index])).await.unwrap();
        }
        snapshots.save(snapshot_meta(1, 4), b"state".to_vec()).await.unwrap();
    }

    directory
}

/// Returns the readable entries from the start of the log, and whether acknowledged ones are lost.
fn read(directory: &StoppedDirectory, group: GroupId) -> (Vec<Entry>, bool) {
    let replica = directory.replica(group);
    let mut entries: Vec<Entry> = Vec::new();
    while let Some(entry) = replica.entry_after(entries.last().map(|last| last.log_id)) {
        entries.push(entry);
    }

    let has_lost = replica.loss_after(entries.last().map(|last| last.log_id)).is_some();
    (entries, has_lost)
}

fn files(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    for path in fs::read_dir(directory).unwrap().map(|item| item.unwrap().path()) {
        if path.is_dir() {
            found.extend(files(&path));
        } else {
            found.insert(path.clone(), fs::read(path).unwrap());
        }
    }

    found
}

#[tokio::test]
async fn reading_changes_nothing_and_leaves_no_copy() {
    let data = written().await;
    let scratch = fast_directory();
    let before = files(data.path());

    let directory = StoppedDirectory::open(data.path(), scratch.path()).unwrap();
    for group in [CLUSTER, INBOXES] {
        assert_eq!(read(&directory, group), (entries(1, 0..ENTRIES), false));

        let (meta, content) = directory.replica(group).snapshot(&mut Vec::new()).unwrap().unwrap();
        assert_eq!((meta.last_log_id, content), (Some(log_id(1, 4)), b"state".to_vec()));
    }

    assert!(directory.damage().is_empty(), "{:?}", directory.damage());
    assert!(DataDirectory::open(data.path()).is_err(), "a node started during the read");

    drop(directory);
    assert!(files(data.path()) == before);
    assert_eq!(fs::read_dir(scratch.path()).unwrap().count(), 0);
}

#[test]
fn a_wrong_path_and_a_running_node_are_rejected() {
    let volume = fast_directory();
    let data = volume.path().join("data");
    let _running = open(&data);

    let error = |path: &Path| StoppedDirectory::check(path).unwrap_err();
    assert!(matches!(error(&data), StoppedDirectoryError::InUse(_)));
    assert!(matches!(error(volume.path()), StoppedDirectoryError::ParentDirectory { .. }));
    assert!(matches!(error(&data.join("db")), StoppedDirectoryError::NotADataDirectory(_)));
    assert!(matches!(error(&data.join("absent")), StoppedDirectoryError::Read { .. }));
}

#[tokio::test]
async fn the_journal_is_read_beyond_a_damaged_record() {
    let data = written().await;
    let scratch = fast_directory();
    let segment = data.path().join("journal/segment-000000000000");
    let mut bytes = fs::read(&segment).unwrap();
    bytes[..8].fill(0xff);
    fs::write(segment, bytes).unwrap();

    let directory = StoppedDirectory::open(data.path(), scratch.path()).unwrap();
    let replica = directory.replica(INBOXES);
    let readable: Vec<Entry> = (0..ENTRIES).filter_map(|index| replica.entry(index)).collect();

    assert_eq!(readable, entries(1, 1..ENTRIES));
    assert!(directory.damage()[0].ends_with("of journal segment 0 are damaged"), "{:?}", directory.damage());
}

#[tokio::test]
async fn whichever_file_is_cut_the_result_is_a_prefix_and_a_loss_is_reported() {
    let data = written().await;
    let scratch = fast_directory();

    for (path, content) in files(data.path()) {
        fs::write(&path, &content[..content.len().min(100) / 2]).unwrap();
        let directory = StoppedDirectory::open(data.path(), scratch.path()).unwrap();

        for group in [CLUSTER, INBOXES] {
            let (found, has_lost) = read(&directory, group);
            assert_eq!(found, entries(1, 0..found.len() as u64), "{path:?}");
            assert!(has_lost || found.len() as u64 == ENTRIES, "{group} is silently cut after damage to {path:?}");
        }

        drop(directory);
        fs::write(&path, content).unwrap();
    }
}
