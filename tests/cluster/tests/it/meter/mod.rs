//! Counts the traffic between the nodes of a cluster in network namespaces. The capture is a Python script, because Rust
//! has no safe call that binds a packet socket.

use crate::common::Process;
use rollcall_test_cluster::{Cluster, deadline, tools};
use std::io::{BufRead as _, BufReader, Lines, Write as _};
use std::process::{ChildStdout, Command, Stdio};
use std::time::{Duration, Instant};

/// The meter counts how often this text is readable.
pub(crate) const MARK: &str = "Zq7dev";

/// The TCP payload of a period.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Traffic {
    pub(crate) seconds: f64,
    pub(crate) mesh_bytes: f64,
    pub(crate) marks: f64,
    /// Received by the watched node.
    pub(crate) watched_bytes: f64,
}

impl Traffic {
    fn minus(self, other: Traffic, times: f64) -> Traffic {
        Traffic {
            seconds: self.seconds - other.seconds * times,
            mesh_bytes: self.mesh_bytes - other.mesh_bytes * times,
            marks: self.marks - other.marks * times,
            watched_bytes: self.watched_bytes - other.watched_bytes * times,
        }
    }

    /// Subtracts what the rates of `idle` amount to in this period.
    pub(crate) fn beyond(self, idle: Traffic) -> Traffic {
        Traffic { seconds: self.seconds, ..self.minus(idle, self.seconds / idle.seconds) }
    }
}

pub(crate) struct Meter {
    process: Process,
    replies: Lines<BufReader<ChildStdout>>,
    started: Instant,
}

impl Meter {
    pub(crate) fn start(cluster: &Cluster, watched: usize) -> Meter {
        let network = cluster.network.as_ref().unwrap();
        let switch = network.switch();
        let address = network.peer_address(watched).to_string();

        // Only a promiscuous bridge shows the packets that it forwards.
        tools::run("ip", &["-n", &switch, "link", "set", "peers", "promisc", "on"]).unwrap();

        let mut command = Command::new("ip");
        command.args(["netns", "exec", &switch, "python3", "-c", include_str!("meter.py"), MARK, &address]);

        let mut process = Process(command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap());
        let replies = BufReader::new(process.0.stdout.take().unwrap()).lines();
        Meter { process, replies, started: Instant::now() }
    }

    /// Returns the traffic since the start.
    pub(crate) fn total(&mut self) -> Traffic {
        self.process.0.stdin.as_mut().unwrap().write_all(b"\n").unwrap();
        let reply = self.replies.next().expect("the capture is running").unwrap();
        let numbers: Vec<f64> = reply.split(' ').map(|number| number.parse().unwrap()).collect();
        let [mesh_bytes, marks, watched_bytes, dropped] = numbers[..] else { panic!("{reply}") };
        assert_eq!(dropped, 0.0, "the capture dropped packets");
        Traffic { seconds: self.started.elapsed().as_secs_f64(), mesh_bytes, marks, watched_bytes }
    }

    /// Returns the traffic during `work` and the period after it.
    pub(crate) fn measure(&mut self, work: impl FnOnce(), period: Duration) -> Traffic {
        let before = self.total();
        work();
        deadline::holds("the capture is running", period, || match self.process.0.try_wait() {
            Ok(None) => Ok(()),
            exited => Err(format!("{exited:?}")),
        });
        self.total().minus(before, 1.0)
    }
}
