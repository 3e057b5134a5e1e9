//! The server processes of one deployment, with their files and ports.

use rollcall_terminal::failure::Failure;
use rustix::process::{Pid, Signal, kill_process_group};
use std::{
    fs::{self, File},
    net::{Ipv4Addr, SocketAddr},
    ops::Range,
    os::unix::process::CommandExt as _,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};
use tempfile::TempDir;
use tokio::net::TcpSocket;

/// Below the kernel's range for outgoing connections, which could take a port before its server binds it.
const PORTS: Range<u16> = 21_000..32_000;
const START_TIMEOUT: Duration = Duration::from_secs(120);
const START_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How much of a server's log an error quotes.
const LOG_LINES_QUOTED: usize = 3;

/// Dropping this kills the processes and deletes their files.
pub(super) struct Processes {
    children: Vec<(String, Child)>,
    ports: Range<u16>,
    folder: TempDir,
}

impl Processes {
    pub(super) fn new(parent: &Path) -> Result<Processes, Failure> {
        let folder = std::path::absolute(parent).and_then(|parent| TempDir::with_prefix_in("rollcall-bench-", parent));
        let folder =
            folder.map_err(|error| Failure::io(format_args!("cannot write to {}", parent.display()), &error))?;
        Ok(Processes { children: Vec::new(), ports: PORTS, folder })
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    pub(super) fn write(&self, name: &str, text: &str) -> Result<PathBuf, Failure> {
        let path = self.path(name);
        fs::write(&path, text).map_err(|error| Failure::io(format_args!("cannot write {}", path.display()), &error))?;
        Ok(path)
    }

    /// Returns free loopback addresses that no earlier call has returned.
    pub(super) fn addresses(&mut self, count: u16) -> Result<Vec<SocketAddr>, Failure> {
        let candidates = self.ports.by_ref().map(|port| SocketAddr::from((Ipv4Addr::LOCALHOST, port)));
        let free: Vec<_> = candidates.filter(is_free).take(count.into()).collect();
        if free.len() == usize::from(count) { Ok(free) } else { Err(Failure::new("too few free ports on 127.0.0.1")) }
    }

    /// Starts a server in the deployment's folder and returns its process id.
    pub(super) fn spawn(&mut self, name: &str, command: &mut Command) -> Result<u32, Failure> {
        let program = Path::new(command.get_program()).display().to_string();
        let failed = |error| Failure::io(format_args!("cannot start {program}"), &error);
        let log = File::create(self.path(&format!("{name}.log"))).map_err(failed)?;
        command.stdin(Stdio::piped()).stdout(log.try_clone().map_err(failed)?).stderr(log);

        // In a group of its own, so that the children of a start script are killed with it.
        let child = command.current_dir(self.folder.path()).process_group(0).spawn().map_err(failed)?;
        let pid = child.id();
        self.children.push((name.to_owned(), child));
        Ok(pid)
    }

    /// Polls until `is_ready` returns true. Fails if a server exits first.
    pub(super) async fn wait_until(&mut self, what: &str, is_ready: impl AsyncFn() -> bool) -> Result<(), Failure> {
        let deadline = Instant::now() + START_TIMEOUT;
        while !is_ready().await {
            self.check_running()?;
            if Instant::now() >= deadline {
                let last = self.children.last().map(|(name, _)| log_tail(&self.folder, name)).unwrap_or_default();
                return Err(Failure::new(format!("{what} is not ready after {} s: {last}", START_TIMEOUT.as_secs())));
            }
            tokio::time::sleep(START_POLL_INTERVAL).await;
        }

        Ok(())
    }

    pub(super) fn check_running(&mut self) -> Result<(), Failure> {
        for (name, child) in &mut self.children {
            if let Ok(Some(status)) = child.try_wait() {
                return Err(Failure::new(format!("{name} has exited ({status}): {}", log_tail(&self.folder, name))));
            }
        }
        Ok(())
    }
}

/// Binds without `SO_REUSEADDR`, as FlashMQ does, so a port with connections in TIME_WAIT is not free.
fn is_free(address: &SocketAddr) -> bool {
    TcpSocket::new_v4().and_then(|socket| socket.bind(*address)).is_ok()
}

fn log_tail(folder: &TempDir, name: &str) -> String {
    let log = fs::read_to_string(folder.path().join(format!("{name}.log"))).unwrap_or_default();
    let lines: Vec<&str> = log.lines().collect();
    lines[lines.len().saturating_sub(LOG_LINES_QUOTED)..].join("; ")
}

impl Drop for Processes {
    fn drop(&mut self) {
        for (_, child) in &mut self.children {
            // The id of a process that has been waited for may already belong to another one.
            if matches!(child.try_wait(), Ok(None)) {
                let _exited = kill_process_group(Pid::from_child(child), Signal::KILL);
            }
        }

        for (_, child) in &mut self.children {
            let _exited = child.wait();
        }
    }
}
