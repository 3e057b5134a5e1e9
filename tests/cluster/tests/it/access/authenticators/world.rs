//! One node with all authenticators, and all that is needed to convince it: certificates, a key set, an HTTP service.

use super::{Issuer, SECRET};
use crate::access::jwt::es256;
use crate::common::{call, json_of};
use base64::Engine;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, PublicKeyData};
use rollcall_test_cluster::http;
use rollcall_test_cluster::mqtt::{Connect, Connection, Identity, Refused, Version};
use rollcall_test_cluster::{Cluster, Options, ports};
use rollcall_test_cluster::{config::ADMIN, mqtt::user_connect};
use serde_json::{Value, json};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// One node with all authenticators, and all that is needed to convince it.
pub(super) struct World {
    pub(super) cluster: Cluster,
    pub(super) mqtts: SocketAddr,
    pub(super) https: SocketAddr,
    /// Signed the node's certificate.
    pub(super) server_authority: Issuer,
    /// Signs devices.
    pub(super) works: Issuer,
    /// Signs tokens of the key set.
    token_key: KeyPair,
    _folder: tempfile::TempDir,
}

fn params(name: &str) -> CertificateParams {
    let mut params = CertificateParams::new(vec![name.to_owned()]).unwrap();
    params.distinguished_name.push(DnType::CommonName, name);
    params
}

pub(crate) fn authority(name: &str) -> Issuer {
    let mut params = params(name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    CertifiedIssuer::self_signed(params, KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap()).unwrap()
}

pub(crate) fn identity(of: &Issuer, name: &str) -> Identity {
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let certificate = params(name).signed_by(&key, of).unwrap().pem();
    Identity { certificate, key: key.serialize_pem() }
}

/// One that counts until then, since an hour before.
pub(super) fn identity_until(of: &Issuer, name: &str, end: SystemTime) -> Identity {
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let mut params = params(name);
    params.not_before = (end - Duration::from_secs(3600)).into();
    params.not_after = end.into();
    Identity { certificate: params.signed_by(&key, of).unwrap().pem(), key: key.serialize_pem() }
}

pub(super) fn now_s() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs()
}

/// Allows `web-good`, denies `web-bad`, fails in one way each for `web-down`, `web-slow`, `web-nonsense` and `web-cut`, allows
/// `web-region` in one region, and does not know the rest. Ends with the process.
fn service() -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    std::thread::Builder::new()
        .spawn(move || {
            for stream in listener.incoming().flatten() {
                let _ends_with_its_client = std::thread::Builder::new().spawn(|| answer(stream)).unwrap();
            }
        })
        .unwrap();

    address
}

