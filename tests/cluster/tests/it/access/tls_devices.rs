//! Devices with a small or old TLS stack (Mbed TLS), and devices whose TLS ends at a proxy (HAProxy).

use super::{NOT_AUTHORIZED, SOON, postgres_logins::one_node};
use crate::common::{assert_closed, call, cli, json_of, outcome};
use crate::interop::start;
use crate::presence::events::text;
use rollcall_test_cluster::config::{ADMIN, FORBIDDEN_USER};
use rollcall_test_cluster::mqtt::{Connect, Connection, Identity, Refused, Version, user_connect};
use rollcall_test_cluster::{Cluster, Options, deadline, ports, tools};
use serde_json::{Value, json};
use std::net::{SocketAddr, TcpStream};
use std::{fs, ops::Range, process::Command};

pub(super) const EC_KEY: &str = "-newkey ec -pkeyopt ec_paramgen_curve:P-256";
pub(super) const SIGNED: &str = "-CA ca.pem -CAkey ca.pem.key";
pub(super) const FOR_LOCALHOST: &str = "-addext subjectAltName=DNS:localhost";
/// The nonce and the tag of AES-GCM in TLS 1.2.
const RECORD_OVERHEAD: usize = 24;

/// A folder with certificates from OpenSSL, because rcgen makes neither RSA keys nor version 1.
pub(super) struct Files(tempfile::TempDir);

impl Files {
    pub(super) fn new() -> Files {
        let files = Files(tempfile::tempdir().unwrap());
        for name in ["ca", "stranger"] {
            files.issue(name, &format!("{EC_KEY} -addext basicConstraints=CA:true")).unwrap();
        }

        files.issue("server", &format!("{EC_KEY} {SIGNED} {FOR_LOCALHOST}")).unwrap();

        // Before OpenSSL 3.2, the flag is unknown and version 1 is the default.
        let issue = |flag: &str| files.issue("meter", &format!("{EC_KEY} {SIGNED} {flag}"));
        issue("-x509v1").or_else(|_| issue("")).unwrap();
        files
    }

    pub(super) fn run(&self, program: &str, arguments: &str) -> Result<String, String> {
        let output =
            Command::new(program).args(arguments.split_whitespace()).current_dir(self.0.path()).output().unwrap();
        let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        if output.status.success() { Ok(printed) } else { Err(printed) }
    }

    pub(super) fn issue(&self, name: &str, options: &str) -> Result<String, String> {
        let names = format!("-subj /CN={name} -out {name}.pem -keyout {name}.pem.key");
        self.run("openssl", &format!("req -x509 -config /dev/null -nodes {names} {options}"))
    }

    pub(super) fn path(&self, name: &str) -> String {
        self.0.path().join(name).display().to_string()
    }

    pub(super) fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap()
    }

    pub(super) fn identity(&self, name: &str) -> Identity {
        Identity { certificate: self.read(&format!("{name}.pem")), key: self.read(&format!("{name}.pem.key")) }
    }

    pub(super) fn tls_table(&self, name: &str) -> String {
        let own = self.path(name);
        let ca = self.path("ca.pem");
        format!(
            "[[listeners.tls]]\ncert_file = '{own}.pem'\nkey_file = '{own}.pem.key'\nclient_ca_file = '{ca}'\n\
             client_certificate_v1 = true\n"
        )
    }

    /// Connects over TLS 1.3 without a user name.
    pub(super) fn log_in(
        &self,
        to: SocketAddr,
        client_id: &str,
        identity: Option<&Identity>,
    ) -> Result<Connection, Refused> {
        let mut connection =
            Connection::open_tls(to, Version::V5, &self.read("ca.pem"), identity).map_err(Refused::NoConnack)?;
        let connect = Connect { username: None, password: None, ..user_connect(Version::V5, client_id) };
        connection.introduce(&connect).map(|_| connection)
    }
}

pub(super) fn free_address() -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], ports::free()))
}

fn start_node(listeners: String, tls: &str) -> Cluster {
    Cluster::start(Options { listeners, ..one_node(format!("[auth]\nauthenticators = ['x509', 'users']\n{tls}")) })
}

/// Waits until the rejections include the cause, and returns all of them.
pub(super) fn await_refusal(cluster: &Cluster, cause: &str) -> String {
    deadline::until(cause, SOON, || {
        let listed = call(cluster, (0, ADMIN), "GET", "refusals", &Value::Null).text();
        if listed.contains(cause) { Ok(listed) } else { Err(listed) }
    })
}

