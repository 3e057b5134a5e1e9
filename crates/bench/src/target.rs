//! Resolves the host name of a broker.

use rollcall_terminal::failure::Failure;
use std::net::SocketAddr;

/// Returns the first address that `host:port` resolves to.
pub(crate) async fn resolve(target: &str) -> Result<SocketAddr, Failure> {
    if !target.contains(':') {
        return Err(Failure::new(format!("{target} has no port; write it as {target}:1883")));
    }
    let mut found = tokio::net::lookup_host(target)
        .await
        .map_err(|error| Failure::io(format_args!("cannot resolve {target}"), &error))?;
    found.next().ok_or_else(|| Failure::new(format!("{target} did not resolve to any address")))
}
