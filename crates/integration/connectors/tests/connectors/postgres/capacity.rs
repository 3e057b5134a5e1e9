//! Several nodes on a server with few connections.

use super::{Target, config, numbers};
use crate::batches::{PROMPTLY, context, send_with_retries};
use futures_util::future::join_all;
use rollcall_connectors::{Context, postgres};
use rollcall_postgres::{Pool, Sizing};
use rollcall_test_servers::{PostgresOptions, USERNAME};
use serde_json::json;

#[tokio::test]
async fn busy_nodes_leave_connections_free_and_a_refusal_fails_no_query() {
    let settings = vec!["max_connections = 25".to_owned()];
    let hba = vec!["host all all 127.0.0.1/32 trust".to_owned()];
    let Some(mut target) = Target::start(&PostgresOptions { settings, hba, ..PostgresOptions::default() }) else {
        return;
    };
    target.sql("CREATE TABLE data (n int, slow text DEFAULT pg_sleep(0.1))");
    let settings = target.settings("data", json!({}));
    // Sinks with different directories share no pool, like those of different nodes.
    let context = |n: u32| Context { name: n.to_string().into(), secrets_dir: (n % 2).to_string().into(), ..context() };
    let mut sinks: Vec<_> = (0..60).map(|n| postgres::sink(&settings, context(n))).collect();
    join_all(sinks.iter_mut().map(async |sink| send_with_retries(&mut **sink, &numbers([1])).await)).await;
    let sql = "SELECT count(*) <= 18 FROM pg_stat_activity WHERE application_name = 'rollcall' AND state = 'idle'";
    assert_eq!([target.sql("SELECT count(*) FROM data"), target.sql(sql)], ["60", "t"]);

    target.server.admin_query(&format!("ALTER ROLE {USERNAME} CONNECTION LIMIT 1"));
    target.server.restart();
    let config = config(&target.address, "");
    let pool = Pool::new(8, Sizing::Fixed, move || Ok(config.clone()));
    let query = ["SELECT".into()];
    pool.query(&query, PROMPTLY).await.unwrap();
    assert!(join_all((0..8).map(|_| pool.query(&query, PROMPTLY))).await.iter().all(Result::is_ok));
}
