//! The options of `export` and `apply`.

use crate::management::arguments::{ManagementArguments, PolicyConsentArguments};
use clap::Args;
use rollcall_terminal::duration;
use std::path::PathBuf;

#[derive(Args, Debug)]
pub struct ExportArguments {
    /// The file to write or overwrite. By default, standard output.
    #[arg(value_name = "FILE")]
    pub(super) file: Option<PathBuf>,
    #[command(flatten)]
    pub(super) api: ManagementArguments,
}

#[derive(Args, Debug)]
pub struct ApplyArguments {
    /// TOML files as `rollcall export` writes them, or `-` for standard input. Together they form one manifest.
    #[arg(value_name = "FILE", required = true)]
    pub(super) files: Vec<PathBuf>,
    /// Validate the files and show the diff, but change nothing.
    #[arg(long)]
    pub(super) dry_run: bool,
    /// Delete what the files do not list. With a value such as `rules,sinks`, only in those sections.
    #[arg(long, value_name = "SECTIONS", num_args = 0..=1, require_equals = true, value_delimiter = ',')]
    #[arg(value_parser = crate::list_option::item)]
    pub(super) prune: Option<Vec<String>>,
    /// Also prune users, sinks and sources that have undelivered messages.
    #[arg(long, requires = "prune")]
    pub(super) discard_records: bool,
    /// A CSV file with the columns `username` and `password`, for the users of the manifest.
    #[arg(long, value_name = "FILE")]
    pub(super) passwords: Option<PathBuf>,
    /// Create new users even if they have no password. They cannot log in until one is set.
    #[arg(long)]
    pub(super) without_passwords: bool,
    /// Wait this long for a cluster that is unreachable, unavailable or being upgraded.
    #[arg(long = "retry-for", value_name = "DURATION")]
    #[arg(value_parser = duration::seconds::<u64>(0..=u64::MAX))]
    pub(super) wait: Option<u64>,
    #[command(flatten)]
    pub(super) confirmed: PolicyConsentArguments,
    #[command(flatten)]
    pub(super) api: ManagementArguments,
}
