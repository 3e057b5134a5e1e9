//! Defines the subcommands. The options of the client commands are in `rollcall-commands`.

use clap::{Args, Parser, Subcommand};
use clap_complete::Shell;
use rollcall_bench::BenchArguments;
use rollcall_commands::context::ContextCommand;
use rollcall_commands::management::arguments::{
    BackupArguments, ClientsCommand, DrainArguments, JoinArguments, KickArguments, LeaveArguments, ListArguments,
    LogLevelArguments, NodesArguments, PoliciesCommand, RefusalsArguments, RestoreArguments, SessionsCommand,
    UsersCommand,
};
use rollcall_commands::management::devices::DevicesCommand;
use rollcall_commands::management::history::HistoryCommand;
use rollcall_commands::management::import::ImportCommand;
use rollcall_commands::management::integration::{RulesCommand, SinksCommand, SourcesCommand};
use rollcall_commands::management::manifests::{ApplyArguments, ExportArguments};
use rollcall_commands::management::resources::ResourcesCommand;
use rollcall_commands::management::{
    alarms::AlarmsArguments,
    audit::AuditArguments,
    block_rules::BlockRulesCommand,
    client_id_rules::ClientIdRulesArguments,
    fault_tolerance::CanStopArguments,
    fleets::{FleetsArguments, alerts::AlertsArguments, roll_call::RollCallArguments},
    limits::LimitsCommand,
    logins::LoginsCommand,
    node_status::SettingsArguments,
    rebalance::RebalanceArguments,
    replicas::ReplicasArguments,
    retained::RetainedCommand,
    revocation_lists::RevocationListsCommand,
    sso::{SignInArguments, SignOutArguments, SsoCommand},
    subscriptions::{PrefixArguments, SubscriptionsCommand},
    tokens::TokensCommand,
    topic_metrics::TopicMetricsCommand,
    trace::TraceArguments,
};
use rollcall_commands::mqtt::arguments::{PubArguments, SubArguments};
use rollcall_commands::{call::CallArguments, status::StatusArguments, watch::WatchArguments};
use std::path::PathBuf;

