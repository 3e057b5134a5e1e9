//! MQTT over TLS, and over WebSocket over TLS, with real certificates.

use crate::{
    large_payloads::publish_image,
    raw::{DISCONNECT, Raw, publish_v3, subscribe_v3, v5, v311},
    transport::web_socket::{BINARY, CLOSE, Web},
    world::{World, until},
};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use rollcall_mqtt_listener::{ListenerConfig, MqttListeners, StartError};
use rollcall_session::Limits;
use rollcall_tls::{CertificateFiles, Certificates};
use rustls::{
    ClientConfig, RootCertStore, SupportedProtocolVersion,
    pki_types::{CertificateDer, PrivateKeyDer, ServerName},
    version::{TLS12, TLS13},
};
use std::{fs, net::SocketAddr, path::Path, sync::Arc, time::Duration};
use tokio::{io::AsyncReadExt as _, net::TcpStream};
use tokio_rustls::{TlsConnector, client::TlsStream};

type Authority = CertifiedIssuer<'static, KeyPair>;

/// A broker with a certificate for `one.test`, one for `two.test`, and one for `devices.test`, whose clients must show
/// a certificate.
struct Secured {
    world: World,
    certificates: [CertificateDer<'static>; 3],
    devices: Authority,
    _folder: tempfile::TempDir,
}

/// TLS 1.2 with `TLS_RSA_WITH_AES_128_CBC_SHA` alone, which rustls does not have.
const HELLO_OF_OLD_CIPHERS: &[u8] = b"\x16\x03\x01\x00\x3b\x01\x00\x00\x37\x03\x0300112233445566778899aabbccddeeff\
    \x00\x00\x02\x00\x2f\x01\x00\x00\x0c\x00\x0d\x00\x08\x00\x06\x04\x03\x08\x04\x04\x01";

const NAMES: [&str; 3] = ["one.test", "two.test", "devices.test"];

fn write(folder: &Path, name: &str) -> CertificateDer<'static> {
    let issued = rcgen::generate_simple_self_signed([name.to_owned()]).unwrap();
    fs::write(folder.join(format!("{name}.pem")), issued.cert.pem()).unwrap();
    fs::write(folder.join(format!("{name}.key")), issued.signing_key.serialize_pem()).unwrap();
    issued.cert.der().clone()
}

async fn secured(limits: Limits) -> Secured {
    let folder = tempfile::tempdir().unwrap();
    let certificates = NAMES.map(|name| write(folder.path(), name));
    let mut params = CertificateParams::new(vec![]).unwrap();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);

    let devices = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
    let ca_file = folder.path().join("devices-ca.pem");
    fs::write(&ca_file, devices.pem()).unwrap();

    let files = NAMES.map(|name| CertificateFiles {
        cert_file: folder.path().join(format!("{name}.pem")),
        key_file: folder.path().join(format!("{name}.key")),
        server_names: vec![name.into()],
        client_ca_file: (name == "devices.test").then(|| ca_file.clone()),
        ..CertificateFiles::default()
    });

    let loaded = Certificates::load(files.to_vec()).unwrap();
    let free = SocketAddr::from(([127, 0, 0, 1], 0));
    let world = World::with_config(ListenerConfig {
        mqtt: Some(free),
        mqtts: Some(free),
        wss: Some(free),
        certificates: Some(Arc::new(loaded)),
        limits: Arc::new(limits),
        ..ListenerConfig::default()
    })
    .await;

    Secured { world, certificates, devices, _folder: folder }
}

impl Secured {
    fn mqtts(&self) -> SocketAddr {
        self.world.listeners.addresses().mqtts.unwrap()
    }

    fn wss(&self) -> SocketAddr {
        self.world.listeners.addresses().wss.unwrap()
    }

