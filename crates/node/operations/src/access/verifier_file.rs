//! Keeps the verifiers of passwords in PostgreSQL across restarts. The file is only a cache, so it is never synced.

use rollcall_admission::{Admission, ExternalVerifiers, VerifierFileUpdate};
use std::{
    fs::{self, File, OpenOptions},
    io::{self, Read as _, Write as _},
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tokio::{task::spawn_blocking, time::sleep};

const FILE_NAME: &str = "login-verifiers";
const WRITE_INTERVAL: Duration = Duration::from_secs(1);
const RETRY_DELAY: Duration = Duration::from_secs(60);

#[derive(Clone)]
pub(super) struct VerifierFile {
    path: PathBuf,
    admission: Arc<Admission>,
    is_enabled: bool,
}

impl VerifierFile {
    pub(super) fn new(data_dir: &Path, admission: Arc<Admission>, is_enabled: bool) -> Self {
        VerifierFile { path: data_dir.join(FILE_NAME), admission, is_enabled }
    }

    /// Reads the file. If the node uses none, deletes it and returns false.
    pub(super) async fn load(&self) -> bool {
        if self.is_enabled {
            self.attempt("read", Self::read).await;
        } else {
            self.attempt("delete", |file| fs::remove_file(&file.path)).await;
        }
        self.is_enabled
    }

    pub(super) async fn run(&self) {
        loop {
            sleep(if self.attempt("write", Self::write).await { WRITE_INTERVAL } else { RETRY_DELAY }).await;
        }
    }

    /// Logs a failure and returns false. A missing file is no failure.
    async fn attempt(&self, action: &str, operation: fn(&Self) -> io::Result<()>) -> bool {
        let file = self.clone();
        match spawn_blocking(move || operation(&file)).await {
            Ok(Err(error)) if error.kind() != io::ErrorKind::NotFound => {
                tracing::warn!(%error, path = %self.path.display(), "cannot {action} the cache of password verifiers");
                false
            }
            _ => true,
        }
    }

    fn read(&self) -> io::Result<()> {
        let mut bytes = Vec::new();
        File::open(&self.path)?.take(ExternalVerifiers::FILE_BYTES_MAX as u64).read_to_end(&mut bytes)?;
        self.admission.verifiers().external().load(&bytes);
        Ok(())
    }

    /// Replaces the file in place, because any prefix of it is valid.
    fn write(&self) -> io::Result<()> {
        let verifiers = self.admission.verifiers();
        let mut options = OpenOptions::new();
        let (options, bytes) = match verifiers.next_file_update() {
            Some(VerifierFileUpdate::Append(bytes)) => (options.append(true), bytes),
            Some(VerifierFileUpdate::Replace(bytes)) => (options.write(true).create(true).truncate(true), bytes),
            None => return Ok(()),
        };

        let written = options.mode(0o600).open(&self.path).and_then(|mut file| file.write_all(&bytes));
        written.inspect_err(|_| verifiers.external().invalidate_file())
    }
}
