//! Clients that others wrote: mosquitto, paho-python, rumqttc, at 3.1.1 and 5.

pub(crate) mod messages;
pub(crate) mod paho_c;

use crate::common::Process;
use rollcall_test_cluster::config::USER;
use std::net::SocketAddr;
use std::process::{Command, Stdio};
use std::time::Duration;

pub(crate) const SOON: Duration = Duration::from_secs(15);
/// A client of others has done its work by then, or hangs. To start Node.js alone takes seconds of processor time, and a busy
/// machine gives it a tenth.
pub(crate) const DONE_WITHIN: Duration = Duration::from_secs(60);
pub(crate) const KEEP_ALIVE_S: u64 = 5;

/// Starts a client whose output is to be read.
pub(crate) fn start(command: &mut Command) -> Process {
    Process(command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::inherit()).spawn().unwrap())
}

/// What a client prints that ends well by itself.
pub(crate) fn output_of(command: &mut Command) -> String {
    let mut client = start(command);
    let status = client.ended(DONE_WITHIN);
    assert!(status.success(), "{status}");
    std::io::read_to_string(client.0.stdout.take().unwrap()).unwrap()
}

pub(crate) fn mosquitto(program: &str, to: SocketAddr, version: &str, id: &str, more: &[&str]) -> Command {
    let mut command = Command::new(program);
    command.args(["-h", &to.ip().to_string(), "-p", &to.port().to_string(), "-V", version, "-i", id]);
    command.args(["-u", USER.0, "-P", USER.1, "-k", &KEEP_ALIVE_S.to_string()]).args(more);
    command
}
