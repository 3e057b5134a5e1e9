//! The PostgreSQL sink against a real server.

mod access;
mod capacity;
mod failover;
mod locks;
mod positions;
mod rows;
mod status_table;
mod values;

use crate::batches::{PROMPTLY, context, record, send, settings};
use rollcall_connectors::postgres;
use rollcall_postgres::{Config, DatabaseUrl};
use rollcall_resources::integration::{PostgresSinkSettings, Sink, SinkRecord};
use rollcall_test_servers::{DATABASE, PASSWORD, PgBouncer, Postgres, PostgresOptions, USERNAME};
use serde_json::{Value, json};

/// A server, and the address through which sinks reach it.
struct Target {
    server: Postgres,
    address: String,
}

impl Target {
    fn start(options: &PostgresOptions) -> Option<Self> {
        Postgres::start("the PostgreSQL sink", options).map(|server| Target { address: server.address(), server })
    }

    fn sql(&self, sql: &str) -> String {
        self.server.query(sql).trim_end().to_owned()
    }

    fn settings(&self, table: &str, more: Value) -> PostgresSinkSettings {
        let url = format!("postgres://{}/{DATABASE}", self.address);
        settings(json!({"url": url, "username": USERNAME, "password": PASSWORD, "table": table}), more)
    }

    fn sink(&self, table: &str, more: Value) -> Box<dyn Sink> {
        postgres::sink(&self.settings(table, more), context())
    }

    /// Sends a batch as a new leader would, and returns the rejections.
    async fn write(&self, table: &str, batch: &[SinkRecord]) -> Vec<(usize, String)> {
        send(&mut *self.sink(table, json!({})), batch).await
    }

    fn numbers(&self, table: &str) -> String {
        self.sql(&format!("SELECT string_agg(n::text, ' ' ORDER BY n) FROM {table}"))
    }
}

fn config(hosts: &str, parameters: &str) -> Config {
    let url = DatabaseUrl::parse(&format!("postgres://{hosts}/{DATABASE}?{parameters}")).unwrap();
    let user = USERNAME.to_owned();
    let password = Some(PASSWORD.to_owned());
    Config { url, user, password, tls: None, ca_option: "", connect_timeout: PROMPTLY }
}

/// Returns the first records of a new stream.
fn stream<P: Into<Vec<u8>>>(payloads: impl IntoIterator<Item = P>) -> Vec<SinkRecord> {
    let name = rand::random::<u64>().to_string();
    let numbered =
        |(payload, sequence)| SinkRecord { stream: name.as_str().into(), sequence, ..record("", "", payload) };
    payloads.into_iter().zip(0..).map(numbered).collect()
}

fn numbers(values: impl IntoIterator<Item = i64>) -> Vec<SinkRecord> {
    stream(values.into_iter().map(|n| json!({"n": n}).to_string()))
}

#[tokio::test]
async fn records_become_rows_exactly_once_through_pgbouncer() {
    let Some(mut target) = Target::start(&PostgresOptions::default()) else { return };
    let pooler = PgBouncer::start("the PostgreSQL sink behind a pooler", &target.server);
    target.address = pooler.as_ref().map_or(target.address, PgBouncer::address);
    rows::values_are_converted_to_the_types_of_their_columns(&target).await;
    rows::columns_get_the_fields_with_their_names(&target).await;
    rows::a_rejected_row_does_not_affect_its_batch(&target).await;

    rows::an_upsert_keeps_the_last_record_of_each_key(&target).await;
    rows::an_upsert_keeps_the_not_null_columns_that_it_does_not_write(&target).await;
    rows::a_payload_cannot_replace_the_client_id(&target).await;
    rows::views_and_quoted_names_work(&target).await;
    values::a_value_without_a_column_is_reported(&target).await;
    values::a_field_that_has_lost_its_column_is_reported(&target).await;

    values::a_payload_is_read_as_the_rules_read_it(&target).await;
    values::an_embedded_payload_keeps_its_text(&target).await;
    values::a_view_leaves_the_same_columns_to_the_database_as_its_table(&target).await;
    values::other_rows_decide_whether_an_unknown_error_is_an_outage(&target).await;
    values::a_row_that_a_trigger_vetoes_does_not_block_the_only_device(&target).await;
    values::a_partial_upsert_finds_a_key_of_any_type(&target).await;

    status_table::rows_are_compared_in_the_types_of_their_columns(&target).await;
    status_table::a_repair_overwrites_any_version_but_no_newer_event(&target).await;
    status_table::types_may_be_outside_the_search_path(&target).await;
    status_table::a_repair_that_a_trigger_skips_is_a_failure(&target).await;
    status_table::only_an_unchanged_row_is_set_offline(&target).await;
    status_table::a_heartbeat_is_visible_to_other_clusters(&target).await;

    positions::a_repeated_record_gets_its_first_outcome(&target).await;
    positions::a_changed_or_missing_table_repeats_and_loses_nothing(&target).await;
    positions::other_records_with_the_same_numbers_are_new(&target).await;
    positions::only_an_unwritten_record_can_be_skipped(&target).await;
    positions::waiting_records_do_not_enlarge_the_position(&target).await;

    positions::dead_letters_behind_a_waiting_record_leave_the_position(&target).await;
    locks::locked_rows_delay_only_their_keys(&target).await;
    locks::a_locked_table_is_an_outage(&target).await;
    positions::a_stuck_leader_does_not_block_its_successor(&target).await;
    locks::hung_sinks_leave_connections_for_a_healthy_one(&target).await;
}
