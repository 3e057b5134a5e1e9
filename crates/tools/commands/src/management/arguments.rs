//! The options of the management subcommands.

use super::{
    duration::parse_seconds,
    search_options::{ClientSearchOptions, SessionSearchOptions},
};
use crate::context::HttpLoginArguments;
use clap::{Args, Subcommand, ValueEnum};
use rollcall_api_model::Role;
use rollcall_api_model::{CLIENTS_AFFECTED, CONFINEMENT_LIFTED, Consent, RECORDS_DISCARDED};
use rollcall_terminal::duration;
use std::{net::IpAddr, path::PathBuf};

// The options of a command that changes a setting. A doc comment would replace the command's help.
#[derive(Args, Debug)]
pub struct Change<T: Args> {
    /// Change nothing; report what the change would open, cut off or delete.
    #[arg(long)]
    pub(super) dry_run: bool,
    #[command(flatten)]
    pub(super) of: T,
}

// The options of a command that removes something which can hold messages.
#[derive(Args, Debug)]
pub struct Removal<T: Args> {
    /// Also delete the messages that a user's sessions, a sink, a source or a webhook have not delivered.
    #[arg(long)]
    discard_records: bool,
    #[command(flatten)]
    pub(super) change: Change<T>,
}

impl<T: Args> Removal<T> {
    pub(super) fn confirm(&self, path: &str) -> String {
        Consent::default().accepting(RECORDS_DISCARDED, self.discard_records).add_to(path)
    }
}

// The flags that confirm what a change of policies does beyond its purpose.
#[derive(Args, Debug, Default)]
pub(crate) struct PolicyConsentArguments {
    /// Confirm that clients lose access through allow policies or imported ones.
    #[arg(long, short)]
    yes: bool,
    /// Confirm that clients that a policy confined get `default_policy`, and with it every topic.
    #[arg(long)]
    widen: bool,
}

impl PolicyConsentArguments {
    pub(super) fn consent(&self) -> Consent {
        Consent::default().accepting(CLIENTS_AFFECTED, self.yes).accepting(CONFINEMENT_LIFTED, self.widen)
    }
}

#[derive(Args, Debug)]
pub(crate) struct ManagementArguments {
    /// Any node's admin address. By default the context's, or http://127.0.0.1:8081.
    #[arg(long, value_name = "URL", env = "ROLLCALL_ADMIN_URL")]
    pub(crate) url: Option<String>,
    #[command(flatten)]
    pub(crate) login: HttpLoginArguments,
    /// Authenticate with the cluster secret from this node configuration file or data directory instead of a user. Loopback only.
    #[arg(long, value_name = "FILE", env = "ROLLCALL_AS_NODE")]
    pub(crate) as_node: Option<PathBuf>,
    /// Print JSON, one object per line.
    #[arg(long, default_value_if("json_lines", "true", "true"))]
    pub(crate) json: bool,
    /// Print JSON, with a separate line for each item of a list.
    #[arg(long)]
    pub(crate) json_lines: bool,
}

#[derive(Subcommand, Debug)]
pub enum ClientsCommand {
    /// List clients with their state, node and user.
    List(Box<ClientsArguments>),
    /// Show what is wrong with a client, followed by its status, session, subscriptions, queue and rejections.
    ///
    /// Exits with 1 if the client's status is unknown. A client with problems is not a failure.
    Show(Box<SessionArguments>),
}

#[derive(Args, Debug)]
pub struct ClientsArguments {
    /// Only clients whose id has this prefix.
    #[arg(long, value_name = "PREFIX")]
    pub(crate) prefix: Option<String>,
    /// Only clients online on this node.
    #[arg(long, value_name = "NAME")]
    pub(crate) node: Option<String>,
    /// Only clients of this user.
    #[arg(long, value_name = "NAME")]
    pub(crate) username: Option<String>,
    /// Only online clients; with `=false`, only offline clients.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) online: Option<bool>,
    #[command(flatten)]
    pub(crate) options: Box<ClientSearchOptions>,
    /// Maximum number of clients to list.
    #[arg(long, value_name = "N")]
    pub(crate) limit: Option<u64>,
    #[command(flatten)]
    pub(crate) api: ManagementArguments,
}