/// An MQTT broker cluster in which any node reports whether a client is online.
#[derive(Parser, Debug)]
#[command(
    name = "rollcall",
    version,
    long_version = env!("ROLLCALL_LONG_VERSION"),
    max_term_width = 100,
    after_help = "Most nouns take `list`, `show`, `set` and `remove`, as in `rollcall sinks list`. The default is `list`.\n\
                  Durations have a unit: 500ms, 30s, 10m, 6h or 2d.\n\
                  Exit codes: 0 success, 1 failure, 2 usage error."
)]
pub(crate) struct Cli {
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Subcommand, Debug)]
pub(crate) enum Command {
    /// Run one node.
    Server(ServerArguments),
    /// Run a local three-node cluster with a few devices, and kill one node.
    ///
    /// Starts three processes with temporary data directories and the user `user0` with password `secret0`. Connects
    /// MQTT devices and prints each node's status responses. Then kills a node, shows the other nodes reporting its
    /// devices offline, and restarts it.
    Demo(DemoArguments),
    /// Query whether clients are online.
    Status(StatusArguments),
    /// Stream connect and disconnect events.
    ///
    /// Prints one line per event: time, client, online or offline, node, reason. A broken stream resumes at the next of
    /// the given nodes without losing events. If events have expired, prints a gap notice and continues. Runs until it
    /// is interrupted or a node rejects the request.
    Watch(WatchArguments),
    /// Report which devices of a fleet or a sheet are online, and list the others.
    ///
    /// Prints a line such as "190 of 200 online; 7 never connected; 3 rejected: wrong password", and then the missing
    /// devices with their labels and their last disconnect. Whether a device is online is exact. Rejections are best
    /// effort. Missing devices do not change the exit code.
    RollCall(Box<RollCallArguments>),
    /// Define fleets, and count, list and retire their devices.
    Fleets(Box<FleetsArguments>),
    /// List the open alerts of fleets, and manage alert rules and mutes.
    ///
    /// Alerts are about devices. For the problems of the cluster itself, see `rollcall alarms`.
    Alerts(Box<AlertsArguments>),
    /// Publish a message over MQTT.
    ///
    /// At QoS 1 and 2, exit code 0 means that the broker acknowledged the message. A rejection or a timeout exits
    /// with 1. QoS 0 has no acknowledgement, so 0 only means that the message was sent. MQTT 3.1.1 has no reason codes,
    /// so the broker may acknowledge a message that it denied and discarded.
    Pub(PubArguments),
    /// Subscribe over MQTT and print the messages.
    ///
    /// Prints one line per message: topic and payload. Control characters are escaped, and a payload that is not UTF-8
    /// is printed as `base64:…`. Uses a clean session. Exits with 1 if a filter is rejected or the connection is lost.
    Sub(SubArguments),
    /// Send a message to one device, and wait for its reply or acknowledgement.
    ///
    /// Prints the reply's payload. Control characters are escaped, and a payload that is not UTF-8 is printed as
    /// `base64:…`. Exit codes: 0 answered (with `--until ack`, acknowledged), 3 certainly not sent, 4 acknowledged but
    /// not answered, 5 unknown. An invalid or unauthorized request exits with 1.
    Call(CallArguments),
    /// List clients with their state, node and user, or diagnose one client.
    #[command(subcommand)]
    Clients(ClientsCommand),
    /// Print the packets of a client or topic from all nodes, for a limited time.
    ///
    /// Prints one line per packet: time, node, client, address, direction, type, summary and the start of the payload.
    /// Notices go to standard error. Exits with 1 if the trace is interrupted. Requires the role operator.
    Trace(TraceArguments),
    /// List the topic filters that have subscribers.
    Topics(PrefixArguments),
    /// Manage subscriptions, and list shared groups.
    #[command(subcommand)]
    Subscriptions(SubscriptionsCommand),
    /// Count the messages of chosen topic filters.
    ///
    /// Add one with `rollcall topic-metrics set NAME FILE`, where the file holds `{"filter": "sensors/#"}`.
    #[command(subcommand)]
    TopicMetrics(TopicMetricsCommand),
    /// List, show and remove retained messages.
    #[command(subcommand)]
    Retained(RetainedCommand),
    /// Disconnect a client, on any node.
    ///
    /// An MQTT 5 client receives DISCONNECT 0x98. It can reconnect; use a block rule to prevent that.
    Kick(KickArguments),
    /// List, show and remove persistent sessions.
    #[command(subcommand)]
    Sessions(SessionsCommand),
    /// List recently rejected connections and requests, and the reasons.
    ///
    /// Shows what any node rejected: wrong passwords, expired tokens, untrusted certificates, malformed or oversized
    /// packets, and denied publishes, subscriptions and wills. Repeated rejections of one device share a line.
    Rejections(RefusalsArguments),
    /// Sign in with single sign-on.
    ///
    /// Later commands use the sign-in unless they are given credentials.
    Login(SignInArguments),
    /// End the sign-in of `rollcall login`.
    Logout(SignOutArguments),
    /// Test the set-up of single sign-on.
    #[command(subcommand)]
    Sso(SsoCommand),
    /// Refresh the logins from PostgreSQL or an HTTP service.
    #[command(subcommand)]
    Logins(LoginsCommand),
    /// List the active alarms of all nodes, or their history.
    Alarms(AlarmsArguments),
    /// List the members of the cluster, and show which failures it survives.
    Nodes(NodesArguments),
    /// Check whether nodes may stop now without an outage.
    ///
    /// It is safe if every Raft group keeps a majority of voters that are in sync, and another node serves clients. The
    /// check reserves nothing, so stop the nodes before you check others. Exit codes: 0 safe, 3 not safe, 1 if the
    /// request fails or `--wait` times out.
    CanStop(CanStopArguments),
    /// List the listeners of all nodes, with their connections.
    Listeners(ListArguments),
    /// Print the settings in force on a running node; secrets are hidden.
    ///
    /// The column `from` shows where each value comes from. A configured value that has no effect is reported on
    /// standard error, with the way to change the value in force.
    Settings(SettingsArguments),
    /// Change the limits of queues, sessions and the quota on all nodes, without a restart.
    ///
    /// An override is stored in the cluster, and takes precedence over `[limits]` in each node's configuration.
    /// Requires the role admin.
    #[command(subcommand)]
    Limits(LimitsCommand),
    /// Move all clients and leaderships off a node, or undo that.
    ///
    /// The node disconnects its clients as fast as the other nodes accept them. It remains a member, and stays drained
    /// across restarts until `--undo`.
    Drain(DrainArguments),
    /// Even out client connections across the nodes.
    ///
    /// The fuller nodes disconnect clients, each at most once, until every node is within 5 % of the mean. Prints the
    /// progress, and exits with 1 if the rebalance ends before that.
    Rebalance(RebalanceArguments),
    /// Show or change a running node's log level.
    ///
    /// Affects only the addressed node, until it exits. The level at startup is telemetry.log_level.
    LogLevel(LogLevelArguments),
    /// Manage users.
    #[command(subcommand)]
    Users(UsersCommand),
    /// Manage device identities: one pair of keys per device.
    #[command(subcommand)]
    Devices(DevicesCommand),
    /// Import users, access rules, settings and retained messages from Mosquitto, EMQX or CSV files.
    ///
    /// The report names the file, line and reason of everything that is skipped or behaves differently. An import can
    /// be repeated: what exists is kept. Exits with 1 if a file cannot be used or the cluster rejects something.
    /// Requires the role admin.
    #[command(subcommand)]
    Import(ImportCommand),
    /// Write the users, policies, rules, sinks and all other resources as TOML, without passwords and secrets.
    ///
    /// Requires the role admin.
    Export(ExportArguments),
    /// Make the users, policies and resources match TOML files, and show the diff.
    ///
    /// Everything is validated before the first change, and an error names its file and line. Requires the role admin.
    Apply(Box<ApplyArguments>),
    /// Manage and test access policies.
    #[command(subcommand)]
    Policies(PoliciesCommand),
    /// Block client ids, users or addresses.
    #[command(subcommand)]
    BlockRules(BlockRulesCommand),
    /// Make the user name the client id, for chosen users.
    ///
    /// This gives a stable id to devices that send an empty or random one. Each of these users can have one connection
    /// at a time.
    ClientIdRules(ClientIdRulesArguments),
    /// Manage certificate revocation lists (CRLs).
    #[command(subcommand)]
    RevocationLists(RevocationListsCommand),
    /// Manage API tokens.
    #[command(subcommand)]
    Tokens(TokensCommand),
    /// List the audit log: who changed what.
    Audit(AuditArguments),
    /// Manage resources of any kind as JSON, such as user limits and SSO providers.
    #[command(subcommand)]
    Resources(ResourcesCommand),
    /// Manage and test the SQL rules that select messages for sinks.
    #[command(subcommand)]
    Rules(RulesCommand),
    /// Manage sinks, which send messages to other systems.
    #[command(subcommand)]
    Sinks(SinksCommand),
    /// Manage sources, which bring in messages from other systems.
    #[command(subcommand)]
    Sources(SourcesCommand),
    /// Search recorded messages and connections.
    #[command(subcommand)]
    History(HistoryCommand),
    /// Wait until a node is a member, serves clients and has its share of the partitions.
    ///
    /// A node joins automatically when it starts with the cluster's seeds and an empty data directory. Exits with 0
    /// once it has joined, and with 1 on timeout. Progress goes to standard error.
    Join(JoinArguments),
    /// Remove a running or failed node from the cluster.
    ///
    /// A running node disconnects its clients, transfers its replicas and exits. The replicas of a failed node are
    /// rebuilt on other nodes, if there are enough. Empty the node's data directory before it joins again.
    Leave(LeaveArguments),
    /// Show or change the number of replicas of each partition.
    ///
    /// Three replicas survive the loss of one node, and five survive the loss of two. The cluster copies or deletes
    /// replicas while it serves. This does not change the number of nodes.
    Replicas(ReplicasArguments),
    /// Back up the whole cluster while it serves, through any node.
    ///
    /// Includes users, policies, block rules, tokens, certificates, resources, device identities, clients, retained
    /// messages, and persistent sessions with their queues. Each Raft group is read at its own point in time after the call. The file
    /// contains keys and password hashes, so only its owner can read it. It gets its final name once it is complete
    /// and synced. Requires the role admin.
    ///
    /// If a majority of the nodes is lost, stop the others and pass all their data directories to `--from-data`. That
    /// needs no node and no login, and does not change the directories. It takes each Raft group from its most
    /// up-to-date replica, including writes that were not acknowledged yet, and prints the group's status. `complete`:
    /// no acknowledged write is missing. `minority`: writes that only the lost replicas stored are missing. `damaged`:
    /// only a part is readable. `missing`: no directory has a replica, so the group is restored empty. Exits with 3 if a
    /// group is damaged or missing; the file can still be restored. A temporary copy of each directory's `db` is
    /// made next to the file, or in TMPDIR for standard output.
    Backup(BackupArguments),
    /// Restore a backup into an empty cluster.
    ///
    /// The file is verified before the upload. No node serves during the restore. Afterwards all clients are offline,
    /// and the users are those of the backup. Repeat the command to resume an interrupted restore. Start the new
    /// cluster with `cluster.await_restore`, so that no client connects first.
    Restore(RestoreArguments),
    /// Print the connects and disconnects stored in a stopped node's data directory.
    ///
    /// Prints one JSON object per line: for each partition the last log entry on this disk, then every stored
    /// transition in log order. The last entries of a log may be uncommitted. Changes nothing.
    Inspect(InspectArguments),
    /// Benchmark any MQTT broker or status URL.
    Bench(BenchArguments),
    /// Validate or show a configuration.
    #[command(subcommand)]
    Config(ConfigCommand),
    /// Save the addresses of a cluster and credentials, so that other commands need no flags.
    ///
    /// Flags and environment variables take precedence. Saved credentials are sent only to the context's own addresses.
    /// They are stored unencrypted, with mode 0600, in `rollcall/contexts.toml` under `$XDG_CONFIG_HOME` or
    /// `~/.config`.
    #[command(subcommand)]
    Context(ContextCommand),
    /// Print the completion script for a shell.
    Completions(CompletionsArguments),
    /// Write the man pages into a directory.
    #[command(hide = true)]
    ManPages { directory: PathBuf },
}

