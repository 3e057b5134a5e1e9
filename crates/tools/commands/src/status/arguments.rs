//! The options of `rollcall status`.

use crate::context::HttpLoginArguments;
use clap::Args;
use rollcall_terminal::duration;

#[derive(Args, Debug)]
pub struct StatusArguments {
    /// Client ids; `-` reads more from standard input, one per line. Long lists are queried in batches.
    #[arg(value_name = "ID", required = true)]
    pub(crate) ids: Vec<String>,
    /// Any node's HTTP address. By default the context's, or http://127.0.0.1:8080.
    #[arg(long, value_name = "URL", env = "ROLLCALL_URL")]
    pub(crate) url: Option<String>,
    #[command(flatten)]
    pub(crate) login: HttpLoginArguments,
    /// Print one JSON object per line instead of a table.
    #[arg(long)]
    pub(crate) json: bool,
    /// Maximum queries in flight when clients are queried individually.
    #[arg(long, value_name = "N", default_value_t = 16, value_parser = clap::value_parser!(u16).range(1..=256))]
    pub(crate) concurrency: u16,
    /// Maximum retries after 429 or 503; each waits as long as the node requests.
    #[arg(long, value_name = "N", default_value_t = 2, value_parser = clap::value_parser!(u8).range(0..=100))]
    pub(crate) retries: u8,
    /// Timeout for one query.
    #[arg(long = "timeout", value_name = "DURATION", default_value = "5s")]
    #[arg(value_parser = duration::millis::<u64>(1..=600_000))]
    pub(crate) timeout_ms: u64,
}
