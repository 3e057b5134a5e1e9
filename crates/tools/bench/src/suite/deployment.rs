//! A running subject, and what all subjects need to start.

use super::processes::Processes;
use rollcall_client::http::HttpConnection;
use std::{
    env,
    net::SocketAddr,
    path::PathBuf,
    time::{Duration, Instant},
};

const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) struct Deployment {
    pub(super) processes: Processes,
    /// One for each node.
    pub(super) pids: Vec<u32>,
    pub(super) mqtt: Vec<SocketAddr>,
    pub(super) http: Vec<SocketAddr>,
    pub(super) login: Option<(&'static str, &'static str)>,
    /// The CPU time of all nodes without load, in microseconds per second, once it is measured.
    pub(super) idle_cpu_us: Option<f64>,
}

impl Deployment {
    pub(super) fn new(processes: Processes, pids: Vec<u32>, mqtt: Vec<SocketAddr>) -> Deployment {
        Deployment { processes, pids, mqtt, http: Vec::new(), login: None, idle_cpu_us: None }
    }
}

pub(super) fn find_in_path(name: &str) -> Option<PathBuf> {
    let folders = env::var_os("PATH")?;
    let found = env::split_paths(&folders).map(|folder| folder.join(name)).find(|path| path.is_file())?;
    std::path::absolute(found).ok()
}

pub(super) async fn responds_ok(address: SocketAddr, path: &str) -> bool {
    let deadline = Instant::now() + PROBE_TIMEOUT;
    let Ok(mut connection) = HttpConnection::open(address, deadline).await else { return false };
    let request = format!("GET {path} HTTP/1.1\r\nHost: {address}\r\n\r\n");
    connection.exchange(request.as_bytes(), deadline).await.is_ok_and(|response| response.status == 200)
}
