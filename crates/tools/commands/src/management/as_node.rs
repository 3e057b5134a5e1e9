//! `--as-node`: finds, verifies and authenticates to the node on this machine, all from its configuration file or
//! its data directory.

use super::REQUEST_TIMEOUT;
use crate::{
    config_file,
    web_client::{self, Timeout},
    web_tls,
};
use rollcall_config::{ClusterConfig, Config, ListenersConfig};
use rollcall_outbound_tls::{ClientTls, Verification};
use rollcall_terminal::failure::Failure;
use rollcall_text_files::Pem;
use rustls::{
    DigitallySignedStruct, Error, SignatureScheme,
    client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    pki_types::{CertificateDer, ServerName, UnixTime},
};
use std::{
    net::{IpAddr, Ipv4Addr, SocketAddr},
    path::Path,
    sync::Arc,
};
use ureq::{Agent, http::Uri};

/// A client for the node on this machine.
pub(super) struct OwnNode {
    pub(super) agent: Agent,
    pub(super) url: String,
    pub(super) authorization: String,
}

impl OwnNode {
    pub(super) fn new(
        file: &Path,
        url: Option<&str>,
        ca_file: Option<&Path>,
        timeout: Timeout,
    ) -> Result<OwnNode, Failure> {
        let config = load_with_secret(file)?;
        let in_file = |problem: &str| Failure::new(format!("{}: {problem}", file.display()));

        let Some(secret) = &config.cluster.secret else {
            return Err(in_file("cluster.secret is not set, but --as-node needs it to authenticate"));
        };

        // The chart's pods set the variable to their own name, over which the node would reject the secret.
        let default_url = std::env::var("ROLLCALL_ADMIN_URL").ok().filter(|url| !is_loopback(url));
        let url = match url.filter(|url| default_url.as_deref() != Some(*url)) {
            Some(url) => url.trim_end_matches('/').to_owned(),
            None => admin_url(&config.listeners).map_err(|problem| in_file(&problem))?,
        };

        let mut authorization = rollcall_admission::prove_secret(secret.reveal());
        // During a rotation, the file can have a new secret that the running node does not know yet.
        if !config.cluster.accepted_secrets.is_empty() {
            let agent = agent(&config.listeners, &url, ca_file, Timeout::Total(REQUEST_TIMEOUT))?;
            authorization = accepted_proof(&config.cluster, &agent, &url).unwrap_or(authorization);
        }

        Ok(OwnNode { agent: agent(&config.listeners, &url, ca_file, timeout)?, url, authorization })
    }
}

/// A directory stands for a node that runs without a configuration file.
fn load_with_secret(path: &Path) -> Result<Config, Failure> {
    let is_data_dir = path.is_dir();
    let mut config = config_file::load((!is_data_dir).then_some(path))?.config;
    if is_data_dir {
        path.clone_into(&mut config.node.data_dir);
    }

    if !config.cluster.has_credentials() {
        config.read_generated_secret().map_err(|error| {
            Failure::new(format!("{error}; run the command as the node's user, in the node's working directory"))
        })?;
    }

    Ok(config)
}

fn accepted_proof(cluster: &ClusterConfig, agent: &Agent, url: &str) -> Option<String> {
    let is_rejected = |proof: &String| {
        let response = agent.get(format!("{url}/api/v1/cluster")).header("Authorization", proof).call();
        response.is_ok_and(|response| response.status() == 401)
    };
    cluster.secrets().map(rollcall_admission::prove_secret).find(|proof| !is_rejected(proof))
}

/// Returns the loopback URL of the admin listener.
fn admin_url(listeners: &ListenersConfig) -> Result<String, String> {
    let admin = listeners.admin.ok_or("listeners.admin is off, but --as-node needs it; use another node")?;

    let ip: IpAddr = match admin.ip() {
        ip if ip.to_canonical().is_loopback() => ip,
        // `[::]` accepts IPv4 too, and many containers have no `::1`.
        ip if ip.is_unspecified() => Ipv4Addr::LOCALHOST.into(),
        _ => {
            return Err(format!(
                "listeners.admin is {admin}, but the node accepts the cluster secret only over loopback; restart it \
                 with 0.0.0.0:{port} or 127.0.0.1:{port}",
                port = admin.port()
            ));
        }
    };

    let scheme = if listeners.admin_tls { "https" } else { "http" };
    Ok(format!("{scheme}://{}", SocketAddr::new(ip, admin.port())))
}

