//! Revocation lists from OpenSSL close the right connections on every transport and node, and survive a restore.

use super::tls_devices::{EC_KEY, FOR_LOCALHOST, Files, SIGNED, await_refusal, free_address, run, serial, write_list};
use super::{NOT_AUTHORIZED, SOON, audit::assert_audited, postgres_logins::one_node};
use crate::common::{assert_closed, call, json_of};
use rollcall_test_cluster::config::{ADMIN, USER};
use rollcall_test_cluster::mqtt::{Connection, Refused, Version, client_config, user_connect};
use rollcall_test_cluster::{Cluster, Options, deadline, http, tools};
use rustls::{ClientConfig, ClientConnection, HandshakeKind, StreamOwned};
use serde_json::{Value, json};
use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::{fs, sync::Arc};

const BAD_CREDENTIALS: u8 = 0x86;
/// MQTT 3.1.1, whose CONNACK has a fixed size.
const ACCEPTED: &[u8] = b"\x20\x02\x00\x00";
const REJECTED: &[u8] = b"\x20\x02\x00\x04";
const UPGRADE: &str = "GET /mqtt HTTP/1.1\r\nHost: localhost\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\
    Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Protocol: mqtt\r\n\r\n";

/// The addresses of one node. QUIC shares the port number of TLS.
struct Ports {
    tls: SocketAddr,
    wss: SocketAddr,
    https: SocketAddr,
}

struct Socket(StreamOwned<ClientConnection, TcpStream>);

impl Socket {
    fn open(to: SocketAddr, config: &Arc<ClientConfig>) -> Socket {
        let tcp = TcpStream::connect(to).unwrap();
        tcp.set_read_timeout(Some(SOON)).unwrap();
        let tls = ClientConnection::new(Arc::clone(config), "localhost".try_into().unwrap()).unwrap();
        Socket(StreamOwned::new(tls, tcp))
    }

    /// Sends the request, and reads up to the expected bytes.
    fn exchange(mut self, request: &[u8], expected: &[u8]) -> Socket {
        self.0.write_all(request).unwrap();

        let mut received = Vec::<u8>::new();
        let mut byte = [0_u8];
        while !received.ends_with(expected) {
            let read = self.0.read_exact(&mut byte);
            assert!(read.is_ok(), "{read:?} after {:?}", String::from_utf8_lossy(&received));
            received.push(byte[0]);
        }

        self
    }

    fn assert_closed(mut self) {
        let end = self.0.read_to_end(&mut Vec::new()).map_err(|error| error.kind());
        assert!(!matches!(end, Err(ErrorKind::WouldBlock | ErrorKind::TimedOut)), "the connection is still open");
    }
}

/// The large list revokes `lost`, the version 1 certificate `old`, and the intermediate CA of `orphan`.
fn certificates_and_lists() -> Files {
    let files = Files::new();
    let issue = |name: &str, number: u32, options: &str| {
        files.issue(name, &format!("{EC_KEY} -set_serial 0x{} {options}", serial(number)))
    };
    issue("old", 0, &format!("{SIGNED} -x509v1")).or_else(|_| issue("old", 0, SIGNED)).unwrap();

    for (name, number) in [("lost", 99_999), ("kept", 100_000)] {
        issue(name, number, &format!("{SIGNED} {FOR_LOCALHOST}")).unwrap();
    }

    for (ca, number, device) in [("closed", 50_000, "orphan"), ("factory", 200_000, "product")] {
        issue(ca, number, &format!("{SIGNED} -addext basicConstraints=CA:true")).unwrap();
        // The root's list has this serial too.
        issue(device, 1, &format!("-CA {ca}.pem -CAkey {ca}.pem.key {FOR_LOCALHOST}")).unwrap();
        let chain = [device, ca].map(|name| files.identity(name).certificate).concat();
        fs::write(files.path(&format!("{device}.pem")), chain).unwrap();
    }

    write_list(&files, "empty.crl", "ca", 2020, 0..0);
    write_list(&files, "large.crl", "ca", 2021, 0..100_000);
    write_list(&files, "factory.crl", "factory", 2021, 1..2);
    files.run("openssl", "crl -in factory.crl -outform der -out factory.der").unwrap();
    files
}

fn start(files: &Files, authenticator: &str, options: Options) -> (Cluster, Vec<Ports>) {
    let more = format!("[auth]\nauthenticators = ['{authenticator}']\n{}", files.tls_table("server"));
    let mut ports = Vec::new();
    let cluster = Cluster::start_with(Options { partitions: 1, more, ..options }, |node| {
        let [tls, wss, https] = [(); 3].map(|()| free_address());
        for (name, address) in [("MQTTS", tls), ("QUIC", tls), ("WSS", wss), ("HTTPS", https)] {
            node.set_variable(&format!("ROLLCALL_LISTENERS__{name}"), &address.to_string());
        }
        ports.push(Ports { tls, wss, https });
    });

    (cluster, ports)
}

