//! `rollcall config`, and what a server says of a configuration that it cannot use.

use super::{complaint, out, rollcall, run};
use std::{fs, io::Read, process::Stdio};

#[test]
fn config_check_lists_all_errors() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("a.toml");
    let path = file.to_str().unwrap();

    fs::write(&file, "[node]\nname = \"n1\"\n").unwrap();
    let good = run(&["config", "check", path]);
    assert_eq!(good.status.code(), Some(0));
    assert_eq!(out(&good), format!("{path} is valid\n"));

    fs::write(&file, "[cluster]\nlease_mss = 1\nname = 5\n").unwrap();
    let bad = run(&["config", "check", path]);
    assert_eq!(bad.status.code(), Some(1));
    assert_eq!(out(&bad), "");
    assert!(complaint(&bad).contains("did you mean cluster.lease_ms?"), "{bad:?}");
    assert!(complaint(&bad).contains("cluster.name must be a quoted string"), "{bad:?}");

    fs::write(&file, "[cluster]\nreplicas = 2\n").unwrap();
    let odd = run(&["config", "check", path]);
    assert_eq!(odd.status.code(), Some(0));
    assert!(complaint(&odd).contains("warning: cluster.replicas is 2"), "{odd:?}");

    fs::write(&file, "[auth]\nauthenticators = [\"jwt\"]\n[auth.jwt]\nsecret = \"short\"\n").unwrap();
    let unusable = run(&["config", "check", path]);
    assert_eq!(unusable.status.code(), Some(1));
    assert!(complaint(&unusable).contains("[auth.jwt]: the secret has 5 bytes"), "{unusable:?}");

    fs::write(&file, "[telemetry]\nlog_level = \"wran\"\n").unwrap();
    let silent = run(&["config", "check", path, "--json"]);
    assert_eq!(silent.status.code(), Some(1));
    let said: serde_json::Value = serde_json::from_slice(&silent.stdout).unwrap();
    assert_eq!((&said["valid"], &said["file"]), (&false.into(), &path.into()));
    assert!(said["errors"][0].as_str().unwrap().contains("\"wran\" has no valid level"), "{said}");
    assert!(complaint(&silent).contains("telemetry.log_level"), "{silent:?}");
    let server = run(&["server", "--config", path]);
    assert!(server.status.code() == Some(1) && complaint(&server).contains("has no valid level"), "{server:?}");

    assert_eq!(run(&["config", "check", "/nowhere.toml"]).status.code(), Some(1));
    let server = run(&["server", "--config", "/nowhere.toml"]);
    assert_eq!(server.status.code(), Some(1));
    assert!(complaint(&server).contains("cannot read the configuration file /nowhere.toml"), "{server:?}");
}

#[test]
fn config_check_validates_referenced_files() {
    let folder = tempfile::tempdir().unwrap();
    let of = |name: &str| folder.path().join(name).display().to_string();
    let file = of("a.toml");
    let empty = of("empty.pem");
    fs::write(&empty, "").unwrap();

    let listeners = format!(
        "[listeners]\nmqtts = \"127.0.0.1:0\"\n[[listeners.tls]]\ncert_file = {empty:?}\nkey_file = {empty:?}\n"
    );
    let nodes = format!("[cluster.tls]\nca_file = {empty:?}\ncert_file = {empty:?}\nkey_file = {empty:?}\n");
    fs::write(&file, format!("{listeners}{nodes}")).unwrap();

    let checked = run(&["config", "check", &file]);
    assert_eq!(checked.status.code(), Some(1));

    for cause in ["listeners.tls: ", "[cluster.tls]"] {
        let said = complaint(&checked);
        assert!(
            said.lines().any(|line| line.contains(cause) && line.contains("the file contains no certificate")),
            "{cause}: {said}"
        );
    }

    fs::write(&file, format!("{listeners}{nodes}").replace(&empty, "/nowhere.pem")).unwrap();
    let said = complaint(&run(&["config", "check", &file]));
    assert!(said.contains("/nowhere.pem: No such file"), "{said}");
}

