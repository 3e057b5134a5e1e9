//! The same over TLS.

use crate::{
    fakes::{GOOD, World, launch, loopback, online},
    raw_http::{Connection, DEADLINE},
};
use rollcall_http_gateway::{Gateway, GatewayConfig};
use rollcall_reload::Reloader;
use rollcall_tls::{CertificateFiles, Certificates};
use rustls::{
    ClientConfig, ClientConnection, RootCertStore, StreamOwned, SupportedProtocolVersion,
    pki_types::{CertificateDer, ServerName},
};
use std::{
    fs,
    net::{SocketAddr, TcpStream},
    sync::Arc,
    time::{Duration, Instant},
};
use tempfile::TempDir;
use tokio::runtime::Runtime;

const PATH: &str = "/client-id/a%2Fb/status";

struct Secured {
    world: Arc<World>,
    gateway: Gateway,
    runtime: Runtime,
    certificate: CertificateDer<'static>,
    folder: TempDir,
    reloader: Reloader,
}

fn start() -> Secured {
    start_with(GatewayConfig::default())
}

fn start_with(config: GatewayConfig) -> Secured {
    let issued = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    let folder = tempfile::tempdir().unwrap();
    let cert_file = folder.path().join("cert.pem");
    let key_file = folder.path().join("key.pem");
    fs::write(&cert_file, issued.cert.pem()).unwrap();
    fs::write(&key_file, issued.signing_key.serialize_pem()).unwrap();

    let files = CertificateFiles { cert_file, key_file, ..CertificateFiles::default() };
    let tls = Arc::new(Certificates::load(vec![files]).unwrap());
    let reloader = Reloader::default();
    tls.watch(&reloader);

    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let world = World::new();
    *world.otherwise.lock().unwrap() = Ok(online());

    let https = loopback().map(|listen| (listen, tls));
    let config = GatewayConfig { https, workers: 1, ..config };
    let gateway = launch(config, &world, &runtime).unwrap();
    Secured { world, gateway, runtime, certificate: issued.cert.der().clone(), folder, reloader }
}

fn client(secured: &Secured, version: &'static SupportedProtocolVersion, alpn: &[&[u8]]) -> Arc<ClientConfig> {
    let mut roots = RootCertStore::empty();
    roots.add(secured.certificate.clone()).unwrap();

    let mut config = ClientConfig::builder_with_provider(rollcall_tls::crypto_provider())
        .with_protocol_versions(&[version])
        .unwrap()
        .with_root_certificates(roots)
        .with_no_client_auth();
    config.alpn_protocols = alpn.iter().map(|protocol| protocol.to_vec()).collect();
    Arc::new(config)
}

fn localhost() -> ServerName<'static> {
    ServerName::try_from("localhost").unwrap()
}

fn address(secured: &Secured) -> SocketAddr {
    assert_eq!(secured.gateway.addresses().http, None);
    secured.gateway.addresses().https.unwrap()
}