    /// A client that trusts only the certificate of this place in [`NAMES`].
    async fn open(
        &self,
        address: SocketAddr,
        place: usize,
        version: &'static SupportedProtocolVersion,
        identity: Option<(CertificateDer<'static>, PrivateKeyDer<'static>)>,
    ) -> std::io::Result<Raw<TlsStream<TcpStream>>> {
        let mut roots = RootCertStore::empty();
        roots.add(self.certificates[place].clone()).unwrap();

        let builder = ClientConfig::builder_with_provider(rollcall_tls::crypto_provider())
            .with_protocol_versions(&[version])
            .unwrap()
            .with_root_certificates(roots);

        let config = match identity {
            Some((certificate, key)) => builder.with_client_auth_cert(vec![certificate], key).unwrap(),
            None => builder.with_no_client_auth(),
        };

        let name = ServerName::try_from(NAMES[place]).unwrap();
        let tcp = TcpStream::connect(address).await.unwrap();
        TlsConnector::from(Arc::new(config)).connect(name, tcp).await.map(Raw)
    }

    async fn connect(&self, connect: &[u8]) -> Raw<TlsStream<TcpStream>> {
        let mut raw = self.open(self.mqtts(), 0, &TLS13, None).await.unwrap();
        raw.send(connect).await;
        assert_eq!(raw.packet().await[3], 0);
        raw
    }
}

#[tokio::test]
async fn a_large_payload_is_encrypted_as_the_client_reads_it() {
    let secured = secured(Limits::default()).await;
    let mut slow = secured.connect(&v311("slow", 0)).await;
    slow.send(&subscribe_v3("t")).await;
    slow.packet().await;
    let image = publish_image(&secured.world, 1).await;
    assert!(slow.packet().await == publish_v3("t", &image), "the whole image");
}

#[tokio::test]
async fn packets_that_arrive_with_the_end_of_the_handshake_and_the_close_are_handled() {
    let secured = secured(Limits::default()).await;
    let mut subscriber = secured.world.subscriber(&v311("subscriber", 60)).await;
    let mut roots = RootCertStore::empty();
    roots.add(secured.certificates[0].clone()).unwrap();

    let builder = ClientConfig::builder_with_provider(rollcall_tls::crypto_provider());
    let config = builder.with_protocol_versions(&[&TLS13]).unwrap().with_root_certificates(roots).with_no_client_auth();
    let mut tls = rustls::ClientConnection::new(Arc::new(config), NAMES[0].try_into().unwrap()).unwrap();
    let mut tcp = Raw::open(secured.mqtts()).await;

    let records = |tls: &mut rustls::ClientConnection| {
        let mut records = Vec::new();
        while tls.wants_write() {
            tls.write_tls(&mut records).unwrap();
        }
        records
    };

    tcp.send(&records(&mut tls)).await;
    while tls.is_handshaking() {
        tls.read_tls(&mut &tcp.exactly(1).await[..]).unwrap();
        tls.process_new_packets().unwrap();
    }

    let packets = [&v311("sensor", 60), &publish_v3("t", b"21"), DISCONNECT].concat();
    std::io::Write::write_all(&mut tls.writer(), &packets).unwrap();
    tls.send_close_notify();
    tcp.send(&records(&mut tls)).await;
    assert_eq!(subscriber.packet().await, publish_v3("t", b"21"));
}

#[tokio::test]
async fn a_websocket_client_may_publish_and_close_without_waiting_for_connack() {
    let secured = secured(Limits::default()).await;
    let mut subscriber = secured.world.subscriber(&v311("subscriber", 60)).await;
    let mut web = Web::over(secured.open(secured.wss(), 0, &TLS13, None).await.unwrap()).await;

    secured.world.store.hold();
    web.send(BINARY, &[&v311("sensor", 60), &publish_v3("t", b"21"), DISCONNECT].concat()).await;
    web.send(CLOSE, b"").await;
    tokio::io::AsyncWriteExt::shutdown(&mut web.raw.0).await.unwrap();
    web.closed().await;
    secured.world.store.answer();
    assert_eq!(subscriber.packet().await, publish_v3("t", b"21"));
}