fn answer(mut stream: TcpStream) -> std::io::Result<()> {
    let mut read = Vec::new();
    while !read.ends_with(b"}") {
        let mut bytes = [0; 4096];
        let count = stream.read(&mut bytes)?;
        if count == 0 {
            return Ok(());
        }
        read.extend(&bytes[..count]);
    }

    let request = String::from_utf8_lossy(&read);
    let (status, body) = match () {
        () if request.contains(r#""username":"web-good","password":"p""#)
            || request.contains(r#""password":"p","username":"web-good""#) =>
        {
            (200, r#"{"result":"allow"}"#)
        }
        () if request.contains("web-good") || request.contains("web-bad") => (200, r#"{"result":"deny"}"#),
        () if request.contains("web-down") => (500, ""),
        // Until the node has given up.
        () if request.contains("web-slow") => return stream.read(&mut [0]).map(drop),
        () if request.contains("web-nonsense") => (200, "allow"),
        () if request.contains("web-cut") => {
            let cut =
                b"HTTP/1.1 200 X\r\ncontent-type: application/json\r\ncontent-length: 90\r\n\r\n{\"result\":\"allow\"}";
            return stream.write_all(cut);
        }
        () if request.contains("web-region") && request.contains("mqtt-user-property-region: eu\r\n") => {
            (200, r#"{"result":"allow"}"#)
        }
        () if request.contains("web-region") => (200, r#"{"result":"deny"}"#),
        () => (200, r#"{"result":"ignore"}"#),
    };

    let head = format!("HTTP/1.1 {status} X\r\ncontent-type: application/json\r\nconnection: close\r\n");
    stream.write_all(format!("{head}content-length: {}\r\n\r\n{body}", body.len()).as_bytes())
}

pub(super) fn world() -> World {
    world_accepting("just_in_time")
}

/// `devices` is the value of `auth.x509.devices`.
pub(super) fn world_accepting(devices: &str) -> World {
    let folder = tempfile::tempdir().unwrap();
    let server_authority = authority("server-authority");
    let works = authority("works");
    let server = identity(&server_authority, "localhost");
    let certificate = folder.path().join("server.pem");
    let key = folder.path().join("server.key");

    std::fs::write(&certificate, &server.certificate).unwrap();
    std::fs::write(&key, &server.key).unwrap();

    let pair = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let text = |bytes: &[u8]| base64::engine::general_purpose::URL_SAFE_NO_PAD.encode(bytes);
    let (x, y) = pair.der_bytes()[1..].split_at(32);
    let set = json!({"keys": [{"kty": "EC", "crv": "P-256", "kid": "k1", "x": text(x), "y": text(y)}]});
    let [mqtts, https] = [(); 2].map(|()| SocketAddr::from(([127, 0, 0, 1], ports::free())));

    let more = format!(
        r##"[auth]
authenticators = ["x509", "jwt", "jwks", "http", "users", "scram"]
[auth.jwt]
secret = "{SECRET}"
claims = ["aud=rollcall"]
[auth.jwks]
inline = '{set}'
from = "password"
[auth.http]
url = "http://{service}/auth"
user_properties = true
read_timeout_s = 1
[auth.x509]
devices = "{devices}"
[[listeners.tls]]
cert_file = "{certificate}"
key_file = "{key}"
client_ca_registered = true
client_certificate_optional = true
"##,
        service = service(),
        certificate = certificate.display(),
        key = key.display(),
    );

    let listeners = format!("mqtts = \"{mqtts}\"\nquic = \"{mqtts}\"\nhttps = \"{https}\"\n");
    let options = Options { nodes: 1, partitions: 1, replicas: 1, listeners, more, ..Options::beside_others() };
    World { cluster: Cluster::start(options), mqtts, https, server_authority, works, token_key: pair, _folder: folder }
}

impl World {
    pub(super) fn call(&self, method: &str, path: &str, body: &Value) -> Value {
        let response = call(&self.cluster, (0, ADMIN), method, path, body);
        assert!(response.status < 300, "{method} {path}: {} {}", response.status, response.text());
        serde_json::from_str(&response.text()).unwrap_or(Value::Null)
    }

    /// Status and code of a call that is refused.
    pub(super) fn refused(&self, method: &str, path: &str) -> (u16, String) {
        let response = call(&self.cluster, (0, ADMIN), method, path, &Value::Null);
        (response.status, json_of(&response)["code"].as_str().unwrap().to_owned())
    }

    pub(super) fn connect(
        &self,
        version: Version,
        client_id: &str,
        pair: (Option<&str>, Option<&str>),
    ) -> Result<Connection, Refused> {
        let connect = connect(version, client_id, pair);
        Connection::connect(self.cluster.nodes[0].addresses.mqtt, &connect).map(|(connection, _)| connection)
    }

    pub(super) fn connect_tls(
        &self,
        version: Version,
        client_id: &str,
        identity: Option<&Identity>,
        pair: (Option<&str>, Option<&str>),
    ) -> Result<Connection, Refused> {
        let authority = self.server_authority.pem();
        let mut connection =
            Connection::open_tls(self.mqtts, version, &authority, identity).map_err(Refused::NoConnack)?;
        connection.introduce(&connect(version, client_id, pair)).map(|_| connection)
    }

    pub(super) fn connect_quic(&self, client_id: &str, identity: Option<&Identity>) -> Result<Connection, Refused> {
        let opened = Connection::open_quic(self.mqtts, Version::V5, &self.server_authority.pem(), identity);
        let mut connection = opened.map_err(Refused::NoConnack)?;
        connection.introduce(&connect(Version::V5, client_id, (None, None))).map(|_| connection)
    }

    /// The status and the code of an answer of the data plane over TLS.
    pub(super) fn ask_tls(&self, target: &str, identity: Option<&Identity>) -> (u16, String) {
        let authority = self.server_authority.pem();
        let answer = http::request_tls(self.https, (&authority, identity), "POST", target, &[]).unwrap();
        let code = serde_json::from_slice::<Value>(&answer.body).ok();
        (answer.status, code.and_then(|body| body["code"].as_str().map(str::to_owned)).unwrap_or_default())
    }

    /// A token of the key set.
    pub(super) fn token(&self, claims: &Value) -> String {
        es256(&self.token_key, Some("k1"), claims)
    }
}

pub(super) fn connect(
    version: Version,
    client_id: &str,
    (username, password): (Option<&str>, Option<&str>),
) -> Connect {
    let username = username.map(Into::into);
    let password = password.map(Into::into);
    Connect { username, password, ..user_connect(version, client_id) }
}
