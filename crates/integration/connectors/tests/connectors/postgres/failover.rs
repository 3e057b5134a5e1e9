//! The promotion of a streaming standby.

use super::{Target, config, numbers};
use crate::batches::{PROMPTLY, send_with_retries};
use rollcall_postgres::{Pool, Sizing};
use rollcall_test_servers::{DATABASE, PostgresOptions};
use serde_json::json;
use std::time::Duration;
use tokio::time::{sleep, timeout};

#[tokio::test]
async fn a_former_primary_that_runs_or_starts_again_is_not_used() {
    let Some(mut old) = Target::start(&PostgresOptions::default()) else { return };
    old.sql("CREATE TABLE data (n int)");

    let batch = numbers(1..=2);
    old.write("data", &batch[..1]).await;

    let mut new = old.server.start_standby();
    let hosts = format!("{},{}", old.address, new.address());
    let mut sink = old.sink("data", json!({"url": format!("postgres://{hosts}/{DATABASE}")}));
    let logins = Pool::new(1, Sizing::Logins, move || Ok(config(&hosts, "")));
    logins.query(&["SELECT".into()], PROMPTLY).await.unwrap();
    new.admin_query("SELECT pg_promote()");

    // The pool's connection to the former primary stays open.
    let port = new.port().to_string();
    let moved = async {
        while logins.query(&["SHOW port".into()], PROMPTLY).await.unwrap()[0].get(0, "port") != Some(&port) {
            sleep(Duration::from_millis(100)).await;
        }
    };

    timeout(PROMPTLY * 3, moved).await.unwrap();
    old.server.restart();
    assert_eq!(send_with_retries(&mut *sink, &batch).await, []);
    assert_eq!(new.query("TABLE data").trim_end(), "1\n2");

    new.stop();
    assert!(logins.query(&["TABLE data".into()], PROMPTLY).await.unwrap_err().to_string().contains("has replaced"));
}