#[test]
fn a_list_of_100_000_serials_closes_the_right_connections_and_survives_a_restore() {
    if !tools::available("revocation lists", "openssl", tools::program("openssl")) {
        return;
    }
    let files = certificates_and_lists();
    revoke_beside_passwords_and_back_up(&files);
    restore_for_certificate_logins(&files);
}

fn revoke_beside_passwords_and_back_up(files: &Files) {
    let (cluster, ports) = start(files, "users", Options::beside_others());
    let set = |arguments: &str| run(&cluster, files, &format!("revocation-lists set {arguments}"));
    deadline::until("format 9 is adopted", SOON, || set("empty.crl"));
    assert_audited(&cluster, "action=put_revocation_list");
    let ca = files.read("ca.pem");
    let connect = |node: usize, name: &str| {
        let mut open = Connection::open_tls(ports[node].tls, Version::V5, &ca, Some(&files.identity(name))).unwrap();
        open.introduce(&user_connect(Version::V5, &format!("{name}-{node}"))).map(|_| open)
    };
    let mut kept = [(0, "kept"), (1, "kept"), (2, "product")].map(|(node, name)| connect(node, name).unwrap());
    let mut revoked = [(0, "lost"), (1, "old"), (2, "orphan")].map(|(node, name)| connect(node, name).unwrap());
    let lost = files.identity("lost");
    let mut quic = Connection::open_quic(ports[1].tls, Version::V5, &ca, Some(&lost)).unwrap();
    quic.introduce(&user_connect(Version::V5, "quic")).unwrap();

    let config = || Arc::new(client_config(&ca, Some(&lost)).unwrap());
    let resuming = config();
    let hello = user_connect(Version::V311, "resumed").bytes();
    Socket::open(ports[2].tls, &resuming).exchange(&hello, ACCEPTED).exchange(b"\xe0\x00", b"").assert_closed();

    let resumed = Socket::open(ports[2].tls, &resuming).exchange(&hello, ACCEPTED);
    assert_eq!(resumed.0.conn.handshake_kind(), Some(HandshakeKind::Resumed));

    let packet = user_connect(Version::V311, "wss").bytes();
    let frame = [&[0x82, 0x80 | u8::try_from(packet.len()).unwrap(), 0, 0, 0, 0][..], &packet[..]].concat();
    let wss =
        Socket::open(ports[2].wss, &config()).exchange(UPGRADE.as_bytes(), b"\r\n\r\n").exchange(&frame, ACCEPTED);

    let [query, events] = [http::status_target("a"), "/presence/events?client_id=a".to_owned()].map(|target| {
        format!("GET {target} HTTP/1.1\r\nHost: localhost\r\nAuthorization: {}\r\n\r\n", http::basic(USER.0, USER.1))
    });
    let [idle, stream] =
        [&query, &events].map(|get| Socket::open(ports[1].https, &config()).exchange(get.as_bytes(), b"HTTP/1.1 200"));

    let tried = set("large.crl --dry-run").unwrap();
    assert!(tried.contains(r#": 6 ("lost-0", "old-1", "orphan-2", "quic", "resumed", ...)"#), "{tried}");
    assert!(!tried.contains("proxy"), "{tried}");
    revoked.iter_mut().for_each(|connection| connection.ping().unwrap());

    assert!(set("large.crl").unwrap().contains("100000"));

    for connection in revoked.iter_mut().chain([&mut quic]) {
        assert_closed(connection, NOT_AUTHORIZED, SOON);
    }
    resumed.assert_closed();

    // The first byte of a close frame.
    wss.exchange(b"", b"\x88");

    // A stream ends, with an empty chunk, in place of its next event.
    let _watched = cluster.connect(0, "a");
    stream.exchange(b"", b"\r\n0\r\n\r\n");
    idle.exchange(query.as_bytes(), b"HTTP/1.1 401").assert_closed();

    let again = Socket::open(ports[2].tls, &resuming).exchange(&hello, REJECTED);
    assert_eq!(again.0.conn.handshake_kind(), Some(HandshakeKind::Resumed));
    assert_eq!(connect(0, "orphan").err(), Some(Refused::Code(BAD_CREDENTIALS)));

    await_refusal(&cluster, "the certificate is revoked");
    assert!(set("empty.crl").unwrap_err().contains("a newer list"));

    deadline::until("the stale list raises an alarm", SOON, || {
        let (Ok(listed) | Err(listed)) = run(&cluster, files, "alarms");
        if listed.contains("revocation_list_stale") { Ok(()) } else { Err(listed) }
    });

    // A node that had lost its lease would have closed these too.
    kept.iter_mut().for_each(|connection| connection.ping().unwrap());
    run(&cluster, files, "backup --output lists.backup").unwrap();

    write_list(files, "future.crl", "ca", 2099, 0..0);
    assert!(set("future.crl").unwrap_err().contains("clocks of the CA and the node; this list was not imported"));
    let register = |path: &str, file: &str| {
        let response = call(&cluster, (0, ADMIN), "POST", path, &json!({"certificate": files.read(file)}));
        assert_eq!(response.status, 201, "{}", response.text());
        response.header("rollcall-findings").is_some_and(|findings| findings.contains("certificate_listed"))
    };
    assert_eq!(["ca.pem", "factory.pem"].map(|file| register("certificate-authorities", file)), [false, false]);

    let listed = json!({"certificate": files.read("closed.pem")});
    let rejected = call(&cluster, (0, ADMIN), "POST", "certificate-authorities", &listed);
    assert!(rejected.status == 409 && rejected.text().contains("revokes this CA"), "{}", rejected.text());

    assert_eq!(["lost.pem", "kept.pem"].map(|file| register("certificates", file)), [true, false]);
}

fn restore_for_certificate_logins(files: &Files) {
    let listeners =
        "proxy_protocol_listeners = ['ws']\ntrusted_proxies = ['127.0.0.1']\nproxy_certificate_name = true\n";
    let options = Options { nodes: 1, replicas: 1, listeners: listeners.to_owned(), ..Options::beside_others() };
    let (mut cluster, ports) = start(files, "x509", options);
    run(&cluster, files, "restore lists.backup").unwrap();
    cluster.wait_ready();

    let lists = |arguments: &str| run(&cluster, files, &format!("revocation-lists {arguments}"));
    let log_in = |name: &str| files.log_in(ports[0].tls, name, Some(&files.identity(name)));
    let mut product = log_in("product").unwrap();

    for name in ["lost", "old", "orphan"] {
        assert_eq!(log_in(name).err(), Some(Refused::Code(BAD_CREDENTIALS)), "{name}");
    }
    assert!(lists("set empty.crl").unwrap_err().contains("a newer list"));

    let listed: Value = serde_json::from_str(&lists("list --json").unwrap()).unwrap();
    let id = listed["revocation_lists"][0]["id"].as_str().unwrap();
    assert!(lists(&format!("show {id}")).unwrap().contains("100000"));

    assert!(lists("set factory.der").unwrap_err().contains("--issuer"));
    assert!(lists("set factory.der --issuer factory.pem").unwrap().contains("load it into the proxy"));
    assert_closed(&mut product, NOT_AUTHORIZED, SOON);
    assert!(lists(&format!("remove {id}")).unwrap().contains("accepted again"));
    assert_eq!(log_in("lost").err(), None);
    assert_audited(&cluster, "action=delete_revocation_list");

    fs::write(files.path("both.crl"), files.read("factory.crl") + &files.read("empty.crl")).unwrap();
    assert!(lists("set both.crl").unwrap_err().contains("list 1 of 2"));
    assert!(lists(&format!("show {id}")).unwrap().contains("CN=ca"));
    let both = lists("set both.crl --issuer factory.pem").unwrap();
    assert!(both.contains("CN=factory") && both.contains("CN=ca"), "{both}");
}

/// A node reads its files again every five seconds.
const RELOAD_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(20);

/// Issues a CA named `devices` into `NAME.pem`, and a device below it with serial 7 into `NAME-meter.pem`.
fn issue_device_ca(files: &Files, name: &str, signer: &str) {
    files.issue(name, &format!("{EC_KEY} {signer} -subj /CN=devices -addext basicConstraints=CA:true")).unwrap();

    let meter = format!("{name}-meter");
    let signer = format!("-CA {name}.pem -CAkey {name}.pem.key");
    files.issue(&meter, &format!("{EC_KEY} {signer} -set_serial 0x{} {FOR_LOCALHOST}", serial(7))).unwrap();

    let chain = [meter.as_str(), name].map(|name| files.identity(name).certificate).concat();
    fs::write(files.path(&format!("{meter}.pem")), chain).unwrap();
}

#[test]
fn a_list_of_a_new_key_and_the_withdrawal_of_a_ca_close_open_connections() {
    if !tools::available("revocation lists", "openssl", tools::program("openssl")) {
        return;
    }

    let files = Files::new();
    for (name, signer) in [("first", SIGNED), ("second", SIGNED), ("foreign", "")] {
        issue_device_ca(&files, name, signer);
    }
    write_list(&files, "second.crl", "second", 2021, 7..8);

    let address = free_address();
    let more = format!("[auth]\nauthenticators = ['x509']\n{}client_ca_registered = true\n", files.tls_table("server"));
    let cluster = Cluster::start(Options { listeners: format!("mqtts = '{address}'\n"), ..one_node(more) });
    let log_in = |name: &str| {
        let attempt = || files.log_in(address, name, Some(&files.identity(name))).map_err(|no| format!("{no:?}"));
        deadline::until("the CA is trusted", SOON, attempt)
    };

    let change = |method: &str, path: &str, body: Value| {
        let response = call(&cluster, (0, ADMIN), method, path, &body);
        assert!(response.status < 300, "{}", response.text());
        response.text()
    };

    let register = |name: &str| {
        let certificate = files.read(&format!("{name}.pem"));
        let created = change("POST", "certificate-authorities", json!({"certificate": certificate}));
        let created: Value = serde_json::from_str(&created).unwrap();
        format!("certificate-authorities/{}", created["id"].as_str().unwrap())
    };
    let set = |arguments: &str| run(&cluster, &files, &format!("revocation-lists set second.crl {arguments}"));

    let mut earlier = log_in("first-meter");
    let tried = deadline::until("format 9 is adopted", SOON, || set("--issuer second.pem --dry-run"));
    assert!(tried.contains("only to clients that send the signer's certificate"), "{tried}");

    let [root, _, foreign] = ["ca", "second", "foreign"].map(register);
    let mut namesake = log_in("foreign-meter");
    let mut direct = log_in("meter");
    let tried = set("--dry-run").unwrap();
    assert!(tried.contains(r#": 1 ("first-meter")"#) && tried.contains("same name and another key"), "{tried}");

    set("--json").unwrap();
    assert_closed(&mut earlier, NOT_AUTHORIZED, SOON);
    namesake.ping().unwrap();

    // The root is in client_ca_file too, so its devices keep their access.
    for path in [root, foreign] {
        change("PUT", &path, json!({"state": "INACTIVE"}));
    }
    assert_closed(&mut namesake, NOT_AUTHORIZED, SOON);
    direct.ping().unwrap();

    fs::copy(files.path("foreign.pem"), files.path("ca.pem")).unwrap();
    assert_closed(&mut direct, NOT_AUTHORIZED, RELOAD_TIMEOUT);
}

#[test]
fn a_list_of_an_inactive_root_revokes_the_trusted_ca_below_it() {
    if !tools::available("revocation lists", "openssl", tools::program("openssl")) {
        return;
    }

    // The listener trusts only `plant`, which is two levels below the root.
    let files = Files::new();
    files.issue("region", &format!("{EC_KEY} {SIGNED} -addext basicConstraints=CA:true")).unwrap();
    issue_device_ca(&files, "plant", &format!("-CA region.pem -CAkey region.pem.key -set_serial 0x{}", serial(5)));
    write_list(&files, "region.crl", "region", 2021, 5..6);

    let address = free_address();
    let more =
        format!("[auth]\nauthenticators = ['x509']\n{}", files.tls_table("server").replace("ca.pem", "plant.pem"));
    let cluster = Cluster::start(Options { listeners: format!("mqtts = '{address}'\n"), ..one_node(more) });
    let log_in = |name: &str| files.log_in(address, name, Some(&files.identity(name)));
    let register_inactive = |file: &str| {
        let body = json!({"certificate": files.read(file), "state": "INACTIVE"});
        let created = json_of(&call(&cluster, (0, ADMIN), "POST", "certificate-authorities", &body));
        format!("certificate-authorities/{}", created["id"].as_str().unwrap())
    };
    let mut meter = log_in("plant-meter").unwrap();

    register_inactive("ca.pem");
    let rejected = run(&cluster, &files, "revocation-lists set region.crl --issuer region.pem").unwrap_err();
    assert!(rejected.contains("first register the CA"), "{rejected}");

    let region = register_inactive("region.pem");
    run(&cluster, &files, "revocation-lists set region.crl").unwrap();
    assert_closed(&mut meter, NOT_AUTHORIZED, SOON);
    assert_eq!(log_in("plant-meter").err(), Some(Refused::Code(BAD_CREDENTIALS)));
    assert!(log_in("meter").is_err(), "an inactive root admits no device");
    assert_eq!(json_of(&call(&cluster, (0, ADMIN), "DELETE", &region, &Value::Null))["code"], "authority_in_use");
}

#[test]
fn the_certificate_of_a_device_is_no_client_ca() {
    if !tools::available("revocation lists", "openssl", tools::program("openssl")) {
        return;
    }

    let files = Files::new();
    fs::write(files.path("mixed.pem"), files.read("ca.pem") + &files.read("meter.pem")).unwrap();

    let more = files.tls_table("server").replace("ca.pem", "mixed.pem");
    let mut cluster =
        Cluster::starting(Options { listeners: format!("mqtts = '{}'\n", free_address()), ..one_node(more) });

    assert!(!cluster.nodes[0].ended(SOON).success());
    let log = cluster.nodes[0].log_end();
    assert!(log.contains("CN=meter") && log.contains("is not a CA certificate"), "{log}");
}
