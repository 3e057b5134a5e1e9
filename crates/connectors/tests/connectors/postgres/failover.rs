//! The promotion of a streaming standby.

use super::{Target, config, numbers};
use crate::batches::{PROMPTLY, send_with_retries};
use rollcall_postgres::{Pool, Sizing};
use rollcall_test_servers::{DATABASE, PostgresOptions};
use serde_json::json;

#[tokio::test]
async fn a_former_primary_that_starts_again_is_not_used() {
    let Some(mut old) = Target::start(&PostgresOptions::default()) else { return };
    old.sql("CREATE TABLE data (n int)");
    let batch = numbers(1..=2);
    old.write("data", &batch[..1]).await;
    let mut new = old.server.start_standby();
    let hosts = format!("{},{}", old.address, new.address());
    let mut sink = old.sink("data", json!({"url": format!("postgres://{hosts}/{DATABASE}")}));
    sink.check().await.unwrap();
    old.server.crash();
    new.admin_query("SELECT pg_promote()");
    old.server.restart();
    assert_eq!(send_with_retries(&mut *sink, &batch).await, []);
    assert_eq!(new.query("TABLE data").trim_end(), "1\n2");
    let logins = Pool::new(1, Sizing::Logins, move || Ok(config(&hosts, "")));
    assert_eq!(logins.query(&["TABLE data".into()], PROMPTLY).await.unwrap()[0].rows.len(), 2);
    new.stop();
    assert!(logins.query(&["TABLE data".into()], PROMPTLY).await.unwrap_err().to_string().contains("has replaced"));
}
