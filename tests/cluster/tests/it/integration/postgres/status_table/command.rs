//! The recipe of the manual over TLS, with a role that may not create tables, and then a restore.

use super::{await_equal, compare};
use crate::common::{cli, outcome};
use crate::integration::{examples, get, status::run};
use rollcall_test_cluster::{Cluster, Options, config::ADMIN};
use rollcall_test_servers::{DATABASE, PASSWORD, Postgres, PostgresOptions, TlsIdentity};
use serde_json::json;
use std::{fs, process::Output};

const QUOTED_ID: &str = "o'brien \"车\"; --";

fn one_node() -> Options {
    Options { nodes: 1, replicas: 1, ..Options::beside_others() }
}

fn a_closed_schema_gets_its_sql_and_a_rejected_row_is_a_warning(server: &Postgres, run: impl Fn([&str; 4]) -> Output) {
    let arguments = ["--name", "second", "--table", "closed.status"];
    server.query("CREATE SCHEMA closed");
    server.query(&String::from_utf8(run(arguments).stdout).unwrap());
    server.query("ALTER TABLE closed.status ADD CHECK (client_id <> 'gone')");
    let (code, text) = outcome(Ok(run(arguments)));
    assert!(code == Some(0) && text.contains("warning: the database rejected"), "{text}");
}

#[test]
fn one_command_loads_all_devices_and_the_table_is_right_after_a_restore() {
    let identity = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let tls = Some(TlsIdentity { certificate: identity.cert.pem(), key: identity.signing_key.serialize_pem() });
    let hba = vec!["hostnossl all writer 127.0.0.1/32 reject".to_owned()];
    let Some(server) = Postgres::start("the status table", &PostgresOptions { tls, hba, ..PostgresOptions::default() })
    else {
        return;
    };
    server.admin_query(&format!("CREATE ROLE writer LOGIN PASSWORD '{PASSWORD}'"));
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("ca.pem"), identity.cert.pem()).unwrap();
    fs::write(folder.path().join("password.txt"), format!("\u{feff}{PASSWORD}\r\n")).unwrap();
    let cluster = Cluster::start(one_node());
    let _steady = cluster.connect(0, QUOTED_ID);
    drop(["gone", "returning"].map(|id| cluster.connect(0, id)));

    let recipe = examples::block("device-status.md", "status-table")
        .replace("rollcall@127.0.0.1:5432/iot", &format!("writer@{}/{DATABASE}", server.address()));
    let arguments: Vec<_> = recipe.split_whitespace().skip(1).chain(["--database-ca-file", "ca.pem"]).collect();
    let command = || cli(&cluster, (0, ADMIN), &arguments).current_dir(folder.path()).output();
    let assert_succeeds = || {
        let (code, text) = outcome(command());
        assert!(code == Some(0) && !text.contains("warning"), "{text}");
    };
    let denied = command().unwrap();
    assert_eq!((denied.status.code(), &get(&cluster, 0, "sinks")["items"]), (Some(1), &json!([])), "{denied:?}");
    server.query(&String::from_utf8(denied.stdout).unwrap());
    assert_succeeds();
    assert_eq!(server.query("SELECT count(*) FROM device_status").trim(), "3");

    // The second connection takes over from the first.
    let _returned = [cluster.connect(0, "returning"), cluster.connect(0, "returning")];
    await_equal(&cluster, &server, |online| online == [QUOTED_ID, "returning"]);
    assert!(server.query(&examples::block("device-status.md", "FROM device_status")).starts_with("gone|"));

    let resources = || ["sinks", "rules"].map(|kind| get(&cluster, 0, kind));
    let before = resources();
    server.query("DELETE FROM device_status");
    assert_succeeds();
    assert_eq!((compare(&cluster, &server).unwrap().len(), resources()), (2, before));
    server.query("TRUNCATE device_status");
    await_equal(&cluster, &server, |online| online.len() == 2);
    a_closed_schema_gets_its_sql_and_a_rejected_row_is_a_warning(&server, |more| {
        cli(&cluster, (0, ADMIN), &arguments).args(more).current_dir(folder.path()).output().unwrap()
    });

    let backup = folder.path().join("backup").display().to_string();
    run(&cluster, 0, &["backup", "--output", &backup]);
    let _later = ["gone", "new", "new-returning"].map(|id| cluster.connect(0, id));
    await_equal(&cluster, &server, |online| online.len() == 5);
    drop(cluster);
    // More devices from after the backup than one page of the table holds.
    server.query("INSERT INTO device_status SELECT 'later-' || n, true, now() FROM generate_series(1, 1100) n");
    let mut restored = Cluster::awaiting_restore(one_node());
    let (code, text) = outcome(cli(&restored, (0, ADMIN), &["restore", &backup]).output());
    assert!(code == Some(0) && !text.contains("may stay online"), "{text}");
    restored.wait_ready();
    let _back = restored.connect(0, "new-returning");
    await_equal(&restored, &server, |online| online == ["new-returning"]);
}
