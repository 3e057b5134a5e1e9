//! Polls files for changes. Uses a dedicated thread, because the files may be on a slow disk.

use parking_lot::{Condvar, Mutex};
use std::{
    collections::hash_map::DefaultHasher,
    fs,
    hash::{Hash, Hasher},
    io,
    path::PathBuf,
    sync::Arc,
    thread::{self, JoinHandle},
    time::{Duration, SystemTime},
};

/// The default polling interval.
pub const WATCH_INTERVAL: Duration = Duration::from_secs(5);

/// A handle to the watcher thread. Dropping it stops the thread.
pub struct FileWatch {
    stop: Arc<(Mutex<bool>, Condvar)>,
    thread: Option<JoinHandle<()>>,
}

impl FileWatch {
    /// Polls the files at the interval `every` and calls `changed` when the content of any file has changed.
    ///
    /// # Errors
    /// Fails if the thread cannot be spawned.
    pub fn start(paths: Vec<PathBuf>, every: Duration, changed: impl Fn() + Send + 'static) -> io::Result<Self> {
        let stop = Arc::new((Mutex::new(false), Condvar::new()));
        let stopped = stop.clone();
        let mut seen = FileSnapshot::capture(&paths);
        let thread = thread::Builder::new().name("tls-files".into()).spawn(move || {
            let (flag, signal) = &*stopped;
            let mut is_over = flag.lock();
            while !*is_over {
                signal.wait_for(&mut is_over, every);
                let now = FileSnapshot::refresh(&seen, &paths);
                if !*is_over && now.content_hashes != seen.content_hashes {
                    changed();
                }
                seen = now;
            }
        })?;
        Ok(FileWatch { stop, thread: Some(thread) })
    }
}

impl Drop for FileWatch {
    fn drop(&mut self) {
        *self.stop.0.lock() = true;
        self.stop.1.notify_all();
        if let Some(thread) = self.thread.take()
            && thread.join().is_err()
        {
            tracing::error!("the certificate watcher thread panicked");
        }
    }
}

/// The modification time, size and content hash of each file. A missing file is recorded as `None`.
#[derive(PartialEq, Eq)]
struct FileSnapshot {
    metadata: Vec<Option<(SystemTime, u64)>>,
    content_hashes: Vec<Option<u64>>,
}

impl FileSnapshot {
    fn capture(paths: &[PathBuf]) -> FileSnapshot {
        FileSnapshot { metadata: read_metadata(paths), content_hashes: hash_contents(paths) }
    }

    /// Takes a new snapshot, and reads the contents only if a modification time or size has changed.
    fn refresh(before: &FileSnapshot, paths: &[PathBuf]) -> FileSnapshot {
        let metadata = read_metadata(paths);
        let content_hashes =
            if metadata == before.metadata { before.content_hashes.clone() } else { hash_contents(paths) };
        FileSnapshot { metadata, content_hashes }
    }
}

fn read_metadata(paths: &[PathBuf]) -> Vec<Option<(SystemTime, u64)>> {
    let of = |path: &PathBuf| {
        let metadata = fs::metadata(path).ok()?;
        Some((metadata.modified().ok()?, metadata.len()))
    };
    paths.iter().map(of).collect()
}

fn hash_contents(paths: &[PathBuf]) -> Vec<Option<u64>> {
    let of = |path: &PathBuf| {
        let mut hasher = DefaultHasher::new();
        fs::read(path).ok()?.hash(&mut hasher);
        Some(hasher.finish())
    };
    paths.iter().map(of).collect()
}
