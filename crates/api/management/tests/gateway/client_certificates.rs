//! Clients that prove themselves over HTTPS by a certificate of their own; and the admin listener over TLS, which asks for
//! none.

use crate::{
    fakes::{Call, GOOD, World, launch, loopback},
    raw_http::{Connection, DEADLINE},
};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use rollcall_contracts::AuthError;
use rollcall_http_gateway::{Gateway, GatewayConfig};
use rollcall_tls::{CertificateFiles, Certificates};
use rustls::{
    ClientConfig, ClientConnection, RootCertStore, StreamOwned,
    pki_types::{PrivateKeyDer, ServerName},
};
use std::{
    fs,
    net::{SocketAddr, TcpStream},
    sync::{Arc, atomic::Ordering},
};
use tokio::runtime::Runtime;

type Authority = CertifiedIssuer<'static, KeyPair>;
type Asking = Connection<StreamOwned<ClientConnection, TcpStream>>;

const PATH: &str = "/client-id/a/status";

struct Secured {
    world: Arc<World>,
    gateway: Gateway,
    works: Authority,
    _runtime: Runtime,
    _folder: tempfile::TempDir,
}

fn params(name: &str) -> CertificateParams {
    let mut params = CertificateParams::new(vec![name.to_owned()]).unwrap();
    params.distinguished_name.push(DnType::CommonName, name);
    params
}

/// An authority signs the server and the devices.
fn start(client_certificate_optional: bool) -> Secured {
    let mut own = params("works");
    own.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);

    let works = CertifiedIssuer::self_signed(own, KeyPair::generate().unwrap()).unwrap();
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name);
    let key = KeyPair::generate().unwrap();
    fs::write(path("cert.pem"), params("localhost").signed_by(&key, &works).unwrap().pem()).unwrap();
    fs::write(path("key.pem"), key.serialize_pem()).unwrap();
    fs::write(path("ca.pem"), works.pem()).unwrap();

    let files = CertificateFiles {
        cert_file: path("cert.pem"),
        key_file: path("key.pem"),
        client_ca_file: Some(path("ca.pem")),
        client_certificate_optional,
        ..CertificateFiles::default()
    };

    let tls = Arc::new(Certificates::load(vec![files]).unwrap());
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let world = World::new();

    let https = loopback().map(|listen| (listen, Arc::clone(&tls)));
    let config =
        GatewayConfig { https, admin: loopback(), admin_tls: Some(tls), workers: 1, ..GatewayConfig::default() };
    let gateway = launch(config, &world, &runtime).unwrap();
    Secured { world, gateway, works, _runtime: runtime, _folder: folder }
}

impl Secured {
    /// A connection with the certificate of this device, or without one.
    fn connect(&self, to: Option<SocketAddr>, device: Option<&str>) -> Asking {
        let mut roots = RootCertStore::empty();
        roots.add(self.works.der().clone()).unwrap();

        let builder = ClientConfig::builder_with_provider(rollcall_tls::crypto_provider())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(roots);

        let config = match device {
            None => builder.with_no_client_auth(),
            Some(name) => {
                let key = KeyPair::generate().unwrap();
                let certificate = params(name).signed_by(&key, &self.works).unwrap();
                let key = PrivateKeyDer::try_from(key.serialize_der()).unwrap();
                builder.with_client_auth_cert(vec![certificate.der().clone()], key).unwrap()
            }
        };

        let session = ClientConnection::new(Arc::new(config), ServerName::try_from("localhost").unwrap()).unwrap();
        let socket = TcpStream::connect(to.unwrap()).unwrap();
        socket.set_read_timeout(Some(DEADLINE)).unwrap();
        Connection::over(StreamOwned::new(session, socket))
    }
}

#[test]
fn a_certificate_alone_authenticates_a_device_as_its_common_name() {
    let secured = start(false);
    let https = secured.gateway.addresses().https;
    let mut device = secured.connect(https, Some("device-1"));
    let own = || "device-1".to_owned();
    assert_eq!(device.ask("GET", PATH, "").status(), 200);

    let expected = [Call::Device(own()), Call::MayConnect(Some(own())), Call::Charge(1), Call::Status("a".to_owned())];
    assert_eq!(secured.world.calls(), expected);
    assert_eq!(device.ask("GET", PATH, "").status(), 200);
    assert_eq!(secured.world.calls()[0], Call::MayConnect(Some(own())), "it is remembered for the connection");

    // As another client: the certificate may not be that one's.
    assert_eq!(device.ask("GET", &format!("{PATH}?client_id=other"), "").status(), 200);

    let calls = secured.world.calls();
    assert_eq!(calls[..2], [Call::Device("other".to_owned()), Call::MayConnect(Some("other".to_owned()))]);

    // Without a client id a message is that of the common name.
    assert_eq!(device.post("/topics/t", "", "x").status(), 200);

    let published = |call: &Call| matches!(call, Call::Publish(account, client, _) if account == "device-1" && client == "device-1");
    assert!(secured.world.calls().iter().any(published));

    // A change of access has it looked at anew.
    secured.world.access_version.fetch_add(1, Ordering::SeqCst);
    *secured.world.auth_error.lock().unwrap() = Some(AuthError::Rejected);

    let revoked = device.ask("GET", PATH, "");
    assert_eq!((revoked.status(), revoked.problem_code().as_str()), (401, "unauthorized"));
}

#[test]
fn a_password_takes_precedence_over_a_certificate_and_works_without_one() {
    let secured = start(true);
    let https = secured.gateway.addresses().https;
    for device in [Some("device-1"), None] {
        let mut connection = secured.connect(https, device);
        assert_eq!(connection.ask("GET", PATH, GOOD).status(), 200);
        assert!(secured.world.calls().contains(&Call::MayConnect(None)), "{device:?}");
    }
    assert_eq!(secured.connect(https, None).ask("GET", PATH, "").status(), 401);

    let wrong = secured.connect(https, Some("device-1")).ask("GET", PATH, "Authorization: Basic eDp5\r\n");
    assert_eq!(wrong.status(), 401, "who names a user is that user or nobody");
}

#[test]
fn the_admin_listener_uses_tls_without_requesting_client_certificates() {
    let secured = start(false);
    let admin = secured.gateway.addresses().admin;
    *secured.world.role.lock().unwrap() = rollcall_contracts::Role::Viewer;

    let mut operator = secured.connect(admin, None);
    assert_eq!(operator.ask("GET", "/healthz", "").body, "ok");
    assert_eq!(operator.ask("GET", "/api/v1/nodes", GOOD).status(), 200);

    let mut plain = Connection::open(admin.unwrap());
    plain.send("GET /healthz HTTP/1.1\r\nHost: x\r\n\r\n");
    plain.read_to_end();
    assert!(!plain.unread().starts_with(b"HTTP"), "nothing is said in the clear");
}