/// Returns 20 bytes in hexadecimal.
pub(super) fn serial(number: u32) -> String {
    format!("7F{number:038X}")
}

/// Writes a version 1 list that is long overdue.
pub(super) fn write_list(files: &Files, name: &str, issuer: &str, year: u16, serials: Range<u32>) {
    let rows: Vec<_> =
        serials.map(|n| format!("R\t400101000000Z\t200101000000Z\t{}\tunknown\t/CN=x\n", serial(n))).collect();
    fs::write(files.path("index"), rows.concat()).unwrap();
    fs::write(files.path("ca.cnf"), "[ca]\ndefault_ca=own\n[own]\ndatabase=index\ndefault_md=sha256\n").unwrap();
    let dates = format!("-crl_lastupdate {year}0101000000Z -crl_nextupdate {year}0201000000Z");
    let signer = format!("-cert {issuer}.pem -keyfile {issuer}.pem.key");
    files.run("openssl", &format!("ca -gencrl -config ca.cnf {signer} {dates} -out {name}")).unwrap();
}

pub(super) fn run(cluster: &Cluster, files: &Files, command: &str) -> Result<String, String> {
    let arguments: Vec<&str> = command.split(' ').collect();
    let (code, text) = outcome(cli(cluster, (0, ADMIN), &arguments).current_dir(files.path("")).output());
    if code == Some(0) { Ok(text) } else { Err(text) }
}

