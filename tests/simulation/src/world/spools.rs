//! A node's spool files. Unlike its logs they are real files, so a simulated crash loses none of their writes.

use rollcall_storage::{DataDirectory, SpoolFiles, Store, StoreConfig};
use rollcall_types::GroupId;
use std::{
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

static NEXT_DIRECTORY: AtomicU64 = AtomicU64::new(0);

/// Dropping it deletes the files.
pub(crate) struct SpoolStore {
    store: Store,
    path: PathBuf,
}

impl SpoolStore {
    pub(crate) fn create() -> Arc<Self> {
        let number = NEXT_DIRECTORY.fetch_add(1, Ordering::Relaxed);
        let path = std::env::temp_dir().join(format!("rollcall-spools-{}-{number}", std::process::id()));
        let store = Store::open(&DataDirectory::open(&path).unwrap(), StoreConfig::default()).unwrap();
        Arc::new(SpoolStore { store, path })
    }

    pub(crate) fn files(&self, group: GroupId) -> Arc<SpoolFiles> {
        self.store.spool_files(group)
    }
}

impl Drop for SpoolStore {
    fn drop(&mut self) {
        self.store.close();
        let _ = std::fs::remove_dir_all(&self.path);
    }
}
