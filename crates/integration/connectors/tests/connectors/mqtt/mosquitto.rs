//! Runs Mosquitto on a loopback port.

use crate::http::fixtures::closed_port;
use std::{
    env, fs,
    io::{self, BufRead as _, BufReader, Write as _},
    process::{Child, Command, Stdio},
    thread,
};
use tempfile::TempDir;

/// Another process can take the port between choosing and binding it.
const START_ATTEMPTS_MAX: usize = 5;

pub(super) struct Mosquitto {
    pub(super) port: u16,
    child: Child,
    folder: TempDir,
}

impl Mosquitto {
    /// `{dir}` in the configuration is the folder with `files`. A file `passwords` is hashed. Returns `None`, and
    /// reports the test as skipped, if Mosquitto is not installed.
    pub(super) fn start(config: &str, files: &[(&str, &str)]) -> Option<Self> {
        let is_installed =
            |name| env::var_os("PATH").is_some_and(|path| env::split_paths(&path).any(|dir| dir.join(name).is_file()));
        if !is_installed("mosquitto") || !is_installed("mosquitto_passwd") {
            let test = thread::current().name().unwrap_or("a test").to_owned();
            assert!(
                env::var_os("ROLLCALL_SCENARIOS_ALL").is_none(),
                "{test} needs mosquitto, and ROLLCALL_SCENARIOS_ALL is set"
            );

            // The test runner captures the printing macros, but not the handle.
            drop(writeln!(io::stderr(), "\n*** LEFT OUT: {test}: needs mosquitto ***\n"));
            return None;
        }

        let folder = tempfile::tempdir().unwrap();
        for (name, text) in files {
            let path = folder.path().join(name);
            fs::write(&path, text).unwrap();
            if *name == "passwords" {
                assert!(Command::new("mosquitto_passwd").arg("-U").arg(path).output().unwrap().status.success());
            }
        }

        let config = config.replace("{dir}", folder.path().to_str().unwrap());
        let started = (0..START_ATTEMPTS_MAX).find_map(|_| {
            let port = closed_port().1;
            // `user` keeps a broker that root has started from losing access to the folder.
            let text = format!("user root\nlog_dest stderr\nlistener {port} 127.0.0.1\n{config}\n");
            fs::write(folder.path().join("config"), text).unwrap();
            Some((port, run(&folder)?))
        });

        let (port, child) = started.expect("mosquitto did not start");
        Some(Mosquitto { port, child, folder })
    }

    pub(super) fn open() -> Option<Self> {
        Self::start("allow_anonymous true\nmax_queued_messages 10000", &[])
    }

    pub(super) fn kill(&mut self) {
        drop(self.child.kill());
        drop(self.child.wait());
    }

    pub(super) fn restart(&mut self) {
        self.kill();
        self.child = run(&self.folder).expect("mosquitto did not restart");
    }
}

impl Drop for Mosquitto {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Returns once the broker listens, or `None` if it has exited.
fn run(folder: &TempDir) -> Option<Child> {
    let mut command = Command::new("mosquitto");
    let mut child = command.arg("-c").arg(folder.path().join("config")).stderr(Stdio::piped()).spawn().unwrap();
    let mut log = BufReader::new(child.stderr.take().unwrap()).lines().map_while(Result::ok);
    if !log.by_ref().inspect(|line| println!("{line}")).any(|line| line.ends_with(" running")) {
        child.wait().unwrap();
        return None;
    }

    thread::spawn(move || log.for_each(|line| println!("{line}")));
    Some(child)
}
