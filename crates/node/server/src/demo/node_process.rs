//! Runs one demo node as a child process: the current executable, started as `rollcall server`.

use super::{ADMIN_PASSWORD, ADMIN_USERNAME, LEASE_MS, PASSWORD, USERNAME, ports::NodePorts};
use rollcall_platform::kernel::PORTABLE_VARIABLE;
use rollcall_terminal::failure::Failure;
use rustix::process::{Pid, Signal, kill_process};
use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    process::{Child, Command, ExitStatus, Stdio},
    time::{Duration, Instant},
};
use tokio::time::{MissedTickBehavior, interval};

/// The interval between checks whether a stopping process has exited.
const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A node's child process with its configuration and log files. Dropping it kills the process.
pub(super) struct NodeProcess {
    name: String,
    ports: NodePorts,
    config: PathBuf,
    log: PathBuf,
    child: Option<Child>,
    exit_status: Option<ExitStatus>,
}

pub(super) fn log_path(folder: &Path, index: usize) -> PathBuf {
    folder.join(format!("n{}.log", index + 1))
}

impl NodeProcess {
    /// Writes the node's configuration file without starting the process.
    pub(super) fn new(
        folder: &Path,
        index: usize,
        ports: NodePorts,
        all: &[NodePorts],
    ) -> Result<NodeProcess, Failure> {
        let name = format!("n{}", index + 1);
        let config = folder.join(format!("{name}.toml"));
        let data = folder.join(&name);
        fs::create_dir_all(folder)
            .and_then(|()| fs::write(&config, configuration(&name, &data, ports, all)))
            .map_err(|error| Failure::io(format_args!("cannot write {}", config.display()), &error))?;
        Ok(NodeProcess { log: log_path(folder, index), name, ports, config, child: None, exit_status: None })
    }

    pub(super) fn name(&self) -> &str {
        &self.name
    }

    pub(super) fn ports(&self) -> NodePorts {
        self.ports
    }

    pub(super) fn is_up(&self) -> bool {
        self.child.is_some()
    }

    pub(super) fn pid_text(&self) -> String {
        self.child.as_ref().map_or_else(|| "none".to_owned(), |child| child.id().to_string())
    }

    /// Starts the process and redirects its output to the log file.
    pub(super) fn start(&mut self) -> Result<(), Failure> {
        let failed = |error: &std::io::Error| Failure::io(format_args!("cannot start {}", self.name), error);
        let program = std::env::current_exe().map_err(|error| failed(&error))?;
        let log = File::options().create(true).append(true).open(&self.log).map_err(|error| failed(&error))?;
        let errors = log.try_clone().map_err(|error| failed(&error))?;
        let mut command = Command::new(program);

        // The demo holds the write end of the child's standard input and never writes to it. The pipe closes however
        // the demo exits, which stops the node.
        command.args(["server", "--stop-with-stdin", "--config"]).arg(&self.config);
        command.stdin(Stdio::piped()).stdout(log).stderr(errors);

        // The user's `ROLLCALL_*` variables must not configure the demo's nodes.
        for (variable, _) in std::env::vars_os() {
            if variable.to_str().is_some_and(|name| name.starts_with("ROLLCALL_") && name != PORTABLE_VARIABLE) {
                command.env_remove(variable);
            }
        }

        self.child = Some(command.spawn().map_err(|error| failed(&error))?);
        self.exit_status = None;
        Ok(())
    }

    /// Returns an error if the process has exited since the last check.
    pub(super) fn check_running(&mut self) -> Result<(), Failure> {
        let Some(child) = &mut self.child else { return Ok(()) };
        match child.try_wait() {
            Ok(None) => Ok(()),
            Ok(Some(status)) => {
                self.child = None;
                self.exit_status = Some(status);
                Err(Failure::new(format!("node {} exited unexpectedly ({status})", self.name)))
            }
            Err(error) => Err(Failure::io(format_args!("cannot check whether node {} is running", self.name), &error)),
        }
    }

