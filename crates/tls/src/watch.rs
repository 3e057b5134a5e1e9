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
pub const WATCH_EVERY: Duration = Duration::from_secs(5);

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
        let mut seen = Look::at(&paths);
        let thread = thread::Builder::new().name("tls-files".into()).spawn(move || {
            let (flag, signal) = &*stopped;
            let mut is_over = flag.lock();
            while !*is_over {
                signal.wait_for(&mut is_over, every);
                let now = Look::after(&seen, &paths);
                if !*is_over && now.contents != seen.contents {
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
struct Look {
    times: Vec<Option<(SystemTime, u64)>>,
    contents: Vec<Option<u64>>,
}

impl Look {
    fn at(paths: &[PathBuf]) -> Look {
        Look { times: times(paths), contents: contents(paths) }
    }

    /// Takes a new snapshot, and reads the contents only if a modification time or size has changed.
    fn after(before: &Look, paths: &[PathBuf]) -> Look {
        let times = times(paths);
        let contents = if times == before.times { before.contents.clone() } else { contents(paths) };
        Look { times, contents }
    }
}

fn times(paths: &[PathBuf]) -> Vec<Option<(SystemTime, u64)>> {
    let of = |path: &PathBuf| {
        let metadata = fs::metadata(path).ok()?;
        Some((metadata.modified().ok()?, metadata.len()))
    };
    paths.iter().map(of).collect()
}

fn contents(paths: &[PathBuf]) -> Vec<Option<u64>> {
    let of = |path: &PathBuf| {
        let mut hasher = DefaultHasher::new();
        fs::read(path).ok()?.hash(&mut hasher);
        Some(hasher.finish())
    };
    paths.iter().map(of).collect()
}