#[derive(Args, Debug)]
pub(crate) struct ServerArguments {
    /// Configuration file; without one, a single-node cluster on loopback.
    #[arg(long, value_name = "FILE", env = "ROLLCALL_CONFIG")]
    pub(crate) config: Option<PathBuf>,
    /// Stop when the pipe on standard input is closed.
    #[arg(long, hide = true)]
    pub(crate) stop_with_stdin: bool,
}

#[derive(Args, Debug)]
pub(crate) struct DemoArguments {
    /// Exit after the demonstration: with 0 if all checks passed, otherwise with 1. By default the cluster runs until
    /// Ctrl-C.
    #[arg(long)]
    pub(crate) once: bool,
}

#[derive(Args, Debug)]
pub(crate) struct InspectArguments {
    /// The directory, as in node.data_dir.
    #[arg(value_name = "DATA_DIR")]
    pub(crate) data_dir: PathBuf,
    /// Only transitions of this client.
    #[arg(long = "client-id", value_name = "ID")]
    pub(crate) client: Option<String>,
}

#[derive(Subcommand, Debug)]
pub(crate) enum ConfigCommand {
    /// Validate a configuration file and list all errors.
    Check(CheckArguments),
    /// Print the effective configuration and the source of each value; secrets are hidden.
    Show(ShowArguments),
}

#[derive(Args, Debug)]
pub(crate) struct CheckArguments {
    /// Configuration file.
    #[arg(value_name = "FILE", required_unless_present = "config")]
    pub(crate) file: Option<PathBuf>,
    /// The same as FILE.
    #[arg(long, value_name = "FILE", conflicts_with = "file")]
    pub(crate) config: Option<PathBuf>,
    /// Print JSON.
    #[arg(long)]
    pub(crate) json: bool,
}

#[derive(Args, Debug)]
pub(crate) struct ShowArguments {
    /// Configuration file; without one, defaults and environment only.
    #[arg(value_name = "FILE")]
    pub(crate) file: Option<PathBuf>,
    /// The same as FILE, which takes precedence.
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
