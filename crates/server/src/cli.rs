//! The command line: every verb, with the options of those that have no folder of their own. What they do is elsewhere.

use crate::account::AccountArguments;
use crate::{
    bench::arguments::BenchCommand,
    management::arguments::{
        BackupArguments, ClientsArguments, DrainArguments, JoinArguments, KickArguments, LogLevelArguments,
        ManagementArguments, PoliciesCommand, RefusalsArguments, RestoreArguments, SessionsCommand, UsersCommand,
        WaitArguments, node_name,
    },
};
use clap::{Args, Parser, Subcommand};
use clap_complete::Shell;
use std::path::PathBuf;

/// A cluster of MQTT brokers that knows which clients are online, and says so on any node.
#[derive(Parser, Debug)]
#[command(
    name = "rollcall",
    version,
    max_term_width = 100,
    after_help = "Exit codes: 0 done, 1 failed, 2 wrong usage."
)]
pub(crate) struct Cli {
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Subcommand, Debug)]
pub(crate) enum Command {
    /// Run one node.
    Server(ServerArguments),
    /// Three nodes on loopback with devices that come and go, and one node killed.
    ///
    /// Starts three real processes with data directories in a temporary folder, user `user0` with password `secret0`,
    /// connects MQTT devices, and prints how each node answers over its own HTTP port. Then it kills a node, shows the
    /// answers turning right on the others, and starts it again.
    Demo(DemoArguments),
    /// Ask whether clients are online.
    Status(StatusArguments),
    /// Follow who comes and goes, without a gap.
    ///
    /// One line for each event: time, client, online or offline, node, reason. When a stream breaks off it goes on where it
    /// was, at the next of the nodes given. Where events are no longer kept it says so and goes on from then. It runs until
    /// it is ended, or until a node refuses it.
    Watch(WatchArguments),
    /// List clients with their state, node and account.
    Clients(ClientsArguments),
    /// End the connection of a client, on whichever node it is.
    ///
    /// A client of MQTT 5 is told so (DISCONNECT 0x98). It may connect again: a block rule keeps it out.
    Kick(KickArguments),
    /// List, show and delete persistent sessions.
    #[command(subcommand)]
    Sessions(SessionsCommand),
    /// Say who was not let in lately, and why.
    ///
    /// The latest connections that any node refused, or ended before they were accepted: wrong passwords, expired tokens,
    /// certificates of others, malformed packets. Alike ones of a device are one line.
    Refusals(RefusalsArguments),
    /// List the members of the cluster.
    Nodes(NodesArguments),
    /// Tell a member to serve no clients and to lead nothing, or to serve again.
    ///
    /// Its clients are asked to go elsewhere in waves. It stays a member, and stays drained until it is told otherwise, also
    /// over a restart.
    Drain(DrainArguments),
    /// Say what a node logs, or change it while it runs.
    ///
    /// Of the one node that is asked, until it ends. What nodes log from their start is telemetry.log_level.
    LogLevel(LogLevelArguments),
    /// List, add, change and remove users.
    #[command(subcommand)]
    Users(UsersCommand),
    /// List, change and remove policies, and say what they decide.
    #[command(subcommand)]
    Policies(PoliciesCommand),
    /// Wait until a node has joined: it is a member, serves, and holds its share of the partitions.
    ///
    /// A node joins by itself when it is started with the cluster's seeds and an empty data directory. Ends with 0 when it
    /// has, and with 1 when it has not in time. What is waited for goes to standard error.
    Join(JoinArguments),
    /// Tell a member to leave the cluster, alive or dead.
    ///
    /// A living node asks its clients to go elsewhere, hands over what it holds, and ends. A dead one is replaced by
    /// others as far as there are enough. Its data directory can join again only when it is emptied.
    Leave(LeaveArguments),
    /// Take a backup of the whole cluster, from any node, while it serves.
    ///
    /// Users, policies, block rules, tokens, certificates, clients and retained messages, each group of them as it is at a
    /// moment after the call. Not the queues of sessions. The file holds what is stored of passwords and tokens: it is
    /// written so that nobody else may read it, and gets its name when it is whole and on the disk. Takes an account with
    /// role admin.
    Backup(BackupArguments),
    /// Have a new, empty cluster take over a backup.
    ///
    /// The file is checked before it is sent. All nodes stop serving until it is taken over; then nobody is online, and the
    /// accounts are those of the backup. Where it breaks off, the same call goes on. Form the new cluster with
    /// `cluster.await_restore`, so that no client is quicker.
    Restore(RestoreArguments),
    /// Print what the data directory of a stopped node says about who connected and left.
    ///
    /// One JSON object a line: for each partition the last log entry on this disk, then every transition that is kept,
    /// in the order of the log. The entries at the very end of a log may not be committed. Nothing is changed.
    Inspect(InspectArguments),
    /// Measure: a load generator for any MQTT broker and any status URL.
    #[command(subcommand)]
    Bench(BenchCommand),
    /// Look at a configuration.
    #[command(subcommand)]
    Config(ConfigCommand),
    /// Print the completion script of a shell.
    Completions(CompletionsArguments),
}