    /// Returns true if the process exited because another process had bound one of its ports.
    pub(super) fn had_port_conflict(&self) -> bool {
        let said_so = || {
            let log = fs::read(&self.log).unwrap_or_default();
            let log = String::from_utf8_lossy(&log).to_lowercase();
            log.contains("address already in use") || log.contains("address in use")
        };
        self.exit_status.is_some() && said_so()
    }

    /// Sends SIGKILL and waits for the process to exit.
    pub(super) fn kill(&mut self) -> Result<(), Failure> {
        let Some(mut child) = self.child.take() else { return Ok(()) };
        child
            .kill()
            .and_then(|()| child.wait())
            .map(|_| ())
            .map_err(|error| Failure::io(format_args!("cannot kill node {}", self.name), &error))
    }

    /// Sends SIGTERM, which makes the node drain and exit.
    pub(super) fn terminate(&self) {
        let pid = self.child.as_ref().and_then(|child| i32::try_from(child.id()).ok()).and_then(Pid::from_raw);
        if let Some(pid) = pid {
            // The process may have exited already.
            let _ = kill_process(pid, Signal::TERM);
        }
    }

    /// Waits for the process to exit, and kills it at the deadline.
    pub(super) async fn wait(&mut self, deadline: Instant) {
        let mut looks = interval(EXIT_POLL_INTERVAL);
        looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while self.child.is_some() && Instant::now() < deadline {
            looks.tick().await;
            // The error only reports the exit, which is expected here.
            let _ = self.check_running();
        }

        let _ = self.kill();
    }
}

impl Drop for NodeProcess {
    fn drop(&mut self) {
        // There is no caller to report a failure to.
        let _ = self.kill();
    }
}

fn configuration(name: &str, data: &Path, ports: NodePorts, all: &[NodePorts]) -> String {
    let seeds = all.iter().map(|node| format!("\"127.0.0.1:{}\"", node.mesh)).collect::<Vec<_>>().join(", ");
    let data = serde_json::Value::String(data.display().to_string());
    let NodePorts { mqtt, http, admin, mesh } = ports;
    let nodes = all.len();
    format!(
        "[node]\nname = \"{name}\"\ndata_dir = {data}\nadvertise_host = \"127.0.0.1\"\n\
         [cluster]\nname = \"demo\"\nseeds = [{seeds}]\nexpect_nodes = {nodes}\nlease_ms = {LEASE_MS}\n\
         secret = \"the secret of the demo\"\n\
         [listeners]\nmqtt = \"127.0.0.1:{mqtt}\"\nhttp = \"127.0.0.1:{http}\"\nadmin = \"127.0.0.1:{admin}\"\n\
         mesh = \"127.0.0.1:{mesh}\"\n\
         [[auth.bootstrap_users]]\nusername = \"{USERNAME}\"\npassword = \"{PASSWORD}\"\nrole = \"operator\"\n\
         [[auth.bootstrap_users]]\nusername = \"{ADMIN_USERNAME}\"\npassword = \"{ADMIN_PASSWORD}\"\nrole = \"admin\"\n"
    )
}

#[cfg(test)]
mod tests {
    use super::NodeProcess;
    use crate::demo::ports::NodePorts;
    use rollcall_config::Config;

    #[test]
    fn the_configuration_of_each_node_is_valid_and_draws_no_warning() {
        let folder = tempfile::tempdir().unwrap();
        let ports = |n: u16| NodePorts { mqtt: 1880 + n, http: 8080 + n, admin: 8190 + n, mesh: 7400 + n };
        let all = [ports(1), ports(2), ports(3)];
        for (index, of_node) in all.iter().enumerate() {
            let node = NodeProcess::new(folder.path(), index, *of_node, &all).unwrap();
            let loaded = Config::load(Some(&node.config), []).unwrap();
            assert_eq!(loaded.warnings, Vec::<String>::new());
            assert_eq!(loaded.config.node.name, node.name());
            assert_eq!(loaded.config.listeners.http.unwrap().port(), of_node.http);
            assert_eq!(loaded.config.cluster.seeds.len(), 3);
            assert_eq!(loaded.config.auth.bootstrap_users.len(), 2);
        }
    }
}
