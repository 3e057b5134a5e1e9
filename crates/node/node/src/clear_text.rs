//! Decides how long this node may exchange clear text with members of releases up to 0.6.0.
//!
//! Their data ends at format 10, so a cluster that has a newer format has no such member. The data directory records
//! that as its initial format, because the mesh starts before the store.

use rollcall_mesh::Mesh;
use rollcall_raft::Replication;
use rollcall_storage::{DataDirectory, DirectoryError};
use rollcall_types::formats::ENCRYPTED_MESH;
use std::sync::Arc;

/// Returns true for a member whose cluster may lack the format, and for an empty node, which may have to join one.
pub(crate) fn is_allowed(directory: &DataDirectory) -> Result<bool, DirectoryError> {
    Ok(directory.identity().is_none() || directory.initial_format()? < Some(ENCRYPTED_MESH))
}

/// Forbids clear text once the cluster has adopted the format, also for later starts.
pub(crate) async fn forbid_after_upgrade(replication: Arc<Replication>, mesh: Arc<Mesh>, directory: DataDirectory) {
    replication.groups().until_format_adopted(ENCRYPTED_MESH).await;
    mesh.forbid_clear_text();

    let record = move || {
        if is_allowed(&directory)? { directory.set_initial_format(Some(ENCRYPTED_MESH)) } else { Ok(()) }
    };
    if let Ok(Err(error)) = tokio::task::spawn_blocking(record).await {
        tracing::warn!(%error, "cannot record that the cluster requires TLS; the next start learns it from the log");
    }
}

/// Returns the initial format for a new member, which then never allows clear text in an upgraded cluster.
pub(crate) fn initial_format_of_new_member(replication: &Replication, own: Option<u8>) -> Option<u8> {
    let adopted = replication.groups().cluster().replica().read().state.format_version_in_use();
    if adopted >= ENCRYPTED_MESH { own.max(Some(ENCRYPTED_MESH)) } else { own }
}
