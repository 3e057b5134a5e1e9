//! `rollcall bench` against the TLS listeners of a node.

use rollcall_test_cluster::{Cluster, Options, binary, config::USER, ports};
use std::process::Command;

#[test]
fn benchmarks_exchange_messages_over_tls() {
    let directory = tempfile::tempdir().unwrap();
    let [certificate, key] = ["certificate.pem", "key.pem"].map(|name| directory.path().join(name));
    let generated = rcgen::generate_simple_self_signed(vec!["127.0.0.1".to_owned()]).unwrap();
    std::fs::write(&certificate, generated.cert.pem()).unwrap();
    std::fs::write(&key, generated.signing_key.serialize_pem()).unwrap();

    let [mqtts, https] = [(); 2].map(|()| format!("127.0.0.1:{}", ports::free()));
    let cluster = Cluster::start(Options {
        nodes: 1,
        replicas: 1,
        listeners: format!("mqtts = \"{mqtts}\"\nhttps = \"{https}\"\n"),
        more: format!("\n[[listeners.tls]]\ncert_file = {certificate:?}\nkey_file = {key:?}\n"),
        ..Options::beside_others()
    });

    let (user, password) = USER;
    let urls = format!("--status-url https://{https} --admin-url http://{}", cluster.nodes[0].addresses.admin);
    for line in [
        format!("publish --username {user} --clients 1 --qos 1 --rate 20 --duration 1s --warm-up 0s"),
        format!("sessions subscribe --username {user} --count 2"),
        format!("fleet --shared-user --user {user} --devices 2 --interval 100ms --duration 1s {urls}"),
    ] {
        let mut command = Command::new(binary::rollcall());
        command.args(format!("bench {line} --target mqtts://{mqtts} --ca-file").split(' ')).arg(&certificate);
        let output = command.env("ROLLCALL_PASSWORD", password).output().unwrap();
        assert!(output.status.success(), "{line}: {output:?}");
    }
}
