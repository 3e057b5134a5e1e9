//! The PostgreSQL sink between real nodes and a real database. `ROLLCALL_POSTGRES_ROWS` enlarges the scenarios.

mod operations;
mod publisher;
mod rows;
mod speed;
mod status_table;
mod values;

use super::systems::{RECORD_BYTES_MAX, Stored, Target};
use super::{get, proxy::Proxy, publishers};
use rollcall_test_cluster::{Cluster, Options, deadline};
use rollcall_test_servers::{DATABASE, PASSWORD, Postgres, PostgresOptions, USERNAME};
use serde_json::{Value, json};
use std::{net::TcpListener, time::Duration};

/// Covers a failover, the sink's timeouts and its longest backoff.
const RECOVERY: Duration = Duration::from_secs(90);
const RULE: &str = r#"SELECT * FROM "readings""#;
/// It has no unique key, which could hide a duplicate.
const TABLE: &str = "CREATE TABLE readings (timestamp timestamptz, clientid text, n bigint, temp float8)";
/// The server's responses to the update of a position and to the commit that follows it.
const COMMIT_REPLY: &[u8] = b"INSERT 0 1\x001\0\0\0\x042\0\0\0\x04n\0\0\0\x04C\0\0\0\x0bCOMMIT";

fn full_size() -> Option<u64> {
    std::env::var("ROLLCALL_POSTGRES_ROWS")
        .ok()
        .map(|rows| rows.parse::<u64>().unwrap().next_multiple_of(publisher::PUBLISHERS))
}

fn cluster_options() -> Options {
    Options { server_defaults: full_size().is_some(), ..Options::beside_others() }
}

fn sink_at(address: &str, table: &str) -> Value {
    let url = format!("postgres://{address}/{DATABASE}");
    json!({"type": "postgres", "url": url, "username": USERNAME, "password": PASSWORD, "table": table})
}

fn proxy_to(address: String) -> Proxy {
    Proxy::start(TcpListener::bind("127.0.0.1:0").unwrap(), address)
}

#[track_caller]
fn await_result(server: &Postgres, sql: &str, expected: &str) {
    deadline::until(&format!("{sql} returns {expected}"), RECOVERY, || {
        let result = server.try_query(sql)?;
        if result.trim_end() == expected { Ok(()) } else { Err(result) }
    });
}

/// Returns the alarm's message.
#[track_caller]
fn await_alarm(cluster: &Cluster, name: &str, sink: &str) -> String {
    deadline::until(&format!("{sink} has the alarm {name}"), RECOVERY, || {
        let listed = get(cluster, 0, "alarms");
        let found =
            listed["alarms"].as_array().unwrap().iter().find(|one| one["name"] == name && one["subject"] == sink);
        found.map(|alarm| alarm["message"].to_string()).ok_or_else(|| listed.to_string())
    })
}

/// The target of the conformance suite.
pub(super) struct ProxiedPostgres {
    proxy: Proxy,
    server: Postgres,
}

impl ProxiedPostgres {
    pub(super) fn start(test: &str) -> Option<Self> {
        let hba = vec!["host all all 127.0.0.1/32 trust".to_owned()];
        let server = Postgres::start(test, &PostgresOptions { hba, ..PostgresOptions::default() })?;
        let check = format!("CHECK (length(payload) <= {RECORD_BYTES_MAX})");
        server.query(&format!("CREATE TABLE records (id serial, clientid text, payload bytea {check})"));
        Some(ProxiedPostgres { proxy: proxy_to(server.address()), server })
    }
}

impl Target for ProxiedPostgres {
    fn sink(&self) -> Value {
        let url = format!("postgres://{}/{DATABASE}", self.proxy.address);
        json!({"type": "postgres", "url": url, "username": USERNAME, "table": "records"})
    }

    fn link(&self) -> &Proxy {
        &self.proxy
    }

    fn restart(&mut self) {
        self.server.restart();
    }

    fn read(&mut self) -> Vec<Stored> {
        let stored = |line: &str| {
            let columns: Vec<_> = line.split('|').collect();
            let (key, number) = publishers::parse(columns[2].as_bytes());
            Stored { key, number, identity: columns[0].to_owned(), client_id: Some(columns[1].to_owned()) }
        };
        let sql = r"SELECT id, clientid, substring(encode(payload, 'escape') FROM '^\S+ \d+') FROM records ORDER BY id";
        self.server.query(sql).lines().map(stored).collect()
    }
}
