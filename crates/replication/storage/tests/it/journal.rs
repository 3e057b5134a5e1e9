//! The logs of inbox groups: what they keep beyond a purge, and how much disk they take.

use crate::logs::{
    append, entries, entry, fast_directory, log_id, open, open_with, read_all, sized_entry, snapshot_meta, vote,
};
use bytes::Bytes;
use openraft::{RaftLogReader as _, storage::RaftLogStorage as _};
use rollcall_storage::{EntryOrExcerpt, StoreConfig};
use rollcall_types::GroupId;
use std::{fs, path::Path};

const GROUP: GroupId = GroupId(100_000);
const OTHER: GroupId = GroupId(100_001);

fn journal_bytes(path: &Path) -> u64 {
    let files = fs::read_dir(path.join("journal")).unwrap();
    files.filter_map(|item| item.unwrap().metadata().ok()).map(|file| file.len()).sum()
}

#[tokio::test]
async fn the_journal_of_a_new_store_is_small() {
    let place = fast_directory();
    let store = open(place.path());
    append(&mut store.group(GroupId(1)).unwrap().0, entries(1, 0..3)).await.unwrap();
    append(&mut store.group(GROUP).unwrap().0, entries(1, 0..5)).await.unwrap();
    assert!((1..256 << 10).contains(&journal_bytes(place.path())));

    drop(store);
    assert_eq!(open(place.path()).last_log_indexes(), [(GroupId(1), 2), (GROUP, 4)].into());
}

#[tokio::test]
async fn appends_of_several_groups_that_are_ready_together_share_one_sync() {
    const ROUNDS: u64 = 50;

    let place = fast_directory();
    let store = open(place.path());
    let mut logs: Vec<_> = (0..6).map(|group| store.group(GroupId(GROUP.0 + group)).unwrap().0).collect();
    for index in 0..ROUNDS {
        let appends = logs.iter_mut().map(|log| append(log, vec![sized_entry(1, index, 20_000)]));
        futures_util::future::try_join_all(appends).await.unwrap();
    }

    // The writer also looks by itself now and then.
    assert!(store.commit_count() < ROUNDS * 5 / 4, "{} syncs", store.commit_count());
}

#[tokio::test]
async fn purged_entries_and_excerpts_outlive_a_restart_and_truncated_entries_do_not() {
    let place = fast_directory();
    let store = open(place.path());
    let (mut log, snapshots) = store.group(GROUP).unwrap();
    let excerpt = Bytes::from_static(b"needed");
    append(&mut log, entries(1, 0..8)).await.unwrap();
    log.truncate_after(Some(log_id(1, 3))).await.unwrap();
    append(&mut log, entries(2, 4..6)).await.unwrap();
    log.save_excerpts(vec![(1, excerpt.clone()), (3, excerpt.clone()), (90, excerpt.clone())]).await.unwrap();
    assert_eq!(log.read_entry_or_excerpt(3).await.unwrap(), Some(EntryOrExcerpt::Excerpt(excerpt.clone())));
    snapshots.save(snapshot_meta(1, 2), Vec::new()).await.unwrap();
    log.purge(log_id(1, 2)).await.unwrap();
    log.save_committed(Some(log_id(2, 4))).await.unwrap();
    drop(store);

    let store = open(place.path());
    let (mut log, _) = store.group(GROUP).unwrap();
    assert_eq!(read_all(&mut log).await.unwrap(), [entry(1, 3), entry(2, 4), entry(2, 5)]);
    assert_eq!(log.read_committed().await.unwrap(), Some(log_id(2, 4)));
    assert_eq!(log.read_entry_or_excerpt(0).await.unwrap(), Some(EntryOrExcerpt::Entry(entry(1, 0))));
    assert_eq!(log.read_entry_or_excerpt(1).await.unwrap(), Some(EntryOrExcerpt::Excerpt(excerpt)));
    assert_eq!(log.read_entry_or_excerpt(6).await.unwrap(), None);
    assert!(log.has_excerpt(90) && !log.has_excerpt(2));
    log.release_archived(&[0]);
    assert_eq!(log.read_entry_or_excerpt(0).await.unwrap(), None);
    assert_eq!(log.list_archived(0, 10).iter().map(|(index, _)| *index).collect::<Vec<_>>(), [1, 2]);
}

#[tokio::test]
async fn the_disk_stays_bounded_beside_old_needed_entries_and_a_group_that_never_purges() {
    let place = fast_directory();
    let config =
        StoreConfig { segment_bytes: 32 << 10, compaction_threshold_bytes: 128 << 10, ..StoreConfig::default() };
    let store = open_with(place.path(), config);
    let (mut idle, _) = store.group(OTHER).unwrap();
    idle.save_vote(&vote(7, 2)).await.unwrap();
    append(&mut idle, entries(7, 0..3)).await.unwrap();

    let (mut log, snapshots) = store.group(GROUP).unwrap();
    snapshots.save(snapshot_meta(1, 2000), Vec::new()).await.unwrap();
    for index in 0..2000 {
        append(&mut log, vec![sized_entry(1, index, 2000)]).await.unwrap();
        log.purge(log_id(1, index)).await.unwrap();
        let archived = log.list_archived(0, 100).into_iter().map(|(index, _)| index);
        log.release_archived(&archived.filter(|index| index % 100 != 0).collect::<Vec<_>>());
        assert!(journal_bytes(place.path()) < 256 << 10, "at entry {index}");
    }

    drop(store);

    let store = open(place.path());
    let [log, mut idle] = [GROUP, OTHER].map(|group| store.group(group).unwrap().0);
    for index in (0..2000).step_by(100) {
        assert_eq!(
            log.read_entry_or_excerpt(index).await.unwrap(),
            Some(EntryOrExcerpt::Entry(sized_entry(1, index, 2000)))
        );
    }
    assert_eq!(idle.read_vote().await.unwrap(), Some(vote(7, 2)));
    assert_eq!(read_all(&mut idle).await.unwrap(), entries(7, 0..3));
}

#[tokio::test]
async fn a_record_that_is_damaged_while_the_node_runs_fails_the_whole_store() {
    let place = fast_directory();
    let store = open_with(place.path(), StoreConfig { group_cache_bytes: 0, ..StoreConfig::default() });
    let [mut log, mut partition] = [GROUP, GroupId(1)].map(|group| store.group(group).unwrap().0);
    append(&mut log, entries(1, 0..1)).await.unwrap();

    let path = place.path().join("journal/segment-000000000000");
    let mut bytes = fs::read(&path).unwrap();
    bytes[30] ^= 1;
    fs::write(&path, bytes).unwrap();
    assert!(log.read_entry_or_excerpt(0).await.is_err());

    let reason = store.health().unwrap_err();
    assert!(reason.contains("the log of inboxes-0 is damaged at index 0"), "{reason}");
    assert!(reason.contains("empty the data directory") && reason.contains("never restore an older copy"), "{reason}");
    assert!(partition.save_vote(&vote(1, 1)).await.is_err());
}
