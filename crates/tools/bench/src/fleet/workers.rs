//! The generator processes. The limit of open files applies per process, so the devices are divided among several.
//!
//! A worker's standard input is a socket on which it serves requests as JSON Lines. That keeps credentials off the
//! command line, and the worker exits when its parent does.

use super::{
    device::{Device, Phase, Shared},
    plan::Plan,
    records::{DeviceRecord, Totals},
};
use rollcall_platform::open_files;
use rollcall_terminal::failure::Failure;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use std::{
    io,
    os::{
        fd::{AsFd as _, OwnedFd},
        unix::{net, process::CommandExt as _},
    },
    process::{Child, Command, Stdio},
    rc::Rc,
    time::Duration,
};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader},
    net::UnixStream,
    task::JoinSet,
    time::timeout,
};

pub(super) const PROCESSES_MAX: u32 = 256;
/// A worker has one thread, which this many devices do not saturate.
const DEVICES_PER_PROCESS: u64 = 25_000;
/// File descriptors that a worker needs in addition to its connections.
const RESERVED_FILES: u64 = 64;
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

/// Returns the number of processes for the devices, or an error if they do not fit into the limit of open files.
pub(super) fn process_count(devices: u32, requested: Option<u32>, file_limit: Option<u64>) -> Result<u32, Failure> {
    let limit = file_limit.unwrap_or(u64::MAX);
    let capacity = limit.saturating_sub(RESERVED_FILES);
    let needed = devices.div_ceil(capacity.clamp(1, DEVICES_PER_PROCESS) as u32);
    let count = requested.unwrap_or(needed).min(PROCESSES_MAX).min(devices);
    if u64::from(devices.div_ceil(count)) > capacity {
        return Err(Failure::new(format!(
            "{devices} devices do not fit into {count} processes of {limit} open files; raise ulimit -n or --processes"
        )));
    }

    Ok(count)
}

/// The first message to a worker. It runs the devices `first`, `first + step`, and so on.
#[derive(Serialize, Deserialize)]
struct Assignment {
    plan: Plan,
    first: u32,
    step: u32,
}

#[derive(Serialize, Deserialize)]
enum Request {
    /// Sets the phase and returns the totals.
    Poll(Phase),
    Records,
}

struct Channel(BufReader<UnixStream>);

impl Channel {
    fn new(socket: net::UnixStream) -> io::Result<Channel> {
        socket.set_nonblocking(true)?;
        Ok(Channel(BufReader::new(UnixStream::from_std(socket)?)))
    }

    async fn send(&mut self, message: &impl Serialize) -> io::Result<()> {
        self.0.write_all((serde_json::to_string(message)? + "\n").as_bytes()).await
    }

    async fn receive<T: DeserializeOwned>(&mut self) -> io::Result<T> {
        let mut line = String::new();
        match self.0.read_line(&mut line).await? {
            0 => Err(io::ErrorKind::UnexpectedEof.into()),
            _ => Ok(serde_json::from_str(&line)?),
        }
    }
}

/// Runs this process as a worker until the parent closes the socket.
pub(super) async fn serve() -> io::Result<()> {
    open_files::raise_limit();
    let socket = net::UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);

    // Fails for a terminal, which must not be made non-blocking.
    socket.local_addr()?;

    let mut channel = Channel::new(socket)?;
    let Assignment { plan, first, step } = channel.receive().await?;
    let numbers = (first..plan.devices).step_by(step as usize);
    let shared = Rc::new(Shared::new(plan));
    let mut tasks = JoinSet::new();

    let mut records = Vec::new();
    for number in numbers {
        let device = Device::new(Rc::clone(&shared), number);
        records.push(Rc::clone(&device.record));
        tasks.spawn_local(device.run());
    }

    while let Ok(request) = channel.receive().await {
        match request {
            Request::Poll(phase) => {
                shared.phase.send_if_modified(|current| std::mem::replace(current, phase) != phase);
                let totals = shared.totals.borrow().clone();
                channel.send(&totals).await?;
            }
            Request::Records => channel.send(&records).await?,
        }
    }

    tasks.shutdown().await;
    Ok(())
}

/// Dropping this kills the process.
struct Worker {
    process: Child,
    channel: Channel,
}

impl Worker {
    async fn start(assignment: &Assignment) -> io::Result<Worker> {
        let (ours, theirs) = net::UnixStream::pair()?;
        let channel = Channel::new(ours)?;
        let process = Command::new(std::env::current_exe()?)
            .args(["bench", "fleet-worker"])
            .stdin(OwnedFd::from(theirs))
            .stdout(Stdio::null())
            // Ctrl-C must reach only the parent, which still needs the devices for the verdict.
            .process_group(0)
            .spawn()?;

        let mut worker = Worker { process, channel };
        worker.channel.send(assignment).await?;
        Ok(worker)
    }

    async fn call<T: DeserializeOwned>(&mut self, request: &Request) -> Result<T, Failure> {
        let exchange = async {
            self.channel.send(request).await?;
            timeout(RESPONSE_TIMEOUT, self.channel.receive()).await?
        };
        exchange.await.map_err(|error| Failure::io(format!("generator process {} failed", self.process.id()), &error))
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        let _exited = self.process.kill().and_then(|()| self.process.wait());
    }
}

pub(super) struct Workers(Vec<Worker>);

impl Workers {
    pub(super) async fn start(plan: &Plan, count: u32) -> Result<Workers, Failure> {
        let mut workers = Vec::new();
        for first in 0..count {
            let started = Worker::start(&Assignment { plan: plan.clone(), first, step: count }).await;
            workers.push(started.map_err(|error| Failure::io("cannot start a generator process", &error))?);
        }
        Ok(Workers(workers))
    }

    /// Sets the phase of all devices and returns their totals.
    pub(super) async fn poll(&mut self, phase: Phase) -> Result<Totals, Failure> {
        let mut totals = Totals::default();
        for worker in &mut self.0 {
            totals.merge(worker.call(&Request::Poll(phase)).await?);
        }
        Ok(totals)
    }

    /// Returns the records of all devices, by device number.
    pub(super) async fn records(&mut self) -> Result<Vec<DeviceRecord>, Failure> {
        let mut parts: Vec<Vec<DeviceRecord>> = Vec::new();
        for worker in &mut self.0 {
            parts.push(worker.call(&Request::Records).await?);
        }
        Ok((0..).map_while(|number: usize| parts[number % parts.len()].get(number / parts.len()).copied()).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::process_count;

    #[test]
    fn the_limit_of_open_files_decides_the_number_of_processes() {
        assert_eq!(process_count(100_000, None, Some(20_000)).unwrap(), 6);
        assert_eq!(process_count(100_000, None, None).unwrap(), 4);
        assert_eq!(process_count(2, Some(8), Some(1_024)).unwrap(), 2);
        assert!(process_count(100_000, Some(5), Some(20_000)).is_err());
        assert!(process_count(1_000_000, None, Some(1_024)).is_err());
        assert!(process_count(1, None, Some(10)).is_err());
    }
}
