//! Resolves the address of a broker or an HTTP server, and sets up TLS for it.

use clap::Args;
use rollcall_client::{http::HttpUrl, transport::Endpoint};
use rollcall_outbound_tls::{ClientTls, certificate_error};
use rollcall_terminal::failure::Failure;
use serde::{Deserialize, Serialize};
use std::{
    ffi::OsString,
    fmt,
    net::{IpAddr, SocketAddr},
    path::Path,
    sync::Arc,
    time::Duration,
};
use tokio::{net::TcpStream, time::timeout};

const CA_OPTION: &str = "--ca-file";
const TRIAL_HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Args, Debug, Default)]
pub(crate) struct TlsArguments {
    /// PEM file with the certificate authorities to trust, instead of the public ones. Only addresses that begin with
    /// `mqtts://` or `https://` use TLS.
    #[arg(long, value_name = "FILE", env = "ROLLCALL_CA_FILE")]
    ca_file: Option<OsString>,
}

/// A resolved server. It is serializable, because `bench fleet` passes it to its generator processes.
#[derive(Clone, Serialize, Deserialize)]
#[serde(try_from = "Settings", into = "Settings")]
pub(crate) struct Server {
    settings: Settings,
    endpoint: Endpoint,
}

#[derive(Clone, Serialize, Deserialize)]
struct Settings {
    address: SocketAddr,
    tls: Option<Arc<TlsSettings>>,
}

#[derive(Serialize, Deserialize)]
struct TlsSettings {
    host: String,
    /// In PEM, or `None` for the public ones.
    authorities: Option<String>,
}

impl Server {
    /// Resolves `host:port`, which may follow `mqtt://` or `mqtts://`, to its first address.
    pub(crate) async fn mqtt(target: &str, tls: &TlsArguments) -> Result<Server, Failure> {
        let (authority, tls_host) = parse_broker(target)?;
        let mut found = tokio::net::lookup_host(authority)
            .await
            .map_err(|error| Failure::io(format_args!("cannot resolve {target}"), &error))?;
        let address = found.next().ok_or_else(|| Failure::new(format!("{target} did not resolve to any address")))?;
        Server::prepare(address, tls_host, tls).await
    }

    pub(crate) async fn http(url: &HttpUrl, tls: &TlsArguments) -> Result<Server, Failure> {
        Server::prepare(url.resolve().await?, url.is_tls.then_some(url.host.as_str()), tls).await
    }

    async fn prepare(address: SocketAddr, tls_host: Option<&str>, tls: &TlsArguments) -> Result<Server, Failure> {
        let Some(host) = tls_host else {
            return Ok(Server { settings: Settings { address, tls: None }, endpoint: address.into() });
        };

        let file = tls.ca_file.as_deref().filter(|file| !file.is_empty()).map(Path::new);
        let authorities = ClientTls::from_ca_file(CA_OPTION, file)?.authorities.map(|certificates| certificates.pem);
        let tls = Some(Arc::new(TlsSettings { host: host.to_owned(), authorities }));
        let server = Server::try_from(Settings { address, tls })?;
        server.try_handshake().await?;
        Ok(server)
    }

    /// Explains a wrong certificate or port, which a benchmark would only count. A server that is down passes, as it
    /// does without TLS.
    async fn try_handshake(&self) -> Result<(), Failure> {
        let attempt = async { self.endpoint.handshake(TcpStream::connect(self.address()).await.ok()?).await.err() };
        let Ok(Some(error)) = timeout(TRIAL_HANDSHAKE_TIMEOUT, attempt).await else { return Ok(()) };
        let cause = certificate_error::explain(&error.to_string(), CA_OPTION);
        let cause = cause.unwrap_or_else(|| format!("{error}; check that this is a TLS port"));
        Err(Failure::new(format!("TLS handshake with {self} failed: {cause}")))
    }

    pub(crate) fn endpoint(&self) -> Endpoint {
        self.endpoint.clone()
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.settings.address
    }

    pub(crate) fn ip(&self) -> IpAddr {
        self.address().ip()
    }
}

impl fmt::Display for Server {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}", self.address())
    }
}

impl TryFrom<Settings> for Server {
    type Error = String;

    fn try_from(settings: Settings) -> Result<Server, String> {
        let endpoint = match &settings.tls {
            None => Endpoint::from(settings.address),
            Some(tls) => {
                let authorities = tls.authorities.as_deref().map(str::as_bytes);
                let client = ClientTls::new(authorities, None).map_err(|error| error.to_string())?;
                Endpoint::with_tls(settings.address, &tls.host, client.config)?
            }
        };

        Ok(Server { settings, endpoint })
    }
}

impl From<Server> for Settings {
    fn from(server: Server) -> Settings {
        server.settings
    }
}

/// Returns `host:port`, and the host if the broker uses TLS.
fn parse_broker(target: &str) -> Result<(&str, Option<&str>), String> {
    let (scheme, authority) = target.split_once("://").unwrap_or(("mqtt", target));
    let (is_tls, usual_port) = match scheme {
        "mqtt" => (false, 1883),
        "mqtts" => (true, 8883),
        _ => return Err(format!("cannot benchmark {target}: only mqtt and mqtts are supported")),
    };
    let Some((host, _)) = authority.rsplit_once(':') else {
        return Err(format!("{target} has no port; write it as {target}:{usual_port}"));
    };

    Ok((authority, is_tls.then_some(host.trim_matches(['[', ']']))))
}

#[cfg(test)]
mod tests {
    use super::parse_broker;

    #[test]
    fn only_the_mqtts_scheme_selects_tls() {
        assert_eq!(parse_broker("a:8883"), Ok(("a:8883", None)));
        assert_eq!(parse_broker("mqtt://a:1"), Ok(("a:1", None)));
        assert_eq!(parse_broker("mqtts://[::1]:1"), Ok(("[::1]:1", Some("::1"))));
        assert!(parse_broker("mqtts://a").unwrap_err().ends_with("mqtts://a:8883"));
        assert!(parse_broker("wss://a:1").unwrap_err().contains("only mqtt and mqtts"));
    }
}