#[test]
fn a_configuration_is_read_in_any_supported_text_encoding() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("a.toml");
    let text = "\u{feff}[node]\r\ndata_dir = \"größe\"\r\n";
    let utf16 = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for saved in [text.as_bytes().to_vec(), utf16] {
        fs::write(&file, saved).unwrap();
        let shown = run(&["config", "show", "--config", file.to_str().unwrap()]);
        assert!(out(&shown).contains("größe"), "{shown:?}");
    }

    fs::write(&file, b"[node]\nname = \"gr\xF6\xDFe\"\n").unwrap();
    let said = complaint(&run(&["config", "check", file.to_str().unwrap()]));
    assert!(said.contains("line 2 is not UTF-8"), "{said}");
}

#[test]
fn the_effective_configuration_is_shown_with_its_origins_and_without_secrets() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("a.toml");
    fs::write(&file, "[cluster]\nsecret = \"hush-hush\"\n").unwrap();

    let shown = rollcall(&["config", "show", "--config", file.to_str().unwrap()])
        .env("ROLLCALL_NODE__NAME", "n7")
        .output()
        .unwrap();
    let text = out(&shown);
    assert_eq!(shown.status.code(), Some(0));
    assert!(!text.contains("hush-hush"), "{text}");

    let row = |key: &str| {
        let line = text.lines().find(|line| line.starts_with(key)).unwrap();
        line.split_whitespace().skip(1).map(str::to_owned).collect::<Vec<_>>()
    };
    assert_eq!(row("node.name"), ["\"n7\"", "ROLLCALL_NODE__NAME"]);
    assert_eq!(row("cluster.secret "), ["\"***\"", file.to_str().unwrap()]);
    assert_eq!(row("cluster.lease_ms"), ["5000", "default"]);

    let json = run(&["config", "show", "--json"]);
    let keys: serde_json::Value = serde_json::from_slice(&json.stdout).unwrap();
    assert!(keys.as_array().unwrap().iter().any(|key| key["key"] == "node.name" && key["origin"] == "default"));
}

#[test]
fn a_closed_output_pipe_exits_without_a_panic() {
    let mut child = rollcall(&["config", "show"]).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    drop(child.stdout.take());
    let mut said = String::new();
    child.stderr.take().unwrap().read_to_string(&mut said).unwrap();
    child.wait().unwrap();
    assert!(!said.contains("panicked"), "{said}");
}

#[test]
fn a_server_whose_port_is_taken_exits_before_it_becomes_a_member() {
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap().to_string();
    let listeners = ["mqtt", "ws", "http", "admin", "mesh"];
    for listener in listeners {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("a.toml");
        let data = folder.path().join("data");
        let line = |key: &str| match key == listener {
            true => format!("{key} = \"{address}\"\n"),
            false => format!("{key} = \"127.0.0.1:0\"\n"),
        };

        let lines: String = listeners.into_iter().map(line).collect();
        fs::write(&file, format!("[node]\ndata_dir = {data:?}\n[listeners]\n{lines}")).unwrap();

        let server = run(&["server", "--config", file.to_str().unwrap()]);
        assert_eq!(server.status.code(), Some(1), "{listener}: {server:?}");
        assert!(complaint(&server).contains(&format!("{address}: Address already in use")), "{listener}: {server:?}");
        assert!(!data.join("db").exists(), "{listener}");
    }
}

#[test]
fn check_and_show_take_the_file_in_either_form() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("node.toml");
    std::fs::write(&file, "[node]\nname = \"either-form\"\n").unwrap();

    let file = file.to_str().unwrap();
    for (command, expected) in [("check", "is valid"), ("show", "either-form")] {
        for form in [&[file][..], &["--config", file]] {
            let output = super::run(&[&["config", command], form].concat());
            assert!(super::out(&output).contains(expected), "{command} {form:?}: {output:?}");
        }
    }
}