#[derive(Args, Debug)]
pub(crate) struct ServerArguments {
    /// Configuration file; without one, a single-node cluster on loopback.
    #[arg(long, value_name = "FILE", env = "ROLLCALL_CONFIG")]
    pub(crate) config: Option<PathBuf>,
    /// Stop when standard input, a pipe, ends.
    #[arg(long, hide = true)]
    pub(crate) stop_with_stdin: bool,
}

#[derive(Args, Debug)]
pub(crate) struct DemoArguments {
    /// End when all was shown: with 0 when all of it held, with 1 when not. Without it, the cluster stays up until
    /// Ctrl-C.
    #[arg(long)]
    pub(crate) once: bool,
}

#[derive(Args, Debug)]
pub(crate) struct StatusArguments {
    /// Client ids; `-` reads more of them from standard input, one a line. Many are asked about together.
    #[arg(value_name = "ID", required = true)]
    pub(crate) ids: Vec<String>,
    /// Any node's HTTP address.
    #[arg(long, value_name = "URL", env = "ROLLCALL_URL", default_value = "http://127.0.0.1:8080")]
    pub(crate) url: String,
    #[command(flatten)]
    pub(crate) account: AccountArguments,
    /// Print one JSON object a line instead of a table.
    #[arg(long)]
    pub(crate) json: bool,
    /// Questions under way at the same time, where clients are asked about one by one.
    #[arg(long, value_name = "N", default_value_t = 16, value_parser = clap::value_parser!(u16).range(1..=256))]
    pub(crate) concurrency: u16,
    /// How often to ask again after 429 or 503, each time after the wait the node asks for.
    #[arg(long, value_name = "N", default_value_t = 2, value_parser = clap::value_parser!(u8).range(0..=100))]
    pub(crate) retries: u8,
    /// How long one question may take, in milliseconds.
    #[arg(long, value_name = "MS", default_value_t = 5_000, value_parser = clap::value_parser!(u64).range(1..=600_000))]
    pub(crate) timeout_ms: u64,
}

#[derive(Args, Debug)]
pub(crate) struct WatchArguments {
    /// Only this client.
    #[arg(long, value_name = "ID")]
    pub(crate) client: Option<String>,
    /// Only clients whose id begins with this.
    #[arg(long, value_name = "PREFIX", conflicts_with = "client")]
    pub(crate) prefix: Option<String>,
    /// Go on behind this id, as `--json` prints it; without it, from now on.
    #[arg(long, value_name = "TOKEN")]
    pub(crate) from: Option<String>,
    /// HTTP addresses of nodes; when one fails the next is taken.
    #[arg(long, value_name = "URL", env = "ROLLCALL_URL", value_delimiter = ',')]
    #[arg(default_value = "http://127.0.0.1:8080")]
    pub(crate) url: Vec<String>,
    #[command(flatten)]
    pub(crate) account: AccountArguments,
    /// Print every event as one JSON object a line, with its id; also those that only say how far the stream is.
    #[arg(long)]
    pub(crate) json: bool,
}

#[derive(Args, Debug)]
pub(crate) struct InspectArguments {
    /// The directory, as in node.data_dir.
    #[arg(value_name = "DATA_DIR")]
    pub(crate) data_dir: PathBuf,
    /// Only transitions of this client.
    #[arg(long, value_name = "ID")]
    pub(crate) client: Option<String>,
}

#[derive(Args, Debug)]
pub(crate) struct NodesArguments {
    #[command(flatten)]
    pub(crate) api: ManagementArguments,
}

#[derive(Args, Debug)]
pub(crate) struct LeaveArguments {
    /// The node's name.
    #[arg(value_name = "NAME", value_parser = node_name)]
    pub(crate) name: String,
    /// Wait until it is gone.
    #[arg(long = "wait")]
    pub(crate) until_gone: bool,
    #[command(flatten)]
    pub(crate) wait: WaitArguments,
    #[command(flatten)]
    pub(crate) api: ManagementArguments,
}

#[derive(Subcommand, Debug)]
pub(crate) enum ConfigCommand {
    /// Say whether a file is valid, and everything that is not.
    Check(CheckArguments),
    /// Print what is in effect and where each value came from; secrets are hidden.
    Show(ShowArguments),
}

#[derive(Args, Debug)]
pub(crate) struct CheckArguments {
    /// Configuration file.
    #[arg(value_name = "FILE")]
    pub(crate) file: PathBuf,
    /// Print JSON.
    #[arg(long)]
    pub(crate) json: bool,
}

#[derive(Args, Debug)]
pub(crate) struct ShowArguments {
    /// Configuration file; without one, defaults and environment only.
    #[arg(long, value_name = "FILE", env = "ROLLCALL_CONFIG")]
    pub(crate) config: Option<PathBuf>,
    /// Print JSON.
    #[arg(long)]
    pub(crate) json: bool,
}

#[derive(Args, Debug)]
pub(crate) struct CompletionsArguments {
    /// Shell.
    #[arg(value_enum)]
    pub(crate) shell: Shell,
}
