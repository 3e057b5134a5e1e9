//! Finds and terminates all processes that a command has started.
//!
//! A process group would not work: programs started by end-to-end tests create their own groups, and a command in its
//! own group would not receive Ctrl-C. Instead the command gets a marker environment variable, which all its
//! descendants inherit.

use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::mpsc::Receiver;
use std::time::Duration;

/// Time between SIGTERM and SIGKILL, in which processes can clean up resources such as network namespaces.
const GRACE_PERIOD: Duration = Duration::from_secs(20);
/// SIGKILL is sent repeatedly, because a process may start another one in the meantime.
const MAX_KILL_ATTEMPTS: u32 = 10;

/// A command's process and all its descendants.
pub(crate) struct Descendants {
    marker: String,
}

impl Descendants {
    /// Adds a unique marker variable to the environment of a command that has not been started yet.
    pub(crate) fn track(command: &mut Command) -> Self {
        static NEXT_MARKER: AtomicU32 = AtomicU32::new(0);
        let marker = format!("XTASK_RUN_{}_{}=", std::process::id(), NEXT_MARKER.fetch_add(1, Ordering::Relaxed));
        command.env(marker.trim_end_matches('='), "");
        Descendants { marker }
    }

    /// Returns the process ids of the command and its descendants, if they are still running.
    pub(crate) fn running_processes(&self) -> Vec<u32> {
        let Ok(entries) = std::fs::read_dir("/proc") else {
            // On macOS, `-E` appends the environment to each command line.
            let listing = Command::new("ps").args(["-AEww", "-o", "pid=", "-o", "command="]).output();
            return self.marked_in(&String::from_utf8_lossy(&listing.map(|output| output.stdout).unwrap_or_default()));
        };

        let is_marked = |id: &u32| {
            let environment = std::fs::read(format!("/proc/{id}/environ")).unwrap_or_default();
            environment.split(|byte| *byte == 0).any(|variable| variable == self.marker.as_bytes())
        };

        entries
            .flatten()
            .filter_map(|entry| entry.file_name().to_str()?.parse::<u32>().ok())
            .filter(is_marked)
            .collect()
    }

    /// Returns the ids of the marked processes in the output of `ps`.
    fn marked_in(&self, listing: &str) -> Vec<u32> {
        let marked = listing.lines().filter(|line| line.split(' ').any(|word| word == self.marker));
        marked.filter_map(|line| line.split_whitespace().next()?.parse().ok()).collect()
    }

    /// Terminates the command and all its descendants, first with SIGTERM and then with SIGKILL. `ended` signals that
    /// the command has exited.
    pub(crate) fn terminate<T>(&self, ended: &Receiver<T>) {
        self.signal("TERM");
        drop(ended.recv_timeout(GRACE_PERIOD));
        for _ in 0..MAX_KILL_ATTEMPTS {
            if !self.signal("KILL") {
                break;
            }
        }
    }

    /// Sends the signal to the command and all its descendants. Returns false if none was running.
    fn signal(&self, signal: &str) -> bool {
        let living = self.running_processes();
        // Use the shell builtin, because the `kill` binary is not installed everywhere.
        let mut kill = Command::new("sh");
        kill.args(["-c", "kill -s \"$@\" 2>/dev/null", "kill", signal]);
        kill.args(living.iter().map(u32::to_string));
        // The exit code is ignored: a process may have exited since it was listed.
        !living.is_empty() && kill.status().is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_processes_with_the_exact_marker_are_found_in_a_listing() {
        let descendants = Descendants { marker: "XTASK_RUN_7_1=".to_owned() };
        let listing =
            "    1 launchd\n   20 node A=b XTASK_RUN_7_1= C=d\n   21 node XTASK_RUN_7_10=\n30000 sh XTASK_RUN_7_1=\n";
        assert_eq!(descendants.marked_in(listing), [20, 30_000]);
    }
}
