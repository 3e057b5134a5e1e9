//! The full HTTP client, with TLS, for subcommands that call a node. Benchmarks use the minimal client in
//! `rollcall_client::http`.

use rollcall_terminal::failure::Failure;
use std::{io::ErrorKind, time::Duration};
use ureq::{Agent, config::ConfigBuilder, typestate::AgentScope};

/// Returns a client with a total timeout per request. The base URL must include its scheme.
pub(crate) fn agent(url: &str, within: Duration) -> Result<Agent, Failure> {
    build_agent(url, |config| config.timeout_global(Some(within)))
}

/// Returns a client for streamed responses. It times out only if no data arrives for the duration given as `silence`.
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

/// Describes a failed request in the user's terms.
pub(crate) fn describe_error(error: &ureq::Error) -> String {
    let advice = match error {
        ureq::Error::Io(error) if error.kind() == ErrorKind::ConnectionRefused => {
            "check that the node is running and that --url is correct"
        }
        ureq::Error::Timeout(_) => "the node did not respond in time",
        _ if error.to_string().contains("UnknownIssuer") => {
            "this command trusts only public certificate authorities; use a plain HTTP listener on loopback, or curl --cacert"
        }
        _ => "check the scheme and port of --url",
    };
    match error {
        ureq::Error::Io(error) => format!("{error}; {advice}"),
        error => format!("{error}; {advice}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_request_says_what_to_check() {
        let advice = |kind: ErrorKind| describe_error(&ureq::Error::Io(kind.into()));
        assert!(advice(ErrorKind::ConnectionRefused).contains("check that the node is running"));
        assert!(advice(ErrorKind::UnexpectedEof).contains("check the scheme and port of --url"));
    }
}
