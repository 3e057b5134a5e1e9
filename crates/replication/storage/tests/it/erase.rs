//! Erasing a replica that has moved away: what goes, what stays, and what a crash in between leaves.

use crate::logs::{append, copy_directory, entries, fast_directory, log_id, open, read_all, snapshot_meta, vote};
use bytes::Bytes;
use openraft::{RaftLogReader as _, storage::RaftLogStorage as _};
use rollcall_storage::Store;
use rollcall_types::GroupId;
use std::fs;

const PARTITION: GroupId = GroupId(1);
const INBOXES: GroupId = GroupId(100_000);

async fn fill(store: &Store, group: GroupId) {
    let (mut log, snapshots) = store.group(group).unwrap();
    log.save_vote(&vote(3, 2)).await.unwrap();
    append(&mut log, entries(3, 0..8)).await.unwrap();
    log.save_committed(Some(log_id(3, 6))).await.unwrap();
    snapshots.save(snapshot_meta(3, 4), b"state".to_vec()).await.unwrap();
    log.purge(log_id(3, 4)).await.unwrap();

    if group == INBOXES {
        log.save_excerpts(vec![(1, Bytes::from_static(b"message"))]).await.unwrap();
    }
}

async fn assert_erased(store: &Store, group: GroupId) {
    let (mut log, snapshots) = store.group(group).unwrap();
    assert_eq!(log.read_vote().await.unwrap(), Some(vote(3, 2)));
    assert_eq!(store.last_erased_log_id(group).unwrap(), Some(log_id(3, 7)));
    assert_eq!(log.get_log_state().await.unwrap().last_log_id, None);
    assert_eq!(log.read_committed().await.unwrap(), None);
    assert!(snapshots.load().await.unwrap().is_none());

    for index in 0..8 {
        assert_eq!(log.read_entry_or_excerpt(index).await.unwrap(), None, "{group}: entry {index}");
    }
}

#[tokio::test]
async fn an_erased_replica_keeps_only_its_vote_and_last_log_id_and_can_be_filled_again() {
    for group in [PARTITION, INBOXES] {
        let place = fast_directory();
        let store = open(place.path());
        fill(&store, group).await;
        let (_, of_stopped_instance) = store.group(group).unwrap();
        assert!(store.erase(group).await.unwrap());
        of_stopped_instance.save(snapshot_meta(3, 6), b"late".to_vec()).await.unwrap();
        assert_erased(&store, group).await;
        drop(store);

        let store = open(place.path());
        assert!(!store.erase(group).await.unwrap(), "a restart brings nothing back");
        assert_erased(&store, group).await;
        append(&mut store.group(group).unwrap().0, entries(1, 0..3)).await.unwrap();
        drop(store);

        let store = open(place.path());
        assert_eq!(read_all(&mut store.group(group).unwrap().0).await.unwrap(), entries(1, 0..3));
        assert!(store.erase(group).await.unwrap());
        assert_erased(&store, group).await;
    }
}

#[tokio::test]
async fn an_interrupted_erasure_leaves_the_whole_replica_or_none_of_it() {
    let before = fast_directory();
    let after = fast_directory();
    let store = open(after.path());
    fill(&store, INBOXES).await;
    drop(store);
    copy_directory(after.path(), before.path());
    open(after.path()).erase(INBOXES).await.unwrap();
    let [whole, erased] = [&before, &after].map(|place| place.path().join("snapshots/group-100000"));
    fs::rename(erased.join("erased"), whole.join("erasing")).unwrap();
    copy_directory(&whole, &erased);

    assert_erased(&open(after.path()), INBOXES).await;
    let store = open(before.path());
    let (mut log, snapshots) = store.group(INBOXES).unwrap();
    assert_eq!(read_all(&mut log).await.unwrap(), entries(3, 5..8));
    assert!(snapshots.load().await.unwrap().is_some());
}