#[derive(Args, Debug)]
pub struct KickArguments {
    /// The client id.
    #[arg(value_name = "ID")]
    pub(crate) id: String,
    /// Also remove the client's session, including its queued messages.
    #[arg(long = "remove-session")]
    pub(crate) delete_session: bool,
    #[command(flatten)]
    pub(crate) api: ManagementArguments,
}

#[derive(Subcommand, Debug)]
pub enum SessionsCommand {
    /// List persistent sessions with their queues.
    ///
    /// The state `away` means that the client is offline. The column `account` is the session's user name.
    List(SessionListArguments),
    /// Show the persistent session of a client, and its oldest queued messages.
    Show(SessionShowArguments),
    /// Remove the session of a client, with its subscriptions, its queue and its connection, or offline sessions in bulk.
    ///
    /// A removal in bulk first prints the number of sessions and their queued messages. It never removes the session of
    /// a client that is connected, and can be repeated after an interruption.
    Remove(Box<SessionRemoveArguments>),
}

#[derive(Args, Debug)]
pub struct SessionRemoveArguments {
    /// The client id.
    #[arg(value_name = "ID", required_unless_present_any = ["client_id", "username", "offline_for", "all"])]
    pub(super) id: Option<String>,
    #[command(flatten)]
    pub(super) bulk: SessionRemovalOptions,
    #[command(flatten)]
    pub(super) api: ManagementArguments,
}

#[derive(Args, Debug)]
pub(super) struct SessionRemovalOptions {
    /// Remove the offline sessions whose client id matches this pattern, with `*` and `?`.
    #[arg(long, value_name = "PATTERN", conflicts_with = "id")]
    pub(super) client_id: Option<String>,
    /// Remove the offline sessions whose user name matches this pattern.
    #[arg(long, value_name = "PATTERN", conflicts_with = "id")]
    pub(super) username: Option<String>,
    /// Remove the sessions that have been offline for at least this long, such as `2d`.
    #[arg(long, value_name = "DURATION", value_parser = parse_seconds, conflicts_with = "id")]
    pub(super) offline_for: Option<u32>,
    /// Allow a selection that covers every offline session.
    #[arg(long, conflicts_with = "id")]
    pub(super) all: bool,
    /// Remove nothing; count the selected sessions and their queued messages.
    #[arg(long, conflicts_with = "id")]
    pub(super) dry_run: bool,
    /// Remove the selected sessions without asking for confirmation.
    #[arg(long)]
    pub(super) yes: bool,
}

#[derive(Args, Debug)]
pub struct SessionListArguments {
    #[command(flatten)]
    pub(crate) options: Box<SessionSearchOptions>,
    /// Maximum number of sessions to list.
    #[arg(long, value_name = "N")]
    pub(crate) limit: Option<usize>,
    #[command(flatten)]
    pub(crate) api: ManagementArguments,
}

#[derive(Args, Debug)]
pub struct SessionArguments {
    /// The client id.
    #[arg(value_name = "ID")]
    pub(crate) id: String,
    #[command(flatten)]
    pub(crate) api: ManagementArguments,
}

#[derive(Args, Debug)]
pub struct SessionShowArguments {
    /// Maximum number of queued messages to show.
    #[arg(long, value_name = "N", default_value_t = 20, value_parser = clap::value_parser!(u8).range(0..=100))]
    pub(crate) messages: u8,
    #[command(flatten)]
    pub(crate) session: SessionArguments,
}

#[derive(Args, Debug)]
pub struct DrainArguments {
    /// The node's name.
    #[arg(value_name = "NODE", value_parser = node_name)]
    pub(crate) name: String,
    /// Let the node serve clients again.
    #[arg(long)]
    pub(crate) undo: bool,
    #[command(flatten)]
    pub(crate) api: ManagementArguments,
}