/// The node's certificate has its public name, so a connection over loopback cannot be verified by name.
fn agent(listeners: &ListenersConfig, url: &str, ca_file: Option<&Path>, timeout: Timeout) -> Result<Agent, Failure> {
    if !is_https_on_loopback(url) {
        return web_client::build(url, ca_file, timeout);
    }

    // `--ca-file` helps if the node still presents a certificate that its file no longer has.
    let mut tls = ClientTls::from_ca_file("--ca-file", ca_file)?;
    if let Some(authorities) = &tls.authorities {
        let by_chain = ClientTls::with_verification(Some(authorities.pem.as_bytes()), None, Verification::Chain);
        tls = by_chain.map_err(|error| Failure::new(format!("cannot use --ca-file: {error}")))?;
    }

    let own = listeners.tls.iter().filter_map(|entry| read_certificate(&entry.cert_file)).collect();
    tls.config.dangerous().set_certificate_verifier(Arc::new(OwnCertificates { own, otherwise: tls.verifier }));

    Ok(web_tls::agent(web_client::config(timeout), tls.config, server_name(listeners)))
}

fn is_loopback(url: &str) -> bool {
    let Ok(uri) = url.parse::<Uri>() else { return false };
    let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);

    host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.to_canonical().is_loopback())
}

fn is_https_on_loopback(url: &str) -> bool {
    is_loopback(url) && url.parse::<Uri>().is_ok_and(|uri| uri.scheme_str() == Some("https"))
}

fn read_certificate(file: &Path) -> Option<CertificateDer<'static>> {
    let pem = Pem::parse(&std::fs::read(file).ok()?).ok()?;
    pem.certificates().ok()?.into_iter().next().map(CertificateDer::from)
}

/// Returns a name to request if the node has no default certificate.
fn server_name(listeners: &ListenersConfig) -> Option<String> {
    if listeners.tls.iter().any(|entry| entry.server_names.is_empty()) {
        return None;
    }

    let name = listeners.tls.first()?.server_names.first()?;
    Some(name.replace('*', "node"))
}

/// Accepts the node's own certificates, whatever their names and dates. The server must still prove that it has the key.
#[derive(Debug)]
struct OwnCertificates {
    own: Vec<CertificateDer<'static>>,
    otherwise: Arc<dyn ServerCertVerifier>,
}

impl ServerCertVerifier for OwnCertificates {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if self.own.iter().any(|own| own[..] == certificate[..]) {
            return Ok(ServerCertVerified::assertion());
        }

        self.otherwise.verify_server_cert(certificate, intermediates, name, ocsp_response, now).map_err(|error| {
            Error::General(format!(
                "the node's certificate is in no readable cert_file of listeners.tls, so run the command in the \
                 node's working directory; {error}"
            ))
        })
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.otherwise.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.otherwise.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.otherwise.supported_verify_schemes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_url_follows_the_admin_listener() {
        let url = |admin: &str, admin_tls: bool| {
            admin_url(&ListenersConfig { admin: admin.parse().ok(), admin_tls, ..ListenersConfig::default() })
        };

        assert_eq!(url("0.0.0.0:9000", true).unwrap(), "https://127.0.0.1:9000");
        assert_eq!(url("[::]:9000", false).unwrap(), "http://127.0.0.1:9000");
        assert_eq!(url("127.0.0.2:8081", false).unwrap(), "http://127.0.0.2:8081");
        assert!(url("192.0.2.1:8081", false).unwrap_err().contains("only over loopback"));
        assert!(url("off", false).unwrap_err().contains("is off"));
    }

    #[test]
    fn only_loopback_is_exempt_from_the_check_of_the_name() {
        for url in ["https://127.0.0.1:1", "https://localhost", "https://[::1]:1"] {
            assert!(is_https_on_loopback(url), "{url}");
        }
        for url in ["http://127.0.0.1:1", "https://localhost.test", "https://127.0.0.1@broker.test"] {
            assert!(!is_https_on_loopback(url), "{url}");
        }
    }
}
