//! Runs `rollcall bench fleet` against a test cluster and follows its progress.

use rollcall_test_cluster::{Cluster, binary, config::Addresses};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use std::{
    io::{BufRead as _, BufReader, Lines, read_to_string},
    process::{Child, ChildStderr, Command, Stdio},
};

pub(crate) const CONNECTED: &str = "all devices connected";
pub(crate) const CHECKING: &str = "checking the status";

/// Dropping this kills the command. Its own timeouts bound all waits for it.
pub(crate) struct Bench {
    process: Child,
    progress: Lines<BufReader<ChildStderr>>,
}

pub(crate) struct Outcome {
    pub(crate) code: Option<i32>,
    pub(crate) report: Value,
    /// The part of standard error that had not been read.
    pub(crate) stderr: String,
}

impl Bench {
    pub(crate) fn start(cluster: &Cluster, (user, password): (&str, &str), flags: &str) -> Bench {
        let mut command = Command::new(binary::rollcall());
        command.args(["bench", "fleet", "--json", "--user", user]).args(flags.split_whitespace());

        for Addresses { mqtt, http, admin, .. } in cluster.nodes.iter().map(|node| node.addresses) {
            command.args(format!("--target={mqtt} --status-url=http://{http} --admin-url=http://{admin}").split(' '));
        }

        command.env("ROLLCALL_PASSWORD", password).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut process = command.spawn().unwrap();
        Bench { progress: BufReader::new(process.stderr.take().unwrap()).lines(), process }
    }

    pub(crate) fn next_line(&mut self) -> String {
        self.progress.next().expect("bench fleet exited early").unwrap()
    }

    /// Prints the progress up to the first line that contains `text`, and returns that line.
    pub(crate) fn wait_for(&mut self, text: &str) -> String {
        loop {
            let line = self.next_line();
            println!("{line}");
            if line.contains(text) {
                return line;
            }
        }
    }

    pub(crate) fn interrupt(&self) {
        kill_process(Pid::from_child(&self.process), Signal::INT).unwrap();
    }

    pub(crate) fn finish(mut self) -> Outcome {
        let stderr = self.progress.by_ref().map(|line| line.unwrap() + "\n").inspect(|line| print!("{line}")).collect();
        let stdout = read_to_string(self.process.stdout.take().unwrap()).unwrap();
        let report = serde_json::from_str(&stdout).unwrap_or_default();
        println!("{report}");
        Outcome { code: self.process.wait().unwrap().code(), report, stderr }
    }

    /// Asserts that the verdict passes, and returns the report.
    pub(crate) fn assert_passes(self) -> Value {
        let Outcome { code, report, .. } = self.finish();
        assert_eq!((code, report["passed"].as_bool()), (Some(0), Some(true)), "{}", report["failures"]);
        report
    }
}

impl Drop for Bench {
    fn drop(&mut self) {
        let _exited = self.process.kill().and_then(|()| self.process.wait());
    }
}
