//! Commands against a TLS server whose certificate no public authority has signed.

use super::{complaint, out, rollcall, run};
use rustls::{ServerConfig, ServerConnection, StreamOwned, pki_types::PrivateKeyDer};
use std::{
    io::{Read, Write},
    net::{SocketAddr, TcpListener},
    process::Command,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    thread,
};
use tempfile::TempDir;

/// Responds to everything with 403.
struct Server {
    address: SocketAddr,
    /// Holds `ca.pem` and the contexts.
    directory: TempDir,
    received: Arc<AtomicBool>,
}

impl Server {
    fn start() -> Server {
        Server::start_as("127.0.0.1")
    }

    fn start_as(name: &str) -> Server {
        let generated = rcgen::generate_simple_self_signed(vec![name.to_owned()]).unwrap();
        let directory = tempfile::tempdir().unwrap();
        std::fs::write(directory.path().join("ca.pem"), format!("\u{feff}{}", generated.cert.pem())).unwrap();

        let key = PrivateKeyDer::Pkcs8(generated.signing_key.serialize_der().into());
        #[expect(deprecated, reason = "TLS uses ring, which has no post-quantum key exchange")]
        let builder = ServerConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()));
        let builder = builder.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
        let config = Arc::new(builder.with_single_cert(vec![generated.cert.der().clone()], key).unwrap());

        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let server = Server { address: listener.local_addr().unwrap(), directory, received: Arc::default() };
        let received = Arc::clone(&server.received);
        thread::spawn(move || {
            for socket in listener.incoming() {
                let mut stream = StreamOwned::new(ServerConnection::new(Arc::clone(&config)).unwrap(), socket.unwrap());
                if stream.read_exact(&mut [0]).is_ok() {
                    received.store(true, SeqCst);
                    let _ =
                        stream.write_all(b"HTTP/1.1 403 Forbidden\r\nconnection: close\r\ncontent-length: 0\r\n\r\n");
                }
            }
        });

        server
    }

    fn command(&self, line: &str) -> Command {
        let line = line.replace("ADDRESS", &self.address.to_string());
        let mut command = rollcall(&line.split(' ').collect::<Vec<_>>());
        command.current_dir(self.directory.path()).env("XDG_CONFIG_HOME", self.directory.path());
        command
    }

    fn assert_trusted(&self, command: &mut Command) {
        let output = command.output().unwrap();
        assert!(self.received.swap(false, SeqCst), "{command:?}: {output:?}");
    }

    fn assert_untrusted(&self, command: &mut Command) {
        let output = command.output().unwrap();
        assert!(!self.received.load(SeqCst), "{command:?}");
        assert!(format!("{}{}", out(&output), complaint(&output)).contains("use --ca-file"), "{output:?}");
    }
}

#[test]
fn commands_trust_a_private_ca_from_the_flag_or_the_environment() {
    let server = Server::start();
    for line in [
        "nodes --url https://ADDRESS",
        "backup --output backup --url https://ADDRESS",
        "status a --retries 0 --url https://ADDRESS",
        "pub a b --url mqtts://ADDRESS",
        "bench connect --count 1 --target mqtts://ADDRESS",
        "bench publish --clients 1 --target mqtts://ADDRESS",
        "bench sessions delete --count 1 --target mqtts://ADDRESS",
        "bench status --connections 1 --rate 2 --duration 1s --warm-up 0s --url https://ADDRESS",
        "bench fleet --shared-user --target mqtts://ADDRESS --status-url https://ADDRESS --admin-url https://ADDRESS",
    ] {
        server.assert_untrusted(&mut server.command(line));
        server.assert_untrusted(server.command(line).env("ROLLCALL_CA_FILE", ""));
        server.assert_trusted(server.command(line).args(["--ca-file", "ca.pem"]));
        server.assert_trusted(server.command(line).env("ROLLCALL_CA_FILE", "ca.pem"));
    }
}

#[test]
fn empty_file_variables_count_as_unset() {
    let server = Server::start();
    let empty = ["PASSWORD_FILE", "MQTT_CA_FILE", "AS_NODE"].map(|name| (format!("ROLLCALL_{name}"), ""));
    for line in ["users list --user u --url https://ADDRESS", "pub a b --user u --url mqtts://ADDRESS"] {
        server.assert_trusted(server.command(line).envs(empty.clone()).env("ROLLCALL_CA_FILE", "ca.pem"));
    }

    let show = || server.command("config show");
    let with_empty = show().env("ROLLCALL_CONFIG", "").env("ROLLCALL_ADMIN_PASSWORD_FILE", "").output().unwrap();
    assert_eq!(with_empty, show().output().unwrap());
}

#[test]
fn a_saved_ca_applies_to_the_addresses_of_its_context_in_any_directory() {
    let server = Server::start();
    let set = "context set c --admin-url https://ADDRESS --mqtt-url mqtts://ADDRESS --ca-file ca.pem";
    assert!(server.command(set).output().unwrap().status.success());

    for line in ["nodes", "nodes --url https://ADDRESS --token t", "pub a b"] {
        server.assert_trusted(server.command(line).current_dir("/"));
    }

    server.assert_untrusted(&mut server.command("nodes --url https://ADDRESS/other"));
    assert!(server.command("context set c --ca-file").arg("").output().unwrap().status.success());
    server.assert_untrusted(&mut server.command("nodes"));
}

#[test]
fn a_ca_file_without_a_certificate_is_rejected() {
    let url = format!("https://{}", Server::start().address);
    for command in [["nodes", "--url", url.as_str()], ["watch", "--url", url.as_str()], ["context", "set", "c"]] {
        let output = run(&[&command[..], &["--ca-file", "/dev/null"]].concat());
        assert!(complaint(&output).contains("--ca-file /dev/null: the file contains no certificate"), "{output:?}");
    }
}

#[test]
fn as_node_trusts_the_certificate_in_the_configuration_of_the_node() {
    let server = Server::start_as("broker.test");
    let configure = |cert_file: &str| {
        let text = format!(
            "[cluster]\nsecret = 'the secret of this cluster'\n[listeners]\nadmin = '{}'\nadmin_tls = true\n\
             [[listeners.tls]]\ncert_file = '{cert_file}'\nkey_file = 'key.pem'\n",
            server.address
        );
        std::fs::write(server.directory.path().join("node.toml"), text).unwrap();
    };

    configure("ca.pem");
    server.assert_trusted(&mut server.command("nodes --as-node node.toml"));
    server.assert_trusted(&mut server.command("nodes --as-node node.toml --url https://ADDRESS"));

    let other = rcgen::generate_simple_self_signed(vec!["broker.test".to_owned()]).unwrap();
    std::fs::write(server.directory.path().join("other.pem"), other.cert.pem()).unwrap();
    configure("other.pem");
    server.assert_untrusted(&mut server.command("nodes --as-node node.toml"));
    server.assert_trusted(&mut server.command("nodes --as-node node.toml --ca-file ca.pem"));
}
