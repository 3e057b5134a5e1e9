//! Runs a server that refuses to run as root, and ends it with the test.

use std::{
    env,
    fs::{self, OpenOptions, Permissions},
    os::unix::{
        fs::{MetadataExt as _, PermissionsExt as _, chown},
        process::CommandExt as _,
    },
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};
use tempfile::TempDir;

const TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The user and group `nobody`.
const NOBODY: u32 = 65_534;
/// Becomes the server. A background shell sends it the signal `$0` when the test closes its standard input or dies.
const LAUNCHER: &str = r#"exec 3<&0; (read -r _ <&3; kill -s CONT 0; kill -s "$0" 0) & exec "$@" 3<&-"#;

/// Looks for a program in `PATH`, then in `other_directories`.
pub(crate) fn find_program(name: &str, other_directories: Vec<PathBuf>) -> Option<PathBuf> {
    let path = env::var_os("PATH").unwrap_or_default();
    env::split_paths(&path).chain(other_directories).find_map(|directory| directory.join(name).canonicalize().ok())
}

/// Runs a command and returns its output without the final line break, or its error output.
pub(crate) fn output(command: &mut Command) -> Result<String, String> {
    let output = command.output().map_err(|error| error.to_string())?;
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes.strip_suffix(b"\n").unwrap_or(bytes)).into_owned();
    if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
}

/// A temporary directory that belongs to the user who runs the server.
pub(crate) struct Home {
    directory: TempDir,
    /// Set if the test runs as root.
    user: Option<u32>,
}

impl Home {
    pub(crate) fn create() -> Home {
        // `TMPDIR` may be closed to other users, or too long for the path of a socket.
        let directory = TempDir::new_in("/tmp").expect("cannot create a temporary directory");
        let user = fs::metadata(directory.path()).is_ok_and(|metadata| metadata.uid() == 0).then_some(NOBODY);
        fs::set_permissions(directory.path(), Permissions::from_mode(0o700)).expect("cannot set permissions");
        chown(directory.path(), user, user).expect("cannot change the owner of a directory");
        Home { directory, user }
    }

    pub(crate) fn path(&self, name: &str) -> String {
        self.directory.path().join(name).display().to_string()
    }

    /// Writes a file that only the server can read, and returns its path.
    pub(crate) fn write(&self, name: &str, text: &str) -> String {
        let path = self.path(name);
        fs::write(&path, text).expect("cannot write a configuration file");
        fs::set_permissions(&path, Permissions::from_mode(0o600)).expect("cannot set permissions");
        chown(&path, self.user, self.user).expect("cannot change the owner of a file");
        path
    }

    /// A command that runs as the server's user, without the test's environment.
    pub(crate) fn command(&self, program: &Path) -> Command {
        let mut command = Command::new(program);
        command.env_clear().env("LC_ALL", "C").current_dir(self.directory.path());
        if let Some(user) = self.user {
            command.uid(user).gid(user);
        }
        command
    }

    /// Starts a server that exits at once on `exit_signal`.
    pub(crate) fn spawn(&self, program: &Path, arguments: &[&str], exit_signal: &str) -> Daemon {
        let log = self.path("server.log");
        let child = self
            .command(Path::new("/bin/sh"))
            .args(["-c", LAUNCHER, exit_signal])
            .arg(program)
            .args(arguments)
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(OpenOptions::new().create(true).append(true).open(&log).expect("cannot create a log file"))
            .spawn()
            .expect("cannot start the server");

        Daemon { child, log }
    }
}

/// A server process that exits when this is dropped.
pub(crate) struct Daemon {
    child: Child,
    log: String,
}

impl Daemon {
    /// Panics if the server exits first.
    pub(crate) fn wait_until(&mut self, mut is_ready: impl FnMut() -> bool) {
        let ended = poll(|| is_ready() || !self.is_running());
        assert!(ended && self.is_running(), "the server is not ready:\n{}", self.log());
    }

    /// Sends `signal` if the server is running, and waits for it to exit.
    pub(crate) fn stop(&mut self, signal: &str) {
        if self.is_running() {
            send(signal, &self.child.id().to_string());
            self.signal_all("CONT");
        }
        assert!(poll(|| !self.is_running()), "the server did not exit:\n{}", self.log());
    }

    /// Signals the server and its children, except for the launcher's background shell.
    pub(crate) fn signal_all(&mut self, signal: &str) {
        // The id of a process that has been reaped may belong to another one.
        if !self.is_running() {
            return;
        }

        let id = self.child.id().to_string();
        send(signal, &id);

        let child_id = |process: fs::DirEntry| {
            let stat = fs::read_to_string(process.path().join("stat")).ok()?;
            let (name, fields) = stat.rsplit_once(") ")?;
            let (child, name) = name.split_once(" (")?;
            (fields.split(' ').nth(1)? == id && name != "sh").then(|| child.to_owned())
        };
        let children: Vec<_> = fs::read_dir("/proc").into_iter().flatten().flatten().filter_map(child_id).collect();
        send(signal, &children.join(" "));
    }

    pub(crate) fn log(&self) -> String {
        String::from_utf8_lossy(&fs::read(&self.log).unwrap_or_default()).into_owned()
    }

    fn is_running(&mut self) -> bool {
        matches!(self.child.try_wait(), Ok(None))
    }
}

impl Drop for Daemon {
    fn drop(&mut self) {
        self.signal_all("CONT");
        // This closes the standard input first.
        drop(self.child.wait());
    }
}

/// Ignores processes that have exited in the meantime.
fn send(signal: &str, ids: &str) {
    drop(output(Command::new("/bin/sh").args(["-c", &format!("kill -s {signal} {ids}")])));
}

/// Returns false on a timeout.
#[expect(clippy::disallowed_methods, reason = "sleeps between two checks of a condition")]
fn poll(mut condition: impl FnMut() -> bool) -> bool {
    let deadline = Instant::now() + TIMEOUT;
    while !condition() {
        if Instant::now() >= deadline {
            return false;
        }
        std::thread::sleep(POLL_INTERVAL);
    }

    true
}
