//! What logs, commands and `/readyz` report while nodes stop and restart.

use crate::common::{cli, outcome};
use rollcall_test_cluster::config::ADMIN;
use rollcall_test_cluster::{Cluster, deadline, http};
use std::time::Duration;

const SOON: Duration = Duration::from_secs(30);

#[test]
fn a_stop_logs_no_error_and_commands_report_a_missing_quorum() {
    let mut cluster = Cluster::beside_others();
    let survivor = cluster.leader();
    let [stopped, killed] = cluster.others(survivor)[..] else { unreachable!("three nodes") };
    cluster.nodes[stopped].terminate();
    assert!(cluster.nodes[stopped].ended(SOON).success());
    let log = std::fs::read_to_string(cluster.nodes[stopped].log()).unwrap();
    assert!(!log.contains(" ERROR ") && log.trim_end().ends_with("stopped"), "{log}");

    cluster.nodes[killed].kill();
    let run = |arguments: &[&str]| outcome(cli(&cluster, (survivor, ADMIN), arguments).output());
    deadline::until("`nodes` warns", SOON, || match run(&["nodes"]) {
        (Some(0), text) if text.contains("no quorum: cannot reach n") && text.contains("may be out of date") => Ok(()),
        (_, text) => Err(text),
    });
    let (code, text) = run(&["join", &cluster.nodes[survivor].name, "--timeout", "1s"]);
    assert!(code == Some(1) && text.contains("no quorum"), "{text}");
    let file = cluster.data_dir(survivor).with_file_name("backup");
    let (code, text) = run(&["backup", "--output", file.to_str().unwrap()]);
    assert!(code == Some(1) && text.contains("no backup was made") && !file.exists(), "{text}");
    assert!(text.contains("rollcall backup --from-data"), "{text}");
}

#[test]
fn a_restarted_node_stays_ready_while_leaderships_move_back_to_it() {
    let mut cluster = Cluster::alone("a stalled node would fail its readiness probe");
    let partitions_led = |cluster: &Cluster, place| {
        cluster.led_by(place).map(|groups| groups.iter().filter(|group| group.contains("partition")).count())
    };
    deadline::until("n1 leads a partition", SOON, || match partitions_led(&cluster, 0)? {
        0 => Err("it leads none".to_owned()),
        _ => Ok(()),
    });

    cluster.nodes[0].terminate();
    assert!(cluster.nodes[0].ended(SOON).success());

    cluster.nodes[0].kill();
    cluster.nodes[0].start();
    cluster.wait_node_ready(0);
    deadline::until("n1 leads a partition again", SOON, || {
        let ready = http::request(cluster.nodes[0].addresses.admin, "GET", "/readyz", &[])?;
        assert_eq!(ready.status, 200, "{}", ready.text());
        if partitions_led(&cluster, 0)? > 0 { Ok(()) } else { Err("it leads none".to_owned()) }
    });
}
