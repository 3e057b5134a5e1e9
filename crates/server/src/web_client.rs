//! The full HTTP client, with TLS, for subcommands that call a node. Benchmarks use the minimal client in
//! `rollcall_client::http`.

use rollcall_terminal::failure::Failure;
use std::time::Duration;
use ureq::{Agent, config::ConfigBuilder, typestate::AgentScope};

/// Returns a client with a total timeout per request. The base URL must include its scheme.
pub(crate) fn agent(url: &str, within: Duration) -> Result<Agent, Failure> {
    build_agent(url, |config| config.timeout_global(Some(within)))
}

/// Returns a client for streamed responses, which times out only if no data arrives for `silence`.
pub(crate) fn streaming(url: &str, silence: Duration) -> Result<Agent, Failure> {
    build_agent(url, |config| config.timeout_connect(Some(silence)).timeout_per_read(Some(silence)))
}

fn build_agent(
    url: &str,
    timeouts: impl FnOnce(ConfigBuilder<AgentScope>) -> ConfigBuilder<AgentScope>,
) -> Result<Agent, Failure> {
    if !url.starts_with("http://") && !url.starts_with("https://") {
        return Err(Failure::new(format!("--url must begin with http:// or https://, not {url:?}")));
    }
    // Ignore proxy settings: cluster nodes are contacted directly, and the demo's nodes are on loopback.
    let config = Agent::config_builder().http_status_as_error(false).proxy(None).max_redirects(0);
    Ok(timeouts(config).build().into())
}
