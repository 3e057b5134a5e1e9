//! Reloads the certificates for TLS between nodes when their files change.

use crate::tls_files;
use rollcall_config as config;
use rollcall_mesh::Mesh;
use rollcall_operations::errors::StartError;
use rollcall_tls::FileWatch;
use std::{path::PathBuf, sync::Arc, time::Duration};

/// Counts the reloads of changed `[cluster.tls]` files, labelled by result.
const RELOADS: &str = "rollcall_mesh_tls_reloads_total";

/// Checks the files at the interval `every` until the returned watch is dropped. If the new files are invalid, the old
/// certificates stay in use. Existing connections keep their certificates.
pub(crate) fn watch(files: &config::MeshTls, mesh: Arc<Mesh>, every: Duration) -> Result<FileWatch, StartError> {
    metrics::describe_counter!(
        RELOADS,
        metrics::Unit::Count,
        "changed files of [cluster.tls] that were read again, by result"
    );
    let paths: Vec<PathBuf> = vec![files.ca_file.clone(), files.cert_file.clone(), files.key_file.clone()];
    let files = files.clone();
    FileWatch::start(paths, every, move || {
        let renewed = tls_files::mesh_certificates(&files)
            .map_err(|error| error.to_string())
            .and_then(|fresh| mesh.renew_tls(fresh).map_err(|error| error.to_string()));
        match renewed {
            Ok(()) => {
                metrics::counter!(RELOADS, "result" => "taken").increment(1);
                tracing::info!("reloaded the certificates of [cluster.tls]");
            }
            Err(error) => {
                metrics::counter!(RELOADS, "result" => "refused").increment(1);
                tracing::error!(%error, "cannot reload the certificates of [cluster.tls]; the old ones remain in use");
            }
        }
    })
    .map_err(|error| {
        StartError::Internal(format!("cannot start the thread that watches the files of [cluster.tls]: {error}"))
    })
}
