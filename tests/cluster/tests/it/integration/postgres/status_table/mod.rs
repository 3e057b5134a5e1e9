//! The table of `rollcall sinks status-table` equals the status query.

mod command;
mod cost;
mod damage;
mod fleet;

use super::RECOVERY;
use crate::{common::json_of, integration::status::run};
use rollcall_test_cluster::{Cluster, config::ADMIN, deadline, http};
use rollcall_test_servers::{DATABASE, PASSWORD, Postgres, USERNAME};
use serde_json::{Value, json};
use std::collections::BTreeMap;

const ROWS: &str = "\
SELECT json_build_array(client_id, json_build_array(online, (extract(epoch FROM since) * 1000)::bigint, reason)) \
FROM device_status";

fn create_table(cluster: &Cluster, server: &Postgres) {
    let url = format!("postgres://{USERNAME}:{PASSWORD}@{}/{DATABASE}", server.address());
    run(cluster, 0, &["sinks", "status-table", &url]);
}

/// Compares every column with the list of clients, and `online` also with the status query. Returns the online ids.
fn compare(cluster: &Cluster, server: &Postgres) -> Result<Vec<String>, String> {
    let parse = |line: &str| serde_json::from_str::<(String, Value)>(line).unwrap();
    let rows: BTreeMap<_, _> = server.try_query(ROWS)?.lines().map(parse).collect();
    let address = cluster.nodes[0].addresses.http;

    let authorization = http::basic(ADMIN.0, ADMIN.1);
    let headers = [("Authorization", authorization.as_str())];
    let mut next = Some(String::new());
    while let Some(cursor) = next {
        let response = http::send_json(address, "GET", &format!("/clients?limit=1000{cursor}"), &headers, "")?;
        let page = json_of(&response);
        for client in page["clients"].as_array().ok_or_else(|| response.text())? {
            let row = rows.get(client["client_id"].as_str().unwrap());
            if row != Some(&json!([client["online"], client["since"], client["last_disconnect"]["reason"]])) {
                return Err(format!("the table has {row:?} for {client}"));
            }
        }

        next = page["cursor"].as_str().map(|cursor| format!("&cursor={cursor}"));
    }

    for ids in Vec::from_iter(rows.keys()).chunks(1_000) {
        let response =
            http::post_json(address, "/client-ids/status", &headers, &json!({"client_ids": ids}).to_string())?;
        let body = json_of(&response);
        for (id, result) in ids.iter().zip(body["results"].as_array().ok_or_else(|| response.text())?) {
            if rows[*id][0] != result["online"] {
                return Err(format!("the table has {} for {result}", rows[*id]));
            }
        }
    }

    Ok(rows.into_iter().filter(|(_, row)| row[0] == true).map(|(id, _)| id).collect())
}

#[track_caller]
fn await_equal(cluster: &Cluster, server: &Postgres, is_expected: impl Fn(&[String]) -> bool) -> usize {
    deadline::until("the status table equals the query", RECOVERY, || {
        let online = compare(cluster, server)?;
        if is_expected(&online) { Ok(online.len()) } else { Err(format!("{} clients are online", online.len())) }
    })
}
