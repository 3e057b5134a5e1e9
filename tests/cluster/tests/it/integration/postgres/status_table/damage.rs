//! The table is damaged in random ways while devices come and go, and the cluster is not notified.
//! `ROLLCALL_FLEET_DEVICES`, `ROLLCALL_FLEET_ROUNDS` and `ROLLCALL_FLEET_SEED` set the size and the seed.

use super::{compare, create_table};
use crate::integration::{
    connect, get,
    postgres::{RECOVERY, await_alarm, await_result, sink_at},
    put_everywhere,
};
use crate::{fleet::scale, random::Random};
use rollcall_test_cluster::{Cluster, Options, deadline, mqtt::Connection, open_files};
use rollcall_test_servers::{Postgres, PostgresOptions};
use serde_json::json;
use std::{
    thread,
    time::{Duration, Instant},
};

const CONVERGENCE_MAX: Duration = Duration::from_secs(60);
/// Longer than the pause between two passes.
const UNDAMAGED_TIME: Duration = Duration::from_secs(12);
/// The devices move for this long, and then rest briefly, so that the test can read a consistent state.
const TURN: Duration = Duration::from_secs(1);
const CONNECTING_THREADS: usize = 16;

/// Each affects a random part of the rows.
const ROW_DAMAGE: [&str; 7] = [
    "DELETE FROM device_status",
    "UPDATE device_status SET online = NOT online",
    "UPDATE device_status SET since = since - interval '1 hour', reason = 'stale'",
    "UPDATE device_status SET since = now() + interval '10 years'",
    "UPDATE device_status SET online = NOT online, since = now() + interval '1 day'",
    "UPDATE device_status SET client_id = md5(random()::text)",
    "INSERT INTO device_status SELECT md5(random()::text), true, now() + interval '1 day' FROM device_status",
];
/// The rounds take these in turn.
const TABLE_DAMAGE: [&str; 6] = [
    "CREATE TABLE swapped (LIKE device_status INCLUDING ALL); INSERT INTO swapped TABLE old_copy; \
     DROP TABLE device_status; ALTER TABLE swapped RENAME TO device_status",
    "TRUNCATE device_status",
    "UPDATE device_status SET online = NULL, since = NULL WHERE client_id LIKE 'device-%'",
    "DELETE FROM device_status; INSERT INTO device_status TABLE old_copy",
    "DROP TABLE device_status",
    "UPDATE device_status SET online = true",
];

struct Devices<'a> {
    cluster: &'a Cluster,
    connections: Vec<Option<Connection>>,
    random: Random,
    events: usize,
}

fn connect_device(cluster: &Cluster, number: usize) -> Option<Connection> {
    let place = number % cluster.nodes.len();
    let id = format!("device-{number}");
    Some(deadline::until("a device connects", RECOVERY, || cluster.try_connect(place, &id)))
}

impl<'a> Devices<'a> {
    fn connect(cluster: &'a Cluster, count: usize, random: Random) -> Self {
        let mut connections = Vec::from_iter((0..count).map(|_| None));
        let share = count.div_ceil(CONNECTING_THREADS);
        thread::scope(|scope| {
            for (part, slots) in connections.chunks_mut(share).enumerate() {
                let numbered = slots.iter_mut().zip(part * share..);
                scope.spawn(move || numbered.for_each(|(slot, number)| *slot = connect_device(cluster, number)));
            }
        });

        Devices { cluster, connections, random, events: 0 }
    }

    fn toggle(&mut self, number: usize) {
        if self.connections[number].take().is_none() {
            self.connections[number] = connect_device(self.cluster, number);
        }
        self.events += 1;
    }

    /// A quarter of the devices never moves, so that new events cannot hide a missing repair.
    fn come_and_go(&mut self, is_over: impl Fn() -> bool) {
        while !is_over() {
            let number = self.random.below(self.connections.len() * 3 / 4);
            self.toggle(number);
            deadline::pause();
        }
    }

    fn come_and_go_for(&mut self, time: Duration) {
        let began = Instant::now();
        self.come_and_go(|| began.elapsed() >= time);
    }

