//! An HTTP/1.1 server that records its requests and responds as a test decides.

use super::fixtures::Certificates;
use rustls::{
    RootCertStore, ServerConfig,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _},
    server::{WebPkiClientVerifier, danger::ClientCertVerifier},
};
use serde_json::Value;
use std::{
    collections::BTreeMap,
    io,
    sync::{Arc, Mutex},
};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader},
    net::TcpListener,
    task::JoinSet,
};
use tokio_rustls::TlsAcceptor;

/// Returned instead of a status, it leaves the request unanswered.
pub(super) const SILENCE: &str = "";

#[derive(Clone, Debug)]
pub(super) struct Request {
    pub(super) line: String,
    pub(super) headers: BTreeMap<String, String>,
    pub(super) body: Vec<u8>,
}

impl Request {
    pub(super) fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    pub(super) fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap()
    }
}

/// Returns the status line without the version, and optionally more header lines.
type Handler = dyn Fn(&Request) -> String + Send + Sync;
type Log = Arc<Mutex<Vec<Request>>>;

pub(super) struct Server {
    pub(super) port: u16,
    requests: Log,
    _task: JoinSet<()>,
}

impl Server {
    pub(super) async fn start(handler: impl Fn(&Request) -> String + Send + Sync + 'static) -> Self {
        Self::listen(None, Arc::new(handler)).await
    }

    pub(super) async fn start_tls(certificates: &Certificates) -> Self {
        Self::listen_tls(certificates, WebPkiClientVerifier::no_client_auth()).await
    }

    pub(super) async fn start_mutual_tls(certificates: &Certificates) -> Self {
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_slice(certificates.ca.as_bytes()).unwrap()).unwrap();
        let provider = rollcall_outbound_tls::crypto_provider();
        let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider).build().unwrap();
        Self::listen_tls(certificates, verifier).await
    }

    async fn listen_tls(certificates: &Certificates, verifier: Arc<dyn ClientCertVerifier>) -> Self {
        let chain = vec![CertificateDer::from_pem_slice(certificates.certificate.as_bytes()).unwrap()];
        let key = PrivateKeyDer::from_pem_slice(certificates.key.as_bytes()).unwrap();
        let builder = ServerConfig::builder_with_provider(rollcall_outbound_tls::crypto_provider());
        let builder = builder.with_safe_default_protocol_versions().unwrap().with_client_cert_verifier(verifier);
        let acceptor = TlsAcceptor::from(Arc::new(builder.with_single_cert(chain, key).unwrap()));
        Self::listen(Some(acceptor), Arc::new(|_: &Request| "200 OK".to_owned())).await
    }

    async fn listen(tls: Option<TlsAcceptor>, handler: Arc<Handler>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let requests = Log::default();

        let mut task = JoinSet::new();
        let log = requests.clone();
        task.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((socket, _)) = listener.accept().await {
                let tls = tls.clone();
                let handler = handler.clone();
                let log = log.clone();
                connections.spawn(async move {
                    match tls {
                        Some(tls) => serve(tls.accept(socket).await?, handler, log).await,
                        None => serve(socket, handler, log).await,
                    }
                });
            }
        });

        Server { port, requests, _task: task }
    }

    pub(super) fn take_requests(&self) -> Vec<Request> {
        std::mem::take(&mut self.requests.lock().unwrap())
    }

    pub(super) fn take_bodies(&self) -> Vec<String> {
        self.take_requests().iter().map(Request::text).collect()
    }
}

async fn serve(socket: impl AsyncRead + AsyncWrite + Unpin, handler: Arc<Handler>, log: Log) -> io::Result<()> {
    let mut socket = BufReader::new(socket);
    while let Some(first) = socket.fill_buf().await?.first().copied() {
        if !first.is_ascii_uppercase() {
            return socket.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n").await;
        }

        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") && socket.read_line(&mut head).await? > 0 {}

        let pairs = head.lines().filter_map(|line| line.split_once(": "));
        let headers: BTreeMap<_, _> = pairs.map(|(name, value)| (name.to_lowercase(), value.to_owned())).collect();
        let mut body = vec![0; headers.get("content-length").map_or(0, |length| length.parse().unwrap())];
        socket.read_exact(&mut body).await?;

        let request = Request { line: head.lines().next().unwrap().to_owned(), headers, body };
        let status = handler(&request);
        log.lock().unwrap().push(request);

        if status != SILENCE {
            socket.write_all(format!("HTTP/1.1 {status}\r\ncontent-length: 11\r\n\r\nbad hunter2").as_bytes()).await?;
            socket.flush().await?;
        }
    }

    Ok(())
}
