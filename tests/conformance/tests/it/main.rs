//! Every statement against one node, across two nodes, and against the broker broken for it: one cluster for all.
//!
//! `ROLLCALL_STATEMENT=MQTT-3.1.0-1` runs one number alone. `ROLLCALL_CONFORMANCE_TARGET=HOST:PORT` looks at another
//! broker instead, to see whether a test asks for more than the standard does; behind a comma may stand where it speaks
//! WebSocket.

#![allow(clippy::unwrap_used, clippy::expect_used)]

use rollcall_client::mqtt::Version;
use rollcall_test_cluster::{Cluster, Options, binary::workspace_root};
use rollcall_test_conformance::numbers::{self, digits};
use rollcall_test_conformance::run::{self, Result, failures, is_awaited};
use rollcall_test_conformance::statement::{Seen, Statement};
use rollcall_test_conformance::world::Place;
use rollcall_test_conformance::{awaited, page, statements};
use std::collections::BTreeSet;
use std::io::Write;
use std::net::ToSocketAddrs;

fn chosen() -> Vec<Statement> {
    let only = std::env::var("ROLLCALL_STATEMENT").ok();
    let chosen: Vec<Statement> =
        statements::all().into_iter().filter(|row| only.as_ref().is_none_or(|only| only == row.number)).collect();
    assert!(!chosen.is_empty(), "there is no statement {only:?}");
    chosen
}

/// Three nodes that know SCRAM-SHA-256, and reject client ids that a test can make too long.
fn cluster() -> Cluster {
    Cluster::start(Options {
        limits: &[("client_id_bytes_max", 256)],
        more: "[auth]\nauthenticators = [\"users\", \"scram\"]\n".to_owned(),
        ..Options::alone("checks protocol timeouts")
    })
}

/// Another broker: `HOST:PORT`, or `HOST:PORT,HOST:PORT` with that of WebSocket.
fn elsewhere(target: &str) -> Place {
    let addresses: Vec<_> = target.split(',').map(|one| one.to_socket_addrs().unwrap().next().unwrap()).collect();
    Place { mqtt: addresses[0], ws: addresses[addresses.len() - 1] }
}

/// Says it past the test runner's capture.
fn aloud(text: &str) {
    drop(writeln!(std::io::stderr(), "{text}"));
}

fn report(what: &str, results: &[Result]) -> Vec<String> {
    let (waiting, due): (Vec<&Result>, Vec<&Result>) = results.iter().partition(|result| is_awaited(&result.statement));
    let failed = failures(due.iter().copied());
    aloud(&format!("{what}: {} hold, {} do not, {} awaited", due.len() - failed.len(), failed.len(), waiting.len()));
    failed.into_iter().map(|line| format!("{what}: {line}")).collect()
}

#[test]
fn every_statement_holds_and_every_broken_broker_is_noticed() {
    let rows = chosen();
    let target = std::env::var("ROLLCALL_CONFORMANCE_TARGET").ok();
    let cluster = target.is_none().then(cluster);
    let place = |node: usize| match &cluster {
        Some(cluster) => {
            let addresses = &cluster.nodes[node].addresses;
            Place { mqtt: addresses.mqtt, ws: addresses.ws }
        }
        None => elsewhere(target.as_deref().unwrap_or_default()),
    };

    let n1 = place(0);
    let n2 = place(1);
    let one = run::all(&rows, n1, n1);
    let two = run::all(&rows, n1, n2);
    let holds = |statement: &Statement| {
        [&one, &two].iter().all(|results| {
            let own = |r: &&Result| (r.statement.number, r.statement.version) == (statement.number, statement.version);
            results.iter().find(own).is_some_and(|result| result.outcome.is_ok())
        })
    };

    let holding: Vec<Statement> = rows.iter().copied().filter(|row| holds(row)).collect();
    let broken = run::broken(&holding, n1);
    let mut failed = report("one node", &one);
    failed.extend(report("two nodes", &two));
    failed.extend(failures(&broken).into_iter().map(|line| format!("broken broker: {line}")));
    aloud(&format!("broken brokers: {} tried, all noticed: {}", broken.len(), failures(&broken).is_empty()));

    let early: Vec<String> = holding.iter().filter(|row| is_awaited(row)).map(Statement::title).collect();
    if !early.is_empty() && target.is_none() {
        aloud(&format!("\n*** awaited no more; take them off src/awaited.rs: {} ***\n", early.join(", ")));
        assert!(std::env::var_os("ROLLCALL_CONFORMANCE_STRICT").is_none(), "awaited statements hold: {early:?}");
    }
    assert!(failed.is_empty(), "{} findings:\n{}", failed.len(), failed.join("\n"));
}

#[test]
fn the_page_about_conformance_matches_the_statement_table() {
    let path = workspace_root().join(page::PAGE);
    if std::env::var_os("ROLLCALL_TEST_REWRITE").is_some_and(|value| value == "1") {
        std::fs::write(&path, page::rendered()).unwrap();
    }

    let found = std::fs::read_to_string(&path).unwrap_or_default();
    assert!(
        found == page::rendered(),
        "{} is out of date; run the tests once with ROLLCALL_TEST_REWRITE=1",
        page::PAGE
    );
}

#[test]
fn the_table_has_unique_statements_and_no_dangling_references() {
    let rows = statements::all();
    let mut known = BTreeSet::new();
    for row in &rows {
        assert!(known.insert(row.title()), "{} is there twice", row.title());
        assert!(row.number.starts_with("MQTT-"), "{}", row.number);
    }

    let tested = rows.iter().filter(|row| matches!(row.seen, Seen::Test(..)));
    let awaited_here = tested.filter(|row| is_awaited(row)).count();
    assert_eq!(awaited_here, awaited::V311.len() + awaited::V5.len(), "src/awaited.rs names what has no test");
}

#[test]
fn the_table_lists_exactly_the_statement_ids_of_both_standards() {
    let rows = statements::all();
    for version in [Version::V311, Version::V5] {
        let of_version = rows.iter().filter(|row| row.version == version);
        let here: BTreeSet<Vec<u32>> = of_version.map(|row| digits(row.number)).collect();
        let there: BTreeSet<Vec<u32>> = numbers::all(version).into_iter().collect();
        let missing: Vec<_> = there.difference(&here).collect();
        let unknown: Vec<_> = here.difference(&there).collect();
        assert!(
            missing.is_empty() && unknown.is_empty(),
            "{version:?} lacks {missing:?} and knows nothing of {unknown:?}"
        );
    }
}
