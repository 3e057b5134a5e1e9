//! Backups over HTTP: who may have one, files that break off, and what becomes of a file that is sent.

use crate::fakes::{GOOD, Running, start};
use async_trait::async_trait;
use bytes::Bytes;
use rollcall_contracts::{
    BackupError, Backups, ChunkStream, RestoreError, RestoreOptions, RestoreSummary, Role, StreamTruncated,
};
use std::{
    collections::VecDeque,
    sync::{Mutex, atomic::Ordering},
};

type Piece = Result<Bytes, StreamTruncated>;

/// Gives the pieces it was told, and takes everything.
#[derive(Default)]
pub(crate) struct FakeBackups {
    pieces: Mutex<VecDeque<Piece>>,
    refusal: Mutex<Option<BackupError>>,
    restore_refusal: Mutex<Option<RestoreError>>,
    options: Mutex<Vec<RestoreOptions>>,
    /// What was sent, and by whom.
    taken: Mutex<Vec<(Vec<u8>, bool, String)>>,
}

struct Pieces(VecDeque<Piece>);

#[async_trait]
impl ChunkStream for Pieces {
    async fn next(&mut self) -> Option<Piece> {
        self.0.pop_front()
    }
}

#[async_trait]
impl Backups for FakeBackups {
    async fn create_backup(&self) -> Result<Box<dyn ChunkStream>, BackupError> {
        match *self.refusal.lock().unwrap() {
            Some(refusal) => Err(refusal),
            None => Ok(Box::new(Pieces(self.pieces.lock().unwrap().clone()))),
        }
    }

    async fn restore(
        &self,
        mut file: Box<dyn ChunkStream>,
        options: RestoreOptions,
        by: &str,
        _: &str,
    ) -> Result<RestoreSummary, RestoreError> {
        self.options.lock().unwrap().push(options);
        let refusal = *self.restore_refusal.lock().unwrap();
        if let Some(refusal) = refusal {
            return Err(refusal);
        }

        let mut bytes = Vec::new();
        let mut cut = false;
        while let Some(piece) = file.next().await {
            match piece {
                Ok(piece) => bytes.extend_from_slice(&piece),
                Err(_) => cut = true,
            }
        }

        self.taken.lock().unwrap().push((bytes, cut, by.to_owned()));
        if cut {
            return Err(RestoreError::Truncated);
        }

        Ok(RestoreSummary {
            backup: "07".into(),
            cluster: "lab".into(),
            accounts: 3,
            clients: 2,
            messages: 1,
            sessions: 4,
            queued_messages: 5,
            device_identities: 6,
            warnings: Vec::new(),
        })
    }
}

const PATH: &str = "/api/v1/backup";

fn admin() -> Running {
    let running = start();
    *running.world.role.lock().unwrap() = Role::Admin;
    running
}

#[test]
fn only_an_admin_can_download_a_backup() {
    let running = admin();
    *running.world.backups.pieces.lock().unwrap() =
        VecDeque::from([Ok(Bytes::from_static(b"one")), Ok(Bytes::from_static(b"two"))]);

    let mut connection = running.connect_admin();
    connection.send(format!("GET {PATH} HTTP/1.1\r\nHost: x\r\n{GOOD}\r\n"));

    let head = connection.head();
    assert_eq!((head.status(), head.header("content-type")), (200, Some("application/octet-stream")));
    assert_eq!(head.header("content-disposition"), Some("attachment; filename=\"rollcall.backup\""));

    let chunks: Vec<_> = std::iter::from_fn(|| connection.chunk()).collect();
    assert_eq!(chunks.concat(), "onetwo");

    let recorded = |running: &Running| running.world.cluster.lock().unwrap().access().audit().len();
    assert_eq!(recorded(&running), 1, "and it is on record");
    assert_eq!(connection.ask("HEAD", PATH, GOOD).status(), 200);
    assert_eq!(recorded(&running), 1);

    *running.world.role.lock().unwrap() = Role::Operator;
    for method in ["GET", "POST"] {
        assert_eq!(running.connect_admin().ask(method, PATH, GOOD).problem_code(), "role_too_low", "{method}");
    }
    assert_eq!(connection.ask("DELETE", PATH, GOOD).header("allow"), Some("GET, HEAD, POST"));
}

#[test]
fn an_interrupted_backup_aborts_the_response() {
    let running = admin();
    *running.world.backups.pieces.lock().unwrap() =
        VecDeque::from([Ok(Bytes::from_static(b"one")), Err(StreamTruncated)]);

    let mut connection = running.connect_admin();
    connection.send(format!("GET {PATH} HTTP/1.1\r\nHost: x\r\n{GOOD}\r\n"));

    // Where it breaks off at once, not even the head may be on its way yet.
    connection.read_to_end();
    assert!(!connection.unread().ends_with(b"0\r\n\r\n"), "{:?}", connection.unread());
}

