//! Finds a server's jars, compiles the helpers in `java/`, and runs Java processes.

use crate::skip::report_skipped;
use std::{
    env,
    fs::{self, File},
    net::TcpStream,
    os::unix::process::CommandExt as _,
    path::{Path, PathBuf},
    process::{Child, ChildStdin, ChildStdout, Command, Stdio},
    time::{Duration, Instant},
};
use tempfile::TempDir;

const START_TIMEOUT: Duration = Duration::from_secs(180);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
const LOG_LINES_SHOWN: usize = 40;
/// Favours a short start over peak speed.
const JVM_OPTIONS: [&str; 5] =
    ["-Xmx1g", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-XX:-UsePerfData", "-Djava.net.preferIPv4Stack=true"];

/// The temporary directory of one server, with its compiled helpers.
pub(crate) struct Java {
    directory: TempDir,
    class_path: String,
}

impl Java {
    /// Returns `None`, and reports the test as skipped, if the JDK or the jars are missing.
    pub(crate) fn prepare(test: &str, server: &str, helpers: &[&str]) -> Option<Java> {
        let package = Path::new(env!("CARGO_MANIFEST_DIR"));
        let installed = env::var_os("ROLLCALL_TEST_SERVERS");
        let jars = installed.map_or_else(|| package.join("../../target/servers"), PathBuf::from).join(server);
        let has_jdk = env::split_paths(&env::var_os("PATH").unwrap_or_default()).any(|dir| dir.join("javac").is_file());
        let Some(jars) = jars.canonicalize().ok().filter(|_| has_jdk) else {
            report_skipped(test, &format!("a JDK and {server} (run tests/servers/install)"));
            return None;
        };

        let directory = TempDir::new().expect("cannot create a temporary directory");
        let classes = directory.path().join("classes");
        let class_path = format!("{}:{}/*", classes.display(), jars.display());
        let compiled = Command::new("javac")
            .args(["-J-XX:TieredStopAtLevel=1", "-proc:none", "-cp", &class_path, "-d"])
            .arg(classes)
            .args(["Tool"].iter().chain(helpers).map(|name| package.join(format!("java/{name}.java"))))
            .output()
            .expect("cannot run javac");
        assert!(compiled.status.success(), "javac failed: {}", String::from_utf8_lossy(&compiled.stderr));

        Some(Java { directory, class_path })
    }

    pub(crate) fn path(&self, name: &str) -> String {
        self.directory.path().join(name).display().to_string()
    }

    /// Writes a file and returns its path.
    pub(crate) fn write(&self, name: &str, text: &str) -> String {
        let path = self.path(name);
        fs::write(&path, text).expect("cannot write a configuration file");
        path
    }

    /// Starts a helper. It exits when its standard input closes, so it does not outlive a killed test.
    pub(crate) fn spawn(&self, options: &[&str], class: &str, arguments: &[&str]) -> Process {
        let log = self.path(&format!("{class}.log"));
        let child = Command::new("java")
            .args(JVM_OPTIONS)
            .args(options)
            .arg(format!("-Duser.home={}", self.path("")))
            .arg(format!("-Djava.io.tmpdir={}", self.path("")))
            .args(["-cp", &self.class_path, class])
            .args(arguments)
            .env("ROCKETMQ_HOME", self.path(""))
            .current_dir(self.directory.path())
            // The kernel resumes a paused process group when it is orphaned.
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(File::create(&log).expect("cannot create a log file"))
            .spawn()
            .expect("cannot run java");

        Process { child, log }
    }
}

/// A Java process that is killed when this is dropped.
pub(crate) struct Process {
    child: Child,
    log: String,
}

impl Process {
    pub(crate) fn take_pipes(&mut self) -> (ChildStdin, ChildStdout) {
        self.child.stdin.take().zip(self.child.stdout.take()).expect("the pipes are already taken")
    }

    #[expect(clippy::disallowed_methods, reason = "sleeps between two checks of a condition")]
    pub(crate) fn wait_for_port(&mut self, port: u16) {
        let deadline = Instant::now() + START_TIMEOUT;
        while TcpStream::connect(("127.0.0.1", port)).is_err() {
            let is_running = matches!(self.child.try_wait(), Ok(None));
            assert!(is_running && Instant::now() < deadline, "the server did not open port {port}:\n{}", self.log());
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    pub(crate) fn signal(&mut self, name: &str) {
        // The id of a process that has been reaped may belong to another one.
        assert!(matches!(self.child.try_wait(), Ok(None)), "the server is not running:\n{}", self.log());
        let status = Command::new("sh").args(["-c", &format!("kill -{name} {}", self.child.id())]).status();
        assert!(status.is_ok_and(|status| status.success()), "cannot send SIG{name}");
    }

    /// Returns once every thread has stopped. On a busy machine, threads still respond for a moment after the signal.
    #[expect(clippy::disallowed_methods, reason = "sleeps between two checks of a condition")]
    pub(crate) fn pause(&mut self) {
        self.signal("STOP");

        let threads = format!("/proc/{}/task", self.child.id());
        let deadline = Instant::now() + START_TIMEOUT;
        let is_running = |thread: fs::DirEntry| {
            fs::read_to_string(thread.path().join("stat")).is_ok_and(|stat| !stat.contains(") T "))
        };
        while fs::read_dir(&threads).into_iter().flatten().flatten().any(is_running) {
            assert!(Instant::now() < deadline, "the server did not stop");
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    pub(crate) fn kill(&mut self) {
        drop(self.child.kill());
        drop(self.child.wait());
    }

    /// Returns the last lines of the process's output.
    pub(crate) fn log(&self) -> String {
        let text = fs::read_to_string(&self.log).unwrap_or_default();
        let lines: Vec<_> = text.lines().collect();
        lines[lines.len().saturating_sub(LOG_LINES_SHOWN)..].join("\n")
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
    }
}