#[derive(Args, Debug)]
pub struct RefusalsArguments {
    /// Only entries whose client id, user, address or topic contains this text.
    #[arg(value_name = "TEXT")]
    pub(crate) text: Option<String>,
    /// Only entries of exactly this client id.
    #[arg(long, value_name = "ID")]
    pub(crate) client_id: Option<String>,
    /// Maximum number of entries, newest first.
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub(crate) limit: u32,
    #[command(flatten)]
    pub(crate) api: ManagementArguments,
}

#[derive(Args, Debug)]
pub struct LogLevelArguments {
    /// New log level until the node exits: error, warn, info, debug, trace, or directives such as
    /// `info,rollcall_raft=debug`. If omitted, prints the current level.
    #[arg(value_name = "LEVEL")]
    pub(crate) directives: Option<String>,
    /// Selects the node by its admin address.
    #[command(flatten)]
    pub(crate) api: ManagementArguments,
}

#[derive(Args, Debug)]
pub struct JoinArguments {
    /// The node's name.
    #[arg(value_name = "NODE", value_parser = node_name)]
    pub(crate) name: String,
    #[command(flatten)]
    pub(crate) wait: WaitArguments,
    #[command(flatten)]
    pub(crate) api: ManagementArguments,
}

#[derive(Args, Debug)]
pub struct NodesArguments {
    /// Only this node. `rollcall nodes show NAME` does the same.
    #[arg(long, value_name = "NAME", value_parser = node_name)]
    pub(crate) node: Option<String>,
    /// Show each node's version, uptime, CPU, memory and disk instead.
    #[arg(long)]
    pub(crate) resources: bool,
    /// Show only how many more nodes may fail, and whether a zone may. It normally follows the list, on standard error.
    #[arg(long, conflicts_with_all = ["node", "resources"])]
    pub(crate) fault_tolerance: bool,
    #[command(flatten)]
    pub(crate) api: ManagementArguments,
}

#[derive(Args, Debug)]
pub struct LeaveArguments {
    /// The node's name.
    #[arg(value_name = "NAME", value_parser = node_name)]
    pub(crate) name: String,
    /// Wait until the node has left the cluster.
    #[arg(long = "wait")]
    pub(crate) until_gone: bool,
    #[command(flatten)]
    pub(crate) wait: WaitArguments,
    #[command(flatten)]
    pub(crate) api: ManagementArguments,
}

#[derive(Args, Debug)]
pub(crate) struct WaitArguments {
    /// Timeout; exits with 1 when it expires.
    #[arg(long = "timeout", value_name = "DURATION", default_value = "5m")]
    #[arg(value_parser = duration::seconds::<u64>(1..=86_400))]
    pub(crate) timeout_s: u64,
}

#[derive(Args, Debug)]
pub struct BackupArguments {
    /// The file to write; `-` is standard output.
    #[arg(long, short, value_name = "FILE", default_value = "rollcall.backup")]
    pub(crate) output: PathBuf,
    /// Read the data directories of stopped nodes instead of a running cluster. Needs no quorum.
    #[arg(long, value_name = "DIR", num_args = 1.., conflicts_with_all = ["directory", "keep"])]
    pub(crate) from_data: Vec<PathBuf>,
    /// Add the backup to this directory, delete old ones, and reset the cluster's backup age. For scheduled backups.
    #[arg(long, value_name = "DIR", conflicts_with_all = ["output", "force"])]
    pub(crate) directory: Option<PathBuf>,
    /// The number of this cluster's backups that stay in the directory. Default: 7.
    #[arg(long, value_name = "N", requires = "directory", conflicts_with_all = ["output", "force"], value_parser = clap::value_parser!(u16).range(1..))]
    pub(crate) keep: Option<u16>,
    /// Overwrite the file if it exists.
    #[arg(long)]
    pub(crate) force: bool,
    #[command(flatten)]
    pub(crate) api: ManagementArguments,
}

#[derive(Args, Debug)]
pub struct RestoreArguments {
    /// The backup file.
    #[arg(value_name = "FILE")]
    pub(crate) file: PathBuf,
    /// Only verify that the file is a complete backup; contacts no node.
    #[arg(long)]
    pub(crate) check: bool,
    /// Restore all sinks and sources as disabled. Use this for a copy that runs next to the original.
    #[arg(long)]
    pub(crate) disable_integrations: bool,
    #[command(flatten)]
    pub(crate) api: ManagementArguments,
}