fn assert_list_counts_and_closes(cluster: &Cluster, files: &Files, proxy: SocketAddr) {
    let mut connection = files.log_in(proxy, "meter", Some(&files.identity("meter"))).unwrap();
    let set = |arguments: &str| run(cluster, files, &format!("revocation-lists set {arguments}"));
    for (serials, is_counted) in [(2..3, false), (1..2, true)] {
        write_list(files, "ca.crl", "ca", 2021, serials);
        let tried = deadline::until("format 9 is adopted", SOON, || set("ca.crl --dry-run"));
        assert_eq!(tried.contains(r#": 1 ("meter")"#), is_counted, "{tried}");
    }

    set("ca.crl").unwrap();
    assert_closed(&mut connection, NOT_AUTHORIZED, SOON);
}

fn assert_revocation_applies(cluster: &Cluster, files: &Files, to: SocketAddr) {
    let meter = files.identity("meter");
    let mut connection = files.log_in(to, "meter", Some(&meter)).unwrap();
    let change = |method: &str, path: &str, body: Value| {
        let response = call(cluster, (0, ADMIN), method, path, &body);
        assert!(response.status < 300, "{path}: {}", response.text());
        response
    };
    change("POST", "certificate-authorities", json!({"certificate": files.read("ca.pem")}));

    let registered = json_of(&change("POST", "certificates", json!({"certificate": meter.certificate})));
    change("PUT", &format!("certificates/{}", text(&registered, "id")), json!({"state": "REVOKED"}));
    assert_closed(&mut connection, NOT_AUTHORIZED, SOON);
    assert_eq!(files.log_in(to, "meter", Some(&meter)).err(), Some(Refused::Code(0x86)));
}

#[test]
fn an_mbed_tls_device_with_a_version_1_certificate_gets_small_records() {
    let probe = ["-include", "mbedtls/ssl.h", "-x", "c", "-fsyntax-only", "/dev/null"];
    let is_installed = tools::program("openssl") && tools::run("cc", &probe).is_ok();
    if !tools::available("the Mbed TLS device", "openssl, a C compiler and libmbedtls-dev", is_installed) {
        return;
    }

    let files = Files::new();
    assert!(files.run("openssl", "x509 -in meter.pem -text").unwrap().contains("Version: 1"));

    files.issue("rsa", &format!("-newkey rsa:2048 {SIGNED} {FOR_LOCALHOST}")).unwrap();
    fs::copy(concat!(env!("CARGO_MANIFEST_DIR"), "/clients/mbedtls.c"), files.path("device.c")).unwrap();
    files.run("cc", "-Wall -Wextra -Werror device.c -o device -lmbedtls -lmbedx509 -lmbedcrypto").unwrap();

    let mqtts = free_address();
    let tables = ["server", "rsa"].map(|name| files.tls_table(name)).concat();
    let cluster = start_node(format!("mqtts = '{mqtts}'\ntls_record_bytes_max = 2000\n"), &tables);
    let device = |code: u8, suite: &str, ca: &str, key: &str| {
        let suite = format!("TLS-{suite}-WITH-AES-128-GCM-SHA256");
        files.run(&files.path("device"), &format!("{} {code} {suite} {ca}.pem meter.pem {key}.pem.key", mqtts.port()))
    };

    // The RSA certificate exceeds 512 bytes and must stay whole. Its flight, in one record, would exceed 900.
    for (code, suite, limit) in
        [(1, "ECDHE-RSA", 512), (2, "ECDHE-ECDSA", 1024), (0, "ECDHE-RSA", 2000), (4, "ECDHE-RSA", 2000)]
    {
        let printed = device(code, suite, "ca", "meter").unwrap();
        let sizes: Vec<usize> = printed.split_whitespace().map(|size| size.parse().unwrap()).collect();
        assert!(sizes[0] < 700 && sizes[1] <= limit + RECORD_OVERHEAD, "{suite} with {limit}: {sizes:?}");
    }
    for (suite, ca, key, cause) in [
        ("ECDHE-RSA", "ca", "stranger", "key does not match its certificate"),
        ("ECDHE-RSA", "stranger", "meter", "does not trust the CA"),
        ("RSA", "ca", "meter", "is shared"),
    ] {
        assert!(device(2, suite, ca, key).is_err(), "{cause}");
        await_refusal(&cluster, cause);
    }

    let meter = files.identity("meter");
    let copied = Identity { key: files.read("stranger.pem.key"), ..meter };
    assert!(matches!(files.log_in(mqtts, "meter", Some(&copied)), Err(Refused::NoConnack(_))));
    assert_revocation_applies(&cluster, &files, mqtts);
}

#[test]
fn a_device_logs_in_by_the_name_that_haproxy_verified_only_if_that_is_enabled() {
    let is_installed = tools::program("openssl") && tools::program("haproxy");
    if !tools::available("logins behind HAProxy", "openssl and haproxy", is_installed) {
        return;
    }

    let files = Files::new();
    files.issue(FORBIDDEN_USER.0, &format!("{EC_KEY} {SIGNED}")).unwrap();
    for is_enabled in [true, false] {
        let mqtts = free_address();
        let proxy = free_address();
        let listeners = format!(
            "mqtts = '{mqtts}'\nproxy_protocol_listeners = ['mqtt']\ntrusted_proxies = ['127.0.0.0/8']\n\
             proxy_certificate_name = {is_enabled}\n"
        );
        let cluster = start_node(listeners, &files.tls_table("server"));

        // This proxy also forwards clients that fail verification, with their names.
        let config = format!(
            "global\n maxconn 50\ndefaults\n timeout connect 20s\n timeout client 20s\n timeout server 20s\n\
             listen devices\n \
             bind {proxy} ssl crt server.pem ca-file ca.pem verify optional ca-ignore-err all crt-ignore-err all\n \
             server node {} send-proxy-v2-ssl-cn check\n",
            cluster.nodes[0].addresses.mqtt
        );

        fs::write(files.path("haproxy.cfg"), config).unwrap();
        let _haproxy = start(Command::new("haproxy").args(["-db", "-f", "haproxy.cfg"]).current_dir(files.0.path()));
        deadline::until("HAProxy listens", SOON, || TcpStream::connect(proxy).map_err(|error| error.to_string()));
        drop(TcpStream::connect(mqtts).unwrap());

        let rejection = |to: SocketAddr, name: &str| files.log_in(to, name, Some(&files.identity(name))).err();
        assert_eq!(rejection(mqtts, "meter"), None, "this listener needs no header");

        let anonymous = files.log_in(proxy, "anonymous", None).err();
        assert!(matches!(anonymous, Some(Refused::Code(_))), "{anonymous:?}");

        if is_enabled {
            assert_eq!(rejection(proxy, "meter"), None);
            assert_eq!(rejection(proxy, FORBIDDEN_USER.0), Some(Refused::Code(NOT_AUTHORIZED)));
            assert_revocation_applies(&cluster, &files, proxy);

            files.issue("meter", &format!("{EC_KEY} {SIGNED} {FOR_LOCALHOST} -set_serial 0x{}", serial(1))).unwrap();
            let replacement = json!({"certificate": files.read("meter.pem")});
            assert!(call(&cluster, (0, ADMIN), "POST", "certificates", &replacement).status < 300);
            assert_list_counts_and_closes(&cluster, &files, proxy);
        } else {
            assert_eq!(rejection(proxy, "meter"), anonymous);
        }
        assert_eq!(rejection(proxy, "stranger"), anonymous);

        let listed = await_refusal(&cluster, "stranger");
        assert!(!listed.contains("PROXY") && !listed.contains("handshake"), "a health check is listed: {listed}");
    }
}
