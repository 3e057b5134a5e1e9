//! Waits for the adoption of a stored format, which follows shortly after a new cluster is ready.

use crate::cluster::{Cluster, READY_WITHIN};
use crate::config::ADMIN;
use crate::{deadline, http};

/// Waits until every node accepts a resource that needs format 8.
pub fn await_format_8(cluster: &Cluster) {
    let authorization = http::basic(ADMIN.0, ADMIN.1);
    let (headers, body) = ([("Authorization", authorization.as_str())], r#"{"username":"probe","queue_messages":1}"#);
    for node in &cluster.nodes {
        deadline::until("format 8 is adopted", READY_WITHIN, || {
            let response = http::send_json(node.addresses.admin, "PUT", "/api/v1/user-limits/probe", &headers, body)?;
            if response.status < 300 { Ok(()) } else { Err(response.text()) }
        });
    }
}