#[derive(Subcommand, Debug)]
pub enum UsersCommand {
    /// List users with their roles.
    List(UserListArguments),
    /// Show a user's role, and the clients that still use its previous password.
    Show(NamedArguments),
    /// Create a user, or change its role or password.
    ///
    /// With `--role`, an existing user keeps its password unless you give one, which a higher role requires. A pipe or
    /// file on standard input is read only with `--password-stdin`. In a script, add `< /dev/null` to lower a role.
    ///
    /// Without `--overlap`, a new password closes the old one's connections, and revokes the user's API tokens.
    Set(Change<UserSetArguments>),
    /// End a user's previous password now; its connections are closed.
    EndOverlap(NamedArguments),
    /// Remove a user; its connections are closed on all nodes.
    ///
    /// Its devices stay in their fleets and can raise alerts. To remove a whole device, use `rollcall devices decommission`.
    Remove(Removal<NamedArguments>),
    /// Change a user's password. Viewers and operators may change their own.
    Password(UserPasswordArguments),
}

#[derive(Args, Debug)]
pub struct ListArguments {
    #[command(flatten)]
    pub(crate) api: ManagementArguments,
}

#[derive(Args, Debug)]
pub struct NamedArguments {
    /// Name of the user or policy.
    #[arg(value_name = "NAME")]
    pub(crate) name: String,
    #[command(flatten)]
    pub(crate) api: ManagementArguments,
}

#[derive(Args, Debug)]
pub struct UserListArguments {
    /// Only names that contain this text, in any letter case.
    #[arg(long, value_name = "TEXT")]
    pub(crate) search: Option<String>,
    /// Only users with this role.
    #[arg(long, value_enum, value_name = "ROLE")]
    pub(crate) role: Option<UserRole>,
    #[command(flatten)]
    pub(crate) api: ManagementArguments,
}

#[derive(Args, Debug)]
pub struct UserSetArguments {
    /// The user's name.
    #[arg(value_name = "NAME", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub(crate) name: String,
    /// The user's role. By default the current one, or client for a new user.
    #[arg(long, value_enum, value_name = "ROLE")]
    pub(crate) role: Option<UserRole>,
    /// The user's password.
    #[arg(long, value_name = "PASSWORD", env = "ROLLCALL_NEW_PASSWORD", hide_env_values = true)]
    pub(crate) new_password: Option<String>,
    /// Read the user's password from standard input, which must have exactly one line.
    #[arg(long, conflicts_with = "new_password")]
    pub(crate) password_stdin: bool,
    /// Keep the current password valid for this long, such as 7d.
    #[arg(long, value_name = "DURATION", value_parser = super::duration::parse_seconds)]
    pub(crate) overlap: Option<u32>,
    #[command(flatten)]
    pub(crate) api: ManagementArguments,
}

#[derive(Args, Debug)]
pub struct UserPasswordArguments {
    /// The user's name.
    #[arg(value_name = "NAME")]
    pub(crate) name: String,
    /// Keep the current password valid for this long, such as 7d.
    #[arg(long, value_name = "DURATION", value_parser = super::duration::parse_seconds)]
    pub(crate) overlap: Option<u32>,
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
    /// Use MQTT and status queries, as policies allow.
    Client,
    /// Read the management API, but change and publish nothing.
    Viewer,
    /// Also read payloads, and manage clients and nodes.
    Operator,
    /// Full access.
    Admin,
}

impl UserRole {
    pub(crate) fn to_model(self) -> Role {
        match self {
            UserRole::Client => Role::Client,
            UserRole::Viewer => Role::Viewer,
            UserRole::Operator => Role::Operator,
            UserRole::Admin => Role::Admin,
        }
    }
}