    fn await_equal(&mut self, server: &Postgres) -> Duration {
        let turn = || {
            self.come_and_go_for(TURN);
            let rested = Instant::now();
            loop {
                let is_last = rested.elapsed() >= TURN / 4;
                let result = compare(self.cluster, server);
                if result.is_ok() || is_last {
                    return result;
                }
            }
        };

        deadline::timed("the status table equals the query", CONVERGENCE_MAX, turn).1
    }
}

fn damage(random: &mut Random, round: usize) -> String {
    let table = TABLE_DAMAGE[round % TABLE_DAMAGE.len()];
    let mut sql = format!("BEGIN; LOCK device_status; SELECT setseed(0.{}); {table};", random.below(1_000_000));
    for change in ROW_DAMAGE.iter().filter(|_| !table.starts_with("DROP")) {
        sql += &format!("{change} WHERE online IS NOT NULL AND random() < {} / 100.0;", 5 + random.below(20));
    }
    sql + "COMMIT"
}

#[test]
fn a_damaged_table_equals_the_status_query_again_within_a_minute() {
    let Some(server) = Postgres::start("a damaged status table", &PostgresOptions::default()) else { return };
    let count = scale("DEVICES").unwrap_or(120) as usize;
    let seed = scale("SEED").unwrap_or(1);
    assert!(open_files::raised() > count, "the limit of open files is too low");
    let cluster = &Cluster::start(Options { server_defaults: scale("DEVICES").is_some(), ..Options::beside_others() });
    create_table(cluster, &server);
    let mut sink = get(cluster, 0, "sinks/status-table");
    sink.as_object_mut().unwrap().retain(|field, _| !["name", "revision"].contains(&field.as_str()));
    sink["upsert_version"] = json!("since");
    put_everywhere(cluster, "sinks/status-table", &sink);
    let repaired = || get(cluster, 0, "sinks/status-table/status")["repaired_rows"].as_u64().unwrap();

    let mut devices = Devices::connect(cluster, count, Random(seed));
    server.query("CREATE TABLE old_copy AS TABLE device_status");
    (0..count).step_by(3).for_each(|number| devices.toggle(number));
    devices.come_and_go_for(UNDAMAGED_TIME);
    devices.await_equal(&server);
    assert_eq!(repaired(), 0, "lag is no damage");

    let mut random = Random(seed);
    for round in 0..scale("ROUNDS").unwrap_or(1) as usize {
        let sql = damage(&mut random, round);
        let events = devices.events;
        thread::scope(|scope| {
            let session = scope.spawn(|| server.query(&sql));
            devices.come_and_go(|| session.is_finished());
        });

        let took = devices.await_equal(&server);
        let events = devices.events - events;
        let rows = repaired();
        println!("seed {seed}, round {round}: equal after {took:.1?} and {events} events; {rows} rows repaired so far");
        assert!(took <= CONVERGENCE_MAX, "{sql}");
    }
    assert!(await_alarm(cluster, "status_table_diverged", "status-table").contains("were repaired"));
}

#[test]
fn a_typed_key_a_condition_and_a_generated_id_leave_no_wrong_row() {
    let Some(server) = Postgres::start("an adapted status table", &PostgresOptions::default()) else { return };
    let cluster = &Cluster::start(Options { nodes: 1, replicas: 1, ..Options::beside_others() });
    server.query("CREATE TABLE typed (clientid uuid PRIMARY KEY, online boolean, timestamp timestamptz)");

    let mut sink = sink_at(&server.address(), "typed");
    sink["upsert_key"] = json!(["clientid"]);
    sink["online_column"] = json!("online");

    let sql = r#"SELECT * FROM "$events/client_connected", "$events/client_disconnected" WHERE username <> 'other'"#;
    connect(cluster, "typed", sql, &sink);

    let id = "6F9619FF-8B86-4011-B42D-00C04FC964FF";
    let _clients = ["rollcall00c0ffee1234", id].map(|id| cluster.connect(0, id));
    await_result(&server, "SELECT online FROM typed", "t");
    server.query("UPDATE typed SET timestamp = now(); INSERT INTO typed VALUES (gen_random_uuid(), true)");
    await_alarm(cluster, "status_table_diverged", "typed");
    assert_eq!(server.query("SELECT clientid FROM typed WHERE online").trim(), id.to_lowercase());

    let status = get(cluster, 0, "sinks/typed/status");
    assert!(status["accepted"] == 1 && status["repaired_rows"] == 1, "{status}");
}
