//! The options of the operator's verbs about clients, nodes, users and policies.

use crate::account::AccountArguments;
use clap::{Args, Subcommand, ValueEnum};
use std::{net::IpAddr, path::PathBuf};

#[derive(Args, Debug)]
pub(crate) struct ManagementArguments {
    /// Any node's admin address.
    #[arg(long, value_name = "URL", env = "ROLLCALL_ADMIN_URL", default_value = "http://127.0.0.1:8081")]
    pub(crate) url: String,
    #[command(flatten)]
    pub(crate) account: AccountArguments,
    /// On a node's own machine, in place of an account: its configuration file, whose cluster secret is the proof.
    #[arg(long, value_name = "FILE", env = "ROLLCALL_AS_NODE")]
    pub(crate) as_node: Option<PathBuf>,
    /// Print JSON, one object a line.
    #[arg(long, default_value_if("json_lines", "true", "true"))]
    pub(crate) json: bool,
    /// The same with a line for each node, user or policy of a list.
    #[arg(long)]
    pub(crate) json_lines: bool,
}

#[derive(Args, Debug)]
pub(crate) struct ClientsArguments {
    /// Only clients whose id begins with this.
    #[arg(long, value_name = "PREFIX")]
    pub(crate) prefix: Option<String>,
    /// Only clients online on this node.
    #[arg(long, value_name = "NAME")]
    pub(crate) node: Option<String>,
    /// Only clients of this account.
    #[arg(long, value_name = "NAME")]
    pub(crate) username: Option<String>,
    /// Only clients that are online; with `=false`, only those that are not.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) online: Option<bool>,
    /// So many at most.
    #[arg(long, value_name = "N")]
    pub(crate) limit: Option<u64>,
    #[command(flatten)]
    pub(crate) api: ManagementArguments,
}

#[derive(Args, Debug)]
pub(crate) struct KickArguments {
    /// The client id.
    #[arg(value_name = "ID")]
    pub(crate) id: String,
    /// End its session as well: what waits for it is gone.
    #[arg(long)]
    pub(crate) delete_session: bool,
    #[command(flatten)]
    pub(crate) api: ManagementArguments,
}

#[derive(Subcommand, Debug)]
pub(crate) enum SessionsCommand {
    /// List persistent sessions with their queues.
    List(SessionListArguments),
    /// Show the persistent session of a client.
    Show(SessionArguments),
    /// Delete the session of a client, with its subscriptions, its queue and its connection.
    Delete(SessionArguments),
}

#[derive(Args, Debug)]
pub(crate) struct SessionListArguments {
    /// So many at most.
    #[arg(long, value_name = "N")]
    pub(crate) limit: Option<usize>,
    #[command(flatten)]
    pub(crate) api: ManagementArguments,
}

#[derive(Args, Debug)]
pub(crate) struct SessionArguments {
    /// The client id.
    #[arg(value_name = "ID")]
    pub(crate) id: String,
    #[command(flatten)]
    pub(crate) api: ManagementArguments,
}

#[derive(Args, Debug)]
pub(crate) struct DrainArguments {
    /// The node's name.
    #[arg(value_name = "NODE", value_parser = node_name)]
    pub(crate) name: String,
    /// Let it serve again.
    #[arg(long)]
    pub(crate) undo: bool,
    #[command(flatten)]
    pub(crate) api: ManagementArguments,
}

#[derive(Args, Debug)]
pub(crate) struct RefusalsArguments {
    /// Only those with this text in client id, account or address.
    #[arg(value_name = "TEXT")]
    pub(crate) text: Option<String>,
    /// At most so many, the latest first.
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub(crate) limit: u32,
    #[command(flatten)]
    pub(crate) api: ManagementArguments,
}

#[derive(Args, Debug)]
pub(crate) struct LogLevelArguments {
    /// What it logs from now on, until it ends: error, warn, info, debug, trace, or such as `info,rollcall_raft=debug`.
    /// Without it, what it logs is told.
    #[arg(value_name = "LEVEL")]
    pub(crate) directives: Option<String>,
    /// Of the node whose admin address this is.
    #[command(flatten)]
    pub(crate) api: ManagementArguments,
}

#[derive(Args, Debug)]
pub(crate) struct JoinArguments {
    /// The node's name.
    #[arg(value_name = "NODE", value_parser = node_name)]
    pub(crate) name: String,
    #[command(flatten)]
    pub(crate) wait: WaitArguments,
    #[command(flatten)]
    pub(crate) api: ManagementArguments,
}

#[derive(Args, Debug)]
pub(crate) struct WaitArguments {
    /// How long to wait, in seconds; then the exit code is 1.
    #[arg(long, value_name = "S", default_value_t = 300, value_parser = clap::value_parser!(u64).range(1..=86_400))]
    pub(crate) timeout_s: u64,
}

#[derive(Args, Debug)]
pub(crate) struct BackupArguments {
    /// The file to write; `-` is standard output.
    #[arg(long, short, value_name = "FILE", default_value = "rollcall.backup")]
    pub(crate) output: PathBuf,
    /// Replace the file if it is there.
    #[arg(long)]
    pub(crate) force: bool,
    #[command(flatten)]
    pub(crate) api: ManagementArguments,
}

#[derive(Args, Debug)]
pub(crate) struct RestoreArguments {
    /// The backup.
    #[arg(value_name = "FILE")]
    pub(crate) file: PathBuf,
    /// Only check that the file is a whole backup; no node is asked.
    #[arg(long)]
    pub(crate) check: bool,
    #[command(flatten)]
    pub(crate) api: ManagementArguments,
}