#[derive(Subcommand, Debug)]
pub enum PoliciesCommand {
    /// List policies in evaluation order.
    List(ListArguments),
    /// Print one policy as JSON.
    Show(NamedArguments),
    /// Load policies from a file.
    ///
    /// The policies are stored in one step, in the order of the file. Policies that the file does not name stay. A new
    /// policy goes before the file's next stored policy, or else at the end, but before `default_policy`.
    Set(PolicySetArguments),
    /// Change a policy's position; the first matching policy decides.
    Move(PolicyPlaceArguments),
    /// Remove a policy.
    Remove(PolicyRemoveArguments),
    /// Show which rule would allow or deny a request.
    Explain(PolicyExplainArguments),
}

#[derive(Args, Debug)]
pub struct PolicySetArguments {
    /// JSON file with one policy, an array of policies, or the output of `list --json`; `-` is standard input.
    #[arg(value_name = "FILE")]
    pub(crate) file: PathBuf,
    /// Put the file's policies together at this position, from 0.
    #[arg(long = "position", value_name = "POSITION")]
    pub(crate) place: Option<u32>,
    /// Change nothing; report what the change would open or cut off, and what cannot match.
    #[arg(long)]
    pub(crate) dry_run: bool,
    #[command(flatten)]
    pub(crate) confirmed: PolicyConsentArguments,
    #[command(flatten)]
    pub(crate) api: ManagementArguments,
}

#[derive(Args, Debug)]
pub struct PolicyRemoveArguments {
    /// The policy's name.
    #[arg(value_name = "NAME")]
    pub(crate) name: String,
    /// Change nothing; report what the change would open or cut off, and what cannot match.
    #[arg(long)]
    pub(crate) dry_run: bool,
    #[command(flatten)]
    pub(crate) confirmed: PolicyConsentArguments,
    #[command(flatten)]
    pub(crate) api: ManagementArguments,
}

#[derive(Args, Debug)]
pub struct PolicyPlaceArguments {
    /// The policy's name.
    #[arg(value_name = "NAME")]
    pub(crate) name: String,
    /// New position, from 0; a position past the end moves the policy to the end.
    #[arg(value_name = "POSITION")]
    pub(crate) place: u32,
    /// Change nothing; report what the change would open or cut off, and what cannot match.
    #[arg(long)]
    pub(crate) dry_run: bool,
    #[command(flatten)]
    pub(crate) confirmed: PolicyConsentArguments,
    #[command(flatten)]
    pub(crate) api: ManagementArguments,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum ExplainAction {
    /// Connect.
    Connect,
    /// Publish.
    Pub,
    /// Subscribe.
    Sub,
}

#[derive(Args, Debug)]
pub struct PolicyExplainArguments {
    /// The action to test.
    #[arg(value_enum, value_name = "ACTION")]
    pub(crate) action: ExplainAction,
    /// The topic for `pub`, or the filter for `sub`.
    #[arg(value_name = "TOPIC", required_if_eq_any = [("action", "pub"), ("action", "sub")])]
    pub(crate) topic: Option<String>,
    /// Client id of the request; required for `pub` and `sub`.
    #[arg(long, value_name = "ID", required_if_eq_any = [("action", "pub"), ("action", "sub")])]
    pub(crate) client_id: Option<String>,
    /// User of the request.
    #[arg(long, value_name = "NAME")]
    pub(crate) username: Option<String>,
    /// Source address of the request.
    #[arg(long = "address", value_name = "ADDRESS")]
    pub(crate) ip: Option<IpAddr>,
    /// QoS of the request.
    #[arg(long, value_name = "QOS", default_value_t = 0, value_parser = clap::value_parser!(u8).range(0..=2))]
    pub(crate) qos: u8,
    /// Set the RETAIN flag.
    #[arg(long)]
    pub(crate) retain: bool,
    #[command(flatten)]
    pub(crate) api: ManagementArguments,
}

/// Validates a node name. Valid names need no encoding in a URL path.
pub(crate) fn node_name(text: &str) -> Result<String, String> {
    let fits = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
    if text.is_empty() || !text.chars().all(fits) || text.starts_with('.') {
        return Err("a node name must consist of A-Z a-z 0-9 . _ - and must not start with a dot".to_owned());
    }
    Ok(text.to_owned())
}