/// Reads to the end, which rustls reports as an error without `close_notify`.
async fn until_close_notify(raw: &mut Raw<TlsStream<TcpStream>>) -> Vec<u8> {
    let mut rest = Vec::new();
    let read = tokio::time::timeout(Duration::from_secs(10), raw.0.read_to_end(&mut rest));
    read.await.expect("the end in time").expect("close_notify");
    rest
}

#[tokio::test]
async fn the_server_sends_close_notify_before_it_closes() {
    let secured = secured(Limits::default()).await;
    let second_connect = v311("a", 60);
    for last_packet in [DISCONNECT, &second_connect] {
        let mut raw = secured.connect(&v311("a", 60)).await;
        raw.send(last_packet).await;
        assert_eq!(until_close_notify(&mut raw).await, b"");

        let mut web = Web::over(secured.open(secured.wss(), 0, &TLS13, None).await.unwrap()).await;
        web.connected(&v311("b", 60)).await;
        web.send(BINARY, last_packet).await;
        assert_eq!(until_close_notify(&mut web.raw).await.first(), Some(&CLOSE));
    }
}

#[tokio::test]
async fn clients_talk_over_tls_1_2_and_1_3_and_get_the_certificate_of_the_name_they_ask_for() {
    let secured = secured(Limits::default()).await;
    for version in [&TLS12, &TLS13] {
        for place in [0, 1] {
            let mut raw = secured.open(secured.mqtts(), place, version, None).await.unwrap();
            raw.send(&v311("a", 60)).await;
            assert_eq!(raw.packet().await, b"\x20\x02\x00\x00");

            raw.send(&subscribe_v3("t")).await;
            raw.packet().await;

            let payload = vec![b'x'; 100_000];
            raw.send(&publish_v3("t", &payload)).await;
            assert!(raw.packet().await.ends_with(&payload), "many records");

            raw.send(b"\xe0\x00").await;
            raw.closed().await;
        }
    }
}

#[tokio::test]
async fn clients_talk_over_web_socket_over_tls() {
    let secured = secured(Limits::default()).await;
    let mut tcp = secured.world.connect(&v311("tcp", 60)).await;
    tcp.send(&subscribe_v3("t")).await;
    tcp.packet().await;

    let mut web = Web::over(secured.open(secured.wss(), 1, &TLS13, None).await.unwrap()).await;
    web.connected(&v5("web", 60)).await;
    web.send(BINARY, b"\x30\x06\x00\x01t\x00hi").await;
    assert_eq!(tcp.packet().await, publish_v3("t", b"hi"));

    let _new = secured.connect(&v5("web", 60)).await;
    assert_eq!(web.packet().await, b"\xe0\x01\x8e", "the farewell passes all layers");

    web.closed().await;
}

#[tokio::test]
async fn a_server_name_that_requires_client_certificates_rejects_clients_without_one() {
    let secured = secured(Limits::default()).await;
    let key = KeyPair::generate().unwrap();
    let mut params = CertificateParams::new(vec![]).unwrap();
    params.distinguished_name.push(DnType::CommonName, "device-1");

    let certificate = params.signed_by(&key, &secured.devices).unwrap().der().clone();
    let key = PrivateKeyDer::try_from(key.serialize_der()).unwrap();
    let identity = || Some((certificate.clone(), key.clone_key()));
    for version in [&TLS12, &TLS13] {
        let mut raw = secured.open(secured.mqtts(), 2, version, identity()).await.unwrap();
        raw.send(&v311("a", 60)).await;
        assert_eq!(raw.packet().await, b"\x20\x02\x00\x00");

        let claims = secured.world.store.asked();

        // In TLS 1.3 a client is done before the server looks; in 1.2 the close may come first.
        if let Ok(mut raw) = secured.open(secured.mqtts(), 2, version, None).await {
            raw.closed().await;
        }

        until("the socket to be counted out", || secured.world.broker.sockets.count() == 1).await;
        assert_eq!(secured.world.store.asked(), claims);
    }
}

