//! Tests the connection to an endpoint through a proxy. The HTTP library cannot connect without sending a request.

use crate::dial::cannot_connect;
use ::http::{HeaderValue, Uri};
use hyper_util::client::legacy::connect::{HttpConnector, proxy::Tunnel};
use rollcall_outbound_proxy::Proxy;
use rollcall_resources::integration::{ConnectorError, TargetUrl};
use std::time::Duration;
use tokio::{net::TcpStream, time::timeout};
use tower_service::Service as _;

/// Returns a tunnel to an HTTPS endpoint. For plain HTTP it only connects to the proxy, because proxies usually allow
/// tunnels only to TLS ports.
pub(super) async fn open(proxy: &Proxy, url: &TargetUrl, limit: Duration) -> Result<TcpStream, ConnectorError> {
    let problem = match timeout(limit, connect(proxy, url)).await {
        Ok(Ok(socket)) => return Ok(socket),
        Ok(Err(problem)) => problem,
        Err(_) => format!("{proxy} did not respond within {limit:?}"),
    };
    Err(cannot_connect(url, &problem))
}

async fn connect(proxy: &Proxy, url: &TargetUrl) -> Result<TcpStream, String> {
    if !url.tls {
        return TcpStream::connect(proxy.address()).await.map_err(|error| proxy.explain_outage(&error));
    }

    let uri = |text: String| Uri::try_from(text).map_err(|error| error.to_string());
    let mut tunnel = Tunnel::new(uri(format!("http://{}", proxy.address()))?, HttpConnector::new());
    if let Some(authorization) = proxy.reveal_authorization() {
        tunnel = tunnel.with_auth(HeaderValue::try_from(authorization).map_err(|error| error.to_string())?);
    }

    match tunnel.call(uri(format!("https://{}", url.address()))?).await {
        Ok(socket) => Ok(socket.into_inner()),
        Err(error) => Err(proxy.explain_connect_error(url.tls, &error).unwrap_or_else(|| error.to_string())),
    }
}
