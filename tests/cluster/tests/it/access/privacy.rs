//! What another local account can read, and what the ports reveal without credentials.

use crate::common::{call, cli};
use rollcall_test_cluster::{
    Cluster, Options, binary,
    config::{ADMIN, USER},
    deadline, http,
    mqtt::{Connect, Connection, Refused, Version},
};
use serde_json::json;
use std::{
    fs::{self, File, Permissions},
    os::unix::fs::PermissionsExt as _,
    path::Path,
    process::Command,
    time::Duration,
};

const TIMEOUT: Duration = Duration::from_secs(30);
const TOKEN: &str = "0123456789abcdef0123456789abcdef";
/// The name of a fleet, user, sink, rule, topic metric and device.
const NAME: &str = "acme";

fn one_node() -> Options {
    Options { nodes: 1, replicas: 1, ..Options::beside_others() }
}

fn put(cluster: &Cluster, path: &str, body: &serde_json::Value) {
    let response = call(cluster, (0, ADMIN), "PUT", path, body);
    assert!(response.status < 300, "{path}: {}", response.text());
}

/// Lists the paths that the group or other accounts may read.
fn shared_paths(path: &Path) -> String {
    let found = Command::new("find").arg(path).args(["-perm", "-g=r", "-o", "-perm", "-o=r"]).output().unwrap();
    String::from_utf8(found.stdout).unwrap()
}

#[test]
fn the_data_directory_is_private_also_after_an_earlier_release() {
    let mut cluster = Cluster::start(one_node());
    let data = cluster.data_dir(0);
    assert_eq!(shared_paths(&data), "");
    assert_eq!(shared_paths(cluster.nodes[0].log()), "");

    // Earlier releases created only the files with keys and verifiers as private.
    cluster.nodes[0].kill();
    let open_up = ["!", "-name", "login-verifiers", "!", "-name", "*secret*", "-exec", "chmod", "go+rX", "{}", "+"];
    assert!(Command::new("find").arg(&data).args(open_up).status().unwrap().success());
    assert_ne!(shared_paths(&data), "");

    cluster.start_all();
    assert_eq!(shared_paths(&data), "");
}

#[test]
fn exports_are_private_also_if_the_shell_creates_the_file() {
    let cluster = Cluster::start(one_node());
    let folder = tempfile::tempdir().unwrap();
    let output = folder.path().join("output");
    let mode_after = |mut command: Command, mode: u32| {
        let file = File::create(&output).unwrap();
        file.set_permissions(Permissions::from_mode(mode)).unwrap();
        assert!(command.current_dir(&folder).stdout(file).status().unwrap().success(), "{command:?}");
        fs::metadata(&output).unwrap().permissions().mode() & 0o777
    };

    for line in ["export", "backup --output -", "devices export -", "backup --directory backups"] {
        let arguments: Vec<_> = line.split(' ').collect();
        assert_eq!(mode_after(cli(&cluster, (0, ADMIN), &arguments), 0o644), 0o600, "{line}");
    }
    assert_eq!(shared_paths(&folder.path().join("backups")), "");

    assert_eq!(mode_after(cli(&cluster, (0, ADMIN), &["export"]), 0o640), 0o640, "a chosen mode stays");

    let mut completions = Command::new(binary::rollcall());
    completions.args(["completions", "bash"]);
    assert_eq!(mode_after(completions, 0o644), 0o644);
}

fn create_named_things(cluster: &Cluster) -> Connection {
    put(cluster, "users/acme", &json!({"password": "a long password", "role": "client"}));
    put(cluster, "fleets/acme", &json!({"client_ids": ["acme*"]}));
    put(cluster, "alert-rules/acme", &json!({"fleet": NAME, "kind": "offline", "for_s": 1}));
    put(cluster, "topic-metrics/acme", &json!({"filter": "acme/#"}));
    put(cluster, "sinks/acme", &json!({"type": "republish", "topic": "copy"}));
    put(cluster, "rules/acme", &json!({"sql": "SELECT payload FROM \"acme/#\"", "sinks": [NAME]}));

    let mut device = cluster.connect(0, NAME);
    device.subscribe("$share/acme/other").unwrap();
    device.publish_acknowledged("acme/1", b"{}", false).unwrap();
    device
}

fn scrape(cluster: &Cluster, authorization: Option<&str>) -> String {
    let headers = Vec::from_iter(authorization.map(|value| ("Authorization", value)));
    let response = http::request(cluster.nodes[0].addresses.admin, "GET", "/metrics", &headers).unwrap();
    assert_eq!(response.status, 200);
    response.text()
}

#[test]
fn no_port_reveals_a_name_without_credentials() {
    let cluster = Cluster::start(one_node());
    let addresses = &cluster.nodes[0].addresses;
    let _device = create_named_things(&cluster);

    let admin = http::basic(ADMIN.0, ADMIN.1);
    deadline::until("the metrics have all names", TIMEOUT, || {
        let text = scrape(&cluster, Some(&admin));
        let has_all = ["fleet", "sink", "rule", "name"].iter().all(|label| text.contains(&format!("{label}=\"acme\"")));
        if has_all { Ok(()) } else { Err(text) }
    });

    for authorization in [None, Some("Bearer expired"), Some(http::basic(NAME, "a long password").as_str())] {
        let text = scrape(&cluster, authorization);
        assert!(!text.contains(NAME) && text.contains("rollcall_sink_records_total{sink=\"(hidden)\""), "{text}");
    }

    let get = |port, path: &str| {
        let response = http::request(port, "GET", path, &[]).unwrap();
        (response.status, response.text())
    };

    for port in [addresses.admin, addresses.http] {
        for path in ["/", "/healthz", "/readyz", "/openapi.json", "/api/v1/openapi.json", "/api/v1/sign-in", "/alerts"]
        {
            assert!(!get(port, path).1.contains(NAME), "{path}");
        }

        let paths =
            ["/client-id/?/status", "/fleets/?/counts", "/api/v1/users/?", "/api/v1/sinks/?", "/api/v1/fleets/?"];
        for path in paths {
            assert_eq!(get(port, &path.replace('?', NAME)), get(port, &path.replace('?', "none")), "{path}");
        }
    }

    let codes = [NAME, "none"].map(|name| {
        let connect = Connect::new(Version::V5, name).account(Some(name), Some(USER.1));
        match Connection::connect(addresses.mqtt, &connect) {
            Err(refused @ Refused::Code(..)) => format!("{refused:?}"),
            other => panic!("{name} got no rejection: {:?}", other.err()),
        }
    });
    assert_eq!(codes[0], codes[1]);
}

#[test]
fn the_metrics_token_shows_the_names_and_opens_nothing_else() {
    let variables = &[("ROLLCALL_AUTH__METRICS_TOKEN", TOKEN), ("ROLLCALL_AUTH__PROTECT_METRICS", "true")];
    let cluster = Cluster::start(Options { variables, ..one_node() });
    let addresses = &cluster.nodes[0].addresses;
    put(&cluster, "topic-metrics/acme", &json!({"filter": "acme/#"}));

    let bearer = format!("Bearer {TOKEN}");
    assert!(scrape(&cluster, Some(&bearer)).contains("name=\"acme\""));
    for (port, path) in
        [(addresses.admin, "/api/v1/nodes"), (addresses.admin, "/api/v1/backup"), (addresses.http, "/alerts")]
    {
        assert_eq!(http::request(port, "GET", path, &[("Authorization", &bearer)]).unwrap().status, 401, "{path}");
    }
}