#[tokio::test]
async fn a_tls_handshake_counts_as_pending_and_has_the_connect_timeout() {
    let secured = secured(Limits { connect_timeout_ms: 300, ..Limits::default() }).await;
    for address in [secured.mqtts(), secured.wss()] {
        let mut silent = Raw::open(address).await;
        until("the socket to be counted", || secured.world.broker.sockets.count() == 1).await;
        silent.closed().await;
        let mut shaken = secured.open(address, 0, &TLS13, None).await.unwrap();
        shaken.closed().await;
        until("all sockets to be counted out", || secured.world.broker.sockets.count() == 0).await;
    }
}

#[tokio::test]
async fn a_late_tls_handshake_has_the_whole_connect_timeout() {
    let secured = secured(Limits { connect_timeout_ms: 2_000, ..Limits::default() }).await;
    let mut late = Raw::open(secured.mqtts()).await;
    assert!(tokio::time::timeout(Duration::from_millis(500), late.0.read_u8()).await.is_err());
    let start = tokio::time::Instant::now();
    late.send(&HELLO_OF_OLD_CIPHERS[..10]).await;
    late.closed().await;
    assert!(start.elapsed() >= Duration::from_secs(2));
}

#[tokio::test]
async fn a_rejected_tls_handshake_reports_the_reason() {
    let secured = secured(Limits::default()).await;
    for address in [secured.mqtts(), secured.wss()] {
        let mut raw = Raw::open(address).await;
        raw.send(HELLO_OF_OLD_CIPHERS).await;
        assert_eq!(raw.rest().await, b"\x15\x03\x03\x00\x02\x02\x28", "handshake_failure");

        // In TLS 1.3 a client learns behind its own end of the handshake, encrypted, what its certificate is worth.
        let stranger = rcgen::generate_simple_self_signed(["device-1".to_owned()]).unwrap();
        let key = PrivateKeyDer::try_from(stranger.signing_key.serialize_der()).unwrap();
        let identity = Some((stranger.cert.der().clone(), key));
        let mut shaken = secured.open(address, 2, &TLS13, identity).await.unwrap();
        let refused = shaken.0.read_u8().await.unwrap_err();
        assert!(refused.to_string().contains("fatal alert"), "{refused}");
    }

    until("all sockets to be counted out", || secured.world.broker.sockets.count() == 0).await;
}

#[tokio::test]
async fn non_tls_bytes_close_the_connection() {
    let secured = secured(Limits::default()).await;
    let mut raw = Raw::open(secured.mqtts()).await;
    raw.send(&v311("a", 60)).await;
    raw.rest().await; // an alert at most
    until("all sockets to be counted out", || secured.world.broker.sockets.count() == 0).await;
    assert_eq!(secured.world.store.asked(), 0);
}

#[tokio::test]
async fn nothing_is_sent_over_tls_after_lease_expiry() {
    let secured = secured(Limits::default()).await;
    let mut raw = secured.connect(&v5("a", 60)).await;
    raw.is_alive().await;
    secured.world.lease.lose();
    secured.world.broker.drainer.close_all(rollcall_types::DisconnectReason::NodeLost);
    raw.closed().await;
}

#[tokio::test]
async fn listeners_over_tls_need_certificates() {
    let world = World::new().await;
    let config =
        ListenerConfig { mqtt: None, mqtts: Some(SocketAddr::from(([127, 0, 0, 1], 0))), ..ListenerConfig::default() };
    let started = MqttListeners::start(config, world.broker.clone()).await;
    assert!(matches!(started, Err(StartError::NoCertificate)));
}

#[tokio::test]
async fn clients_that_stall_before_or_within_their_hello_block_no_other_handshake() {
    let secured = secured(Limits::default()).await;
    let mut stalled = Vec::new();
    for length in [0, 10].repeat(16) {
        let mut raw = Raw::open(secured.mqtts()).await;
        raw.send(&HELLO_OF_OLD_CIPHERS[..length]).await;
        stalled.push(raw);
    }

    let _healthy = secured.connect(&v311("healthy", 60)).await;
    assert_eq!(secured.world.broker.sockets.count(), stalled.len() + 1, "it waited for no timeout");
}