#[derive(Subcommand, Debug)]
pub(crate) enum UsersCommand {
    /// List users with their roles.
    List(ListArguments),
    /// Add a user.
    Add(UserAddArguments),
    /// Give a user another role; it keeps its password.
    Role(UserRoleArguments),
    /// Remove a user; its connections are closed on all nodes.
    Remove(NamedArguments),
    /// Give a user another password.
    Password(UserPasswordArguments),
}

#[derive(Args, Debug)]
pub(crate) struct ListArguments {
    #[command(flatten)]
    pub(crate) api: ManagementArguments,
}

#[derive(Args, Debug)]
pub(crate) struct NamedArguments {
    /// Its name.
    #[arg(value_name = "NAME")]
    pub(crate) name: String,
    #[command(flatten)]
    pub(crate) api: ManagementArguments,
}

#[derive(Args, Debug)]
pub(crate) struct UserAddArguments {
    /// The user's name.
    #[arg(value_name = "NAME")]
    pub(crate) name: String,
    /// What it may do.
    #[arg(long, value_enum, value_name = "ROLE", default_value = "client")]
    pub(crate) role: UserRole,
    #[command(flatten)]
    pub(crate) new: NewPasswordArguments,
    #[command(flatten)]
    pub(crate) api: ManagementArguments,
}

#[derive(Args, Debug)]
pub(crate) struct UserRoleArguments {
    /// The user's name.
    #[arg(value_name = "NAME")]
    pub(crate) name: String,
    /// What it may do from now on.
    #[arg(value_enum, value_name = "ROLE")]
    pub(crate) role: UserRole,
    #[command(flatten)]
    pub(crate) api: ManagementArguments,
}

#[derive(Args, Debug)]
pub(crate) struct UserPasswordArguments {
    /// The user's name.
    #[arg(value_name = "NAME")]
    pub(crate) name: String,
    #[command(flatten)]
    pub(crate) new: NewPasswordArguments,
    #[command(flatten)]
    pub(crate) api: ManagementArguments,
}

#[derive(Args, Debug)]
pub(crate) struct NewPasswordArguments {
    /// The user's password; without it, the first line of standard input.
    #[arg(long, value_name = "PASSWORD", env = "ROLLCALL_NEW_PASSWORD", hide_env_values = true)]
    pub(crate) new_password: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum UserRole {
    /// MQTT and the status query, as policies allow.
    Client,
    /// Reads the management API.
    Viewer,
    /// Operates clients and nodes.
    Operator,
    /// Everything.
    Admin,
}

impl UserRole {
    /// Its name in the management API.
    pub(crate) fn name(self) -> &'static str {
        match self {
            UserRole::Client => "client",
            UserRole::Viewer => "viewer",
            UserRole::Operator => "operator",
            UserRole::Admin => "admin",
        }
    }
}

#[derive(Subcommand, Debug)]
pub(crate) enum PoliciesCommand {
    /// List policies in the order they are tried.
    List(ListArguments),
    /// Print one policy as JSON.
    Show(NamedArguments),
    /// Put policies from a file: each replaces the one of its name where it stands, or is added at the end.
    Set(PolicySetArguments),
    /// Move a policy to another place in the order: the first that matches decides.
    Place(PolicyPlaceArguments),
    /// Remove a policy.
    Remove(NamedArguments),
    /// Say which rule decides about a request that somebody might make.
    Explain(PolicyExplainArguments),
}

#[derive(Args, Debug)]
pub(crate) struct PolicySetArguments {
    /// JSON: one policy, several in an array, or what `list --json` prints; `-` is standard input.
    #[arg(value_name = "FILE")]
    pub(crate) file: PathBuf,
    #[command(flatten)]
    pub(crate) api: ManagementArguments,
}

#[derive(Args, Debug)]
pub(crate) struct PolicyPlaceArguments {
    /// The policy's name.
    #[arg(value_name = "NAME")]
    pub(crate) name: String,
    /// Its place afterwards: 0 is the first; beyond the end means the end.
    #[arg(value_name = "PLACE")]
    pub(crate) place: u32,
    #[command(flatten)]
    pub(crate) api: ManagementArguments,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum AskedAction {
    /// To connect.
    Connect,
    /// To publish.
    Pub,
    /// To subscribe.
    Sub,
}

#[derive(Args, Debug)]
pub(crate) struct PolicyExplainArguments {
    /// What somebody wants to do.
    #[arg(value_enum, value_name = "ACTION")]
    pub(crate) action: AskedAction,
    /// The topic or the filter, of `pub` and `sub`.
    #[arg(value_name = "TOPIC", required_if_eq_any = [("action", "pub"), ("action", "sub")])]
    pub(crate) topic: Option<String>,
    /// As which client; `pub` and `sub` need one.
    #[arg(long, value_name = "ID", required_if_eq_any = [("action", "pub"), ("action", "sub")])]
    pub(crate) client_id: Option<String>,
    /// As which account.
    #[arg(long, value_name = "NAME")]
    pub(crate) username: Option<String>,
    /// From which address.
    #[arg(long, value_name = "ADDRESS")]
    pub(crate) ip: Option<IpAddr>,
    /// With this QoS.
    #[arg(long, value_name = "QOS", default_value_t = 0, value_parser = clap::value_parser!(u8).range(0..=2))]
    pub(crate) qos: u8,
    /// With the RETAIN flag.
    #[arg(long)]
    pub(crate) retain: bool,
    #[command(flatten)]
    pub(crate) api: ManagementArguments,
}

/// Names need no encoding in a path.
pub(crate) fn node_name(text: &str) -> Result<String, String> {
    let fits = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
    if text.is_empty() || !text.chars().all(fits) || text.starts_with('.') {
        return Err("a node's name consists of A-Z a-z 0-9 . _ -".to_owned());
    }
    Ok(text.to_owned())
}
