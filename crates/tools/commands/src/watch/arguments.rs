//! The options of `rollcall watch`.

use crate::context::HttpLoginArguments;
use clap::Args;

#[derive(Args, Debug)]
pub struct WatchArguments {
    /// Only this client.
    #[arg(long = "client-id", value_name = "ID")]
    pub(crate) client: Option<String>,
    /// Only clients whose id has this prefix.
    #[arg(long, value_name = "PREFIX", conflicts_with = "client")]
    pub(crate) prefix: Option<String>,
    /// Show raised and cleared alerts instead of connects and disconnects.
    #[arg(long)]
    pub(crate) alerts: bool,
    /// Only the alerts of this fleet.
    #[arg(long, value_name = "NAME", requires = "alerts")]
    pub(crate) fleet: Option<String>,
    /// Resume after this event id, as printed by `--json`. By default only new events are shown.
    #[arg(long, value_name = "TOKEN")]
    pub(crate) from: Option<String>,
    /// HTTP addresses of nodes; if one fails, the next is used. By default the context's, or http://127.0.0.1:8080.
    #[arg(long, value_name = "URL", env = "ROLLCALL_URL", value_delimiter = ',')]
    #[arg(value_parser = crate::list_option::item)]
    pub(crate) url: Vec<String>,
    #[command(flatten)]
    pub(crate) login: HttpLoginArguments,
    /// Print one JSON object per event, with its id. Includes events that only report the stream's position.
    #[arg(long)]
    pub(crate) json: bool,
}
