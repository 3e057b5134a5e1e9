//! The options of `rollcall import`.

use crate::management::{
    arguments::{ManagementArguments, PolicyConsentArguments},
    devices::transfer,
};
use crate::mqtt::retained::OtherBrokerArguments;
use clap::{ArgGroup, Args, Subcommand};
use rollcall_api_model::{Consent, RECORDS_DISCARDED};
use std::path::PathBuf;

#[derive(Subcommand, Debug)]
pub enum ImportCommand {
    /// Import Mosquitto's users, ACL, bridges, listeners and limits.
    Mosquitto(MosquittoArguments),
    /// Import EMQX's users, acl.conf and republish rules.
    Emqx(EmqxArguments),
    /// Import users from a CSV file with the columns username, and password or password_hash.
    Users(UsersArguments),
    /// Register device certificates from a CSV file with the columns certificate_file, client_id and state.
    ///
    /// Only certificate_file is required; its paths are relative to the CSV file. Register the certificate authority
    /// first.
    Certificates(CertificatesArguments),
    /// Import device secrets; the same as `rollcall devices import`.
    Devices(transfer::ImportArguments),
    /// Copy the retained messages of a running broker.
    ///
    /// Each message is published with QoS 1, so current subscribers and rules receive it. A topic that already has a
    /// retained message keeps it.
    Retained(RetainedArguments),
}

#[derive(Args, Debug)]
pub(crate) struct TargetArguments {
    /// Print the report and change nothing. Without a reachable cluster, only the input is checked.
    #[arg(long)]
    pub(super) dry_run: bool,
    #[command(flatten)]
    pub(super) api: ManagementArguments,
}

#[derive(Args, Debug)]
pub(crate) struct ConflictArguments {
    /// Overwrite what differs from an earlier import, including passwords, and create deleted users again.
    #[arg(long)]
    pub(super) replace: bool,
    /// Delete all other users with the role client, and with --config the bridges that it no longer has.
    #[arg(long)]
    pub(super) prune: bool,
    /// Import even if existing allow policies come first and may grant the imported users more.
    #[arg(long)]
    pub(super) keep_policies: bool,
    /// Also prune users and bridges that have undelivered messages.
    #[arg(long, requires = "prune")]
    pub(super) discard_records: bool,
    #[command(flatten)]
    pub(super) confirmed: PolicyConsentArguments,
}

impl ConflictArguments {
    pub(super) fn consent(&self) -> Consent {
        self.confirmed.consent().accepting(RECORDS_DISCARDED, self.discard_records)
    }
}

#[derive(Args, Debug)]
#[command(group(ArgGroup::new("input").required(true).multiple(true).args(["config", "passwords", "acl"])))]
pub struct MosquittoArguments {
    /// mosquitto.conf. The files that it names are imported too.
    #[arg(long, value_name = "FILE")]
    pub(super) config: Option<PathBuf>,
    /// The password file, instead of the one in the configuration.
    #[arg(long, value_name = "FILE")]
    pub(super) passwords: Option<PathBuf>,
    /// The ACL file, instead of the one in the configuration.
    #[arg(long, value_name = "FILE")]
    pub(super) acl: Option<PathBuf>,
    /// Also import passwords in clear text, which Mosquitto rejects.
    #[arg(long)]
    pub(super) clear_passwords: bool,
    /// Write the Rollcall configuration to this file instead of printing it. --replace merges it into an existing file.
    #[arg(long, value_name = "FILE", requires = "config")]
    pub(super) write_config: Option<PathBuf>,
    /// Only translate the configuration, before a cluster exists.
    #[arg(long, requires = "config")]
    pub(super) config_only: bool,
    #[command(flatten)]
    pub(super) conflicts: ConflictArguments,
    #[command(flatten)]
    pub(super) target: TargetArguments,
}

#[derive(Args, Debug)]
#[command(group(ArgGroup::new("input").required(true).multiple(true).args(["users", "acl", "rules", "use_username_as_clientid"])))]
pub struct EmqxArguments {
    /// CSV or JSON with user_id, password_hash, salt and is_superuser.
    #[arg(long, value_name = "FILE")]
    pub(super) users: Option<PathBuf>,
    /// acl.conf.
    #[arg(long, value_name = "FILE")]
    pub(super) acl: Option<PathBuf>,
    /// The JSON response of GET /api/v5/rules. Rules are imported with their republish actions.
    #[arg(long, value_name = "FILE")]
    pub(super) rules: Option<PathBuf>,
    /// The authenticator's password_hash_algorithm.
    #[arg(long, value_name = "NAME", value_parser = ["plain", "md5", "sha", "sha256", "sha512", "pbkdf2", "bcrypt"])]
    pub(super) algorithm: Option<String>,
    /// Its salt_position, for plain, md5 and the sha algorithms.
    #[arg(long, value_name = "POSITION", value_parser = ["prefix", "suffix", "disable"], requires = "algorithm")]
    pub(super) salt_position: Option<String>,
    /// Its mac_fun, for pbkdf2.
    #[arg(long, value_name = "NAME", value_parser = ["md5", "sha", "sha224", "sha256", "sha384", "sha512"])]
    pub(super) mac_fun: Option<String>,
    /// Its iterations, for pbkdf2.
    #[arg(long, value_name = "N")]
    pub(super) iterations: Option<u32>,
    /// A user in the file whose password you know. The import stops if the hash settings do not match it.
    #[arg(long, value_name = "NAME", requires_all = ["check_password_file", "users"])]
    pub(super) check_user: Option<String>,
    /// File with that user's password.
    #[arg(long, value_name = "FILE", requires = "check_user")]
    pub(super) check_password_file: Option<PathBuf>,
    /// EMQX's authorization.no_match.
    #[arg(long, value_name = "EFFECT", value_parser = ["allow", "deny"], default_value = "deny")]
    pub(super) no_match: String,
    /// Pass this if EMQX has mqtt.use_username_as_clientid = true. It creates a client id rule for all users.
    #[arg(long)]
    pub(super) use_username_as_clientid: bool,
    #[command(flatten)]
    pub(super) conflicts: ConflictArguments,
    #[command(flatten)]
    pub(super) target: TargetArguments,
}

#[derive(Args, Debug)]
pub struct UsersArguments {
    /// The CSV file.
    #[arg(value_name = "FILE")]
    pub(super) file: PathBuf,
    /// Set the passwords of existing users with the role client, and create deleted users again.
    #[arg(long)]
    pub(super) replace: bool,
    /// Delete all other users with the role client.
    #[arg(long)]
    pub(super) prune: bool,
    /// Also prune users whose sessions have undelivered messages.
    #[arg(long, requires = "prune")]
    pub(super) discard_records: bool,
    #[command(flatten)]
    pub(super) target: TargetArguments,
}

#[derive(Args, Debug)]
pub struct CertificatesArguments {
    /// The CSV file.
    #[arg(value_name = "FILE")]
    pub(super) file: PathBuf,
    #[command(flatten)]
    pub(super) target: TargetArguments,
}

#[derive(Args, Debug)]
pub struct RetainedArguments {
    #[command(flatten)]
    pub(super) source: OtherBrokerArguments,
    #[command(flatten)]
    pub(super) target: TargetArguments,
}