#[test]
fn a_download_is_aborted_when_its_reader_loses_access() {
    // The file is larger than the buffers of the sockets.
    let chunk = Bytes::from(vec![b'x'; 1 << 20]);
    let running = admin();
    *running.world.backups.pieces.lock().unwrap() = std::iter::repeat_n(Ok(chunk), 128).collect();
    let mut connection = running.connect_admin();
    connection.send(format!("GET {PATH} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n{GOOD}\r\n"));
    assert_eq!(connection.head().status(), 200);

    *running.world.role.lock().unwrap() = Role::Operator;
    running.world.access_version.fetch_add(1, Ordering::SeqCst);

    connection.read_to_end();
    assert!(!connection.unread().ends_with(b"0\r\n\r\n"), "the file is complete");
}

#[test]
fn a_failed_backup_request_returns_the_reason() {
    let running = admin();
    for (refusal, status, code) in [
        (BackupError::Busy, 409, "busy"),
        (BackupError::Restoring, 409, "restoring"),
        (BackupError::Unavailable, 503, "no_quorum"),
    ] {
        *running.world.backups.refusal.lock().unwrap() = Some(refusal);
        let answer = running.connect_admin().ask("GET", PATH, GOOD);
        assert_eq!((answer.status(), answer.problem_code().as_str()), (status, code));
    }
}

#[test]
fn a_restore_upload_is_streamed() {
    let running = admin();
    let mut connection = running.connect_admin();
    let file = "x".repeat(200_000);
    let answer = connection.post(PATH, GOOD, &file);
    let told = r#"{"backup":"07","cluster":"lab","accounts":3,"clients":2,"messages":1,"sessions":4,"queued_messages":5,"device_identities":6}"#;
    assert_eq!((answer.status(), answer.body.as_str()), (200, told));

    let taken = std::mem::take(&mut *running.world.backups.taken.lock().unwrap());
    assert_eq!(taken, [(file.into_bytes(), false, "user0".to_owned())]);

    // The sender is gone before the end.
    connection.send(format!("POST {PATH} HTTP/1.1\r\nHost: x\r\nContent-Length: 9\r\n{GOOD}\r\nhalf"));
    drop(connection);
    running.runtime.block_on(async {
        let taken = || running.world.backups.taken.lock().unwrap().first().cloned();
        let waiting = async {
            while taken().is_none() {
                tokio::time::sleep(std::time::Duration::from_millis(5)).await;
            }
        };
        tokio::time::timeout(crate::raw_http::DEADLINE, waiting).await.unwrap();
        assert_eq!(taken().unwrap().0, b"half");
    });
}

#[test]
fn a_rejected_restore_reads_the_whole_body_and_returns_the_reason() {
    let running = admin();
    for (refusal, status, code) in [
        (RestoreError::Busy, 409, "busy"),
        (RestoreError::NotABackup, 400, "bad_backup"),
        (RestoreError::NewerRelease, 400, "bad_backup"),
        (RestoreError::Truncated, 400, "bad_backup"),
        (RestoreError::Damaged, 400, "bad_backup"),
        (RestoreError::PartitionCountMismatch, 409, "other_partitions"),
        (RestoreError::NotEmpty, 409, "not_empty"),
        (RestoreError::OtherBackup, 409, "other_backup"),
        (RestoreError::AlreadyRestored, 409, "restored"),
        (RestoreError::StillServing, 503, "still_serving"),
        (RestoreError::Unavailable, 503, "no_quorum"),
    ] {
        *running.world.backups.restore_refusal.lock().unwrap() = Some(refusal);
        let answer = running.connect_admin().post(PATH, GOOD, &"x".repeat(2_000_000));
        assert_eq!((answer.status(), answer.problem_code().as_str()), (status, code));
    }
}

#[test]
fn a_restore_can_disable_integrations_and_a_misspelt_option_restores_nothing() {
    let running = admin();
    for (query, status) in [
        ("", 200),
        ("?disable_integrations=true", 200),
        ("?disable_integrations=yes", 400),
        ("?disable-integrations=true", 400),
    ] {
        assert_eq!(running.connect_admin().post(&format!("{PATH}{query}"), GOOD, "x").status(), status, "{query}");
    }

    let expected = [false, true].map(|disable_integrations| RestoreOptions { disable_integrations });
    assert_eq!(*running.world.backups.options.lock().unwrap(), expected);
}