#[test]
fn tls_1_2_and_1_3_carry_http_1_1() {
    let secured = start();
    for version in [&rustls::version::TLS12, &rustls::version::TLS13] {
        for alpn in [&[][..], &[&b"http/1.1"[..]]] {
            let session = ClientConnection::new(client(&secured, version, alpn), localhost()).unwrap();
            let socket = TcpStream::connect(address(&secured)).unwrap();
            socket.set_read_timeout(Some(DEADLINE)).unwrap();

            let mut connection = Connection::over(StreamOwned::new(session, socket));
            for _ in 0..2 {
                let answer = connection.ask("GET", PATH, GOOD);
                assert_eq!(
                    (answer.status_line.as_str(), answer.body.as_str()),
                    ("HTTP/1.1 200 OK", r#"{"online":true}"#)
                );
            }
            assert_eq!(secured.world.looked_up(), ["a/b", "a/b"]);
        }
    }
}

#[test]
fn tls_carries_http_2() {
    let secured = start();
    let config = client(&secured, &rustls::version::TLS13, &[b"h2"]);
    let address = address(&secured);
    let asking = async {
        let socket = tokio::net::TcpStream::connect(address).await.unwrap();
        let stream = tokio_rustls::TlsConnector::from(config).connect(localhost(), socket).await.unwrap();
        assert_eq!(stream.get_ref().1.alpn_protocol(), Some(&b"h2"[..]));

        let (mut sender, connection) = h2::client::handshake(stream).await.unwrap();
        let asking = async {
            for (method, status, body) in [("GET", 200, r#"{"online":true}"#), ("HEAD", 200, ""), ("PUT", 405, "")] {
                let request = http::Request::builder()
                    .method(method)
                    .uri(format!("https://localhost{PATH}"))
                    .header("authorization", "Basic dXNlcjA6c2VjcmV0MA==")
                    .body(())
                    .unwrap();
                let (response, _) = sender.send_request(request, true).unwrap();
                let response = response.await.unwrap();
                assert_eq!(response.status(), status, "{method}");

                let mut stream = response.into_body();
                let mut received = Vec::new();
                while let Some(chunk) = stream.data().await {
                    received.extend_from_slice(&chunk.unwrap());
                }

                if status == 200 {
                    assert_eq!(received, body.as_bytes(), "{method}");
                }
            }
        };

        tokio::select! {
            () = asking => {}
            ended = connection => panic!("the connection ended: {ended:?}"),
        }
    };

    secured.runtime.block_on(async { tokio::time::timeout(DEADLINE, asking).await.unwrap() });
    assert_eq!(secured.world.looked_up(), ["a/b", "a/b"]);
}

#[test]
fn http_2_carries_a_stream_of_events() {
    let secured = start();
    let config = client(&secured, &rustls::version::TLS13, &[b"h2"]);
    let address = address(&secured);
    let world = Arc::clone(&secured.world);
    let asking = async {
        let socket = tokio::net::TcpStream::connect(address).await.unwrap();
        let stream = tokio_rustls::TlsConnector::from(config).connect(localhost(), socket).await.unwrap();
        let (mut sender, connection) = h2::client::handshake(stream).await.unwrap();
        let asking = async {
            let request = http::Request::builder()
                .uri("https://localhost/presence/events")
                .header("authorization", "Basic dXNlcjA6c2VjcmV0MA==")
                .body(())
                .unwrap();
            let (response, _) = sender.send_request(request, true).unwrap();
            let response = response.await.unwrap();
            assert_eq!(response.status(), 200);

            let mut stream = response.into_body();
            let mut text = String::new();

            // More than the windows of stream and connection take at once.
            for number in 0..400 {
                let names: Vec<String> = (0..10).map(|n| format!("{number}-{n}")).collect();
                let transitions: Vec<_> = names.iter().map(|name| (name.as_str(), None)).collect();
                world.feeds.apply(number % 3, &transitions);
            }

            let mut ended = false;
            while let Some(chunk) = stream.data().await {
                let chunk = chunk.unwrap();
                stream.flow_control().release_capacity(chunk.len()).unwrap();
                text.push_str(std::str::from_utf8(&chunk).unwrap());

                if !ended && text.matches("event: client_connected").count() == 4000 {
                    ended = true;
                    world.leaving.send_replace(true);
                }
            }
            assert!(ended && text.contains("event: end\n"));
        };

        tokio::select! {
            () = asking => {}
            ended = connection => panic!("the connection ended: {ended:?}"),
        }
    };

    secured.runtime.block_on(async { tokio::time::timeout(DEADLINE, asking).await.unwrap() });
}

#[test]
#[allow(clippy::disallowed_methods)] // a thread of its own, between two looks at a condition
fn a_changed_certificate_is_shown_without_a_restart() {
    let secured = start();
    let issued = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    fs::write(secured.folder.path().join("cert.pem"), issued.cert.pem()).unwrap();
    fs::write(secured.folder.path().join("key.pem"), issued.signing_key.serialize_pem()).unwrap();
    secured.reloader.refresh();

    let fresh = Secured { certificate: issued.cert.der().clone(), ..secured };
    let asked = Instant::now();
    loop {
        let config = client(&fresh, &rustls::version::TLS13, &[]);
        let mut session = ClientConnection::new(config, localhost()).unwrap();
        let mut socket = TcpStream::connect(address(&fresh)).unwrap();
        socket.set_read_timeout(Some(DEADLINE)).unwrap();

        if session.complete_io(&mut socket).is_ok() {
            return;
        }

        assert!(asked.elapsed() < DEADLINE, "the new certificate is not shown");
        std::thread::sleep(Duration::from_millis(20));
    }
}

#[test]
fn sockets_that_start_no_handshake_do_not_block_a_query() {
    let secured = start_with(GatewayConfig {
        connections_max: 4,
        request_head_timeout: DEADLINE * 2,
        ..GatewayConfig::default()
    });

    let _silent: Vec<_> = (0..12).map(|_| TcpStream::connect(address(&secured)).unwrap()).collect();
    let session = ClientConnection::new(client(&secured, &rustls::version::TLS13, &[]), localhost()).unwrap();
    let socket = TcpStream::connect(address(&secured)).unwrap();
    socket.set_read_timeout(Some(DEADLINE)).unwrap();
    assert_eq!(Connection::over(StreamOwned::new(session, socket)).ask("GET", PATH, GOOD).status(), 200);
}

#[test]
fn resetting_the_stream_of_a_device_call_frees_its_slot() {
    let secured = start_with(GatewayConfig { pending_calls_max: 1, ..GatewayConfig::default() });
    let config = client(&secured, &rustls::version::TLS13, &[b"h2"]);
    let test = async {
        let socket = tokio::net::TcpStream::connect(address(&secured)).await.unwrap();
        let stream = tokio_rustls::TlsConnector::from(config).connect(localhost(), socket).await.unwrap();
        let (mut sender, connection) = h2::client::handshake(stream).await.unwrap();
        let mut call = |device: &str| {
            let request = http::Request::post(format!("https://localhost/clients/{device}/call?topic=t"));
            let request = request.header("authorization", "Basic dXNlcjA6c2VjcmV0MA==").body(()).unwrap();
            sender.send_request(request, true).unwrap()
        };

        let calls = async {
            assert_eq!(call("echo").0.await.unwrap().status(), 200);
            let (_response, mut silent) = call("silent");
            while call("echo").0.await.unwrap().status() != 503 {}
            silent.send_reset(h2::Reason::CANCEL);
            while call("echo").0.await.unwrap().status() != 200 {}
        };

        tokio::select! {
        () = calls => {}
        ended = connection => panic!("the connection ended: {ended:?}"),
        }
    };
    secured.runtime.block_on(async { tokio::time::timeout(DEADLINE, test).await.unwrap() });
}
