//! Measures what a fleet of `ROLLCALL_FLEET_RECORDS` devices costs. Every record comes from a real connection.
//!
//! The bounds on time apply only if that variable is set, because they need a release build and an idle machine.

use super::{LATENESS_MAX, Ms, await_count, delete, get, now, put, recorder::Recorder, three_nodes, wait_until};
use crate::common::{cli, outcome};
use crate::fleet::{manage, scale, usage};
use rollcall_test_cluster::{Cluster, Options, config::USER, deadline, open_files};
use serde_json::json;
use std::{
    collections::HashSet,
    path::Path,
    thread,
    time::{Duration, Instant},
};

/// Fits into a limit of 20 000 open files.
pub(crate) const CONNECTIONS_MAX: usize = 15_000;
const COUNT_LATENCY_MAX: Duration = Duration::from_millis(20);
const THRESHOLD: Ms = 2_000;
/// The requests of the console's pages.
const PAGES: [&str; 7] = [
    "search/clients?limit=50",
    "search/clients?limit=50&text=0123",
    "search/clients?limit=50&sort=since&order=desc",
    "fleets/all/devices?limit=50&offline_for_s=1",
    "fleets/all/flapping?limit=50",
    "fleets/all",
    "alerts?limit=50",
];

/// Connects the clients, and then disconnects them all at once.
pub(crate) fn visit(cluster: &Cluster, prefix: &str, first: usize, count: usize) {
    // A busy machine rejects a part of a burst, and each attempt must connect all clients.
    let inflight = count.div_ceil(30).max(4);
    let flags = format!("bench connect --inflight {inflight} --id-prefix {prefix} --id-start {first} --count {count}");
    let mut command = cli(cluster, (0, USER), &flags.split(' ').collect::<Vec<_>>());
    command.args(["--username", USER.0, "--json"]);

    for node in &cluster.nodes {
        command.arg("--target").arg(node.addresses.mqtt.to_string());
    }

    deadline::until("all clients connect", super::TIMEOUT, || {
        let output = command.output().unwrap();
        let report: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
        if report["connected"] == count { Ok(()) } else { Err(outcome(Ok(output)).1) }
    });
}

fn time<T>(work: impl FnOnce() -> T) -> Duration {
    let began = Instant::now();
    work();
    began.elapsed()
}

/// Returns the median, the 99th percentile and the maximum.
fn percentiles(mut times: Vec<Duration>) -> [Duration; 3] {
    times.sort_unstable();
    [50, 99, 100].map(|percent| times[(times.len() - 1) * percent / 100])
}

/// Prints and returns how long the work takes. Also prints the latency of status queries meanwhile.
fn measure(cluster: &Cluster, what: &str, work: impl FnOnce() + Send) -> Duration {
    thread::scope(|scope| {
        let worker = scope.spawn(|| time(work));
        let mut latencies = Vec::new();
        let mut failed = 0_usize;
        while latencies.is_empty() || !worker.is_finished() {
            let number = latencies.len();
            let began = Instant::now();
            failed += usize::from(cluster.ask(number % 3, &format!("VIN{number:07}")).is_err());
            latencies.push(began.elapsed());
            deadline::pause();
        }

        let took = worker.join().unwrap();
        let [p50, p99, max] = percentiles(latencies);
        println!("{what}: {took:.2?}; status queries: p50 {p50:.1?}, p99 {p99:.1?}, max {max:.1?}, {failed} failed");
        took
    })
}

/// Creating the records takes most of the time, so runs can share them through the file `ROLLCALL_FLEET_BACKUP`.
fn cluster_with(records: usize) -> Cluster {
    let backup = std::env::var("ROLLCALL_FLEET_BACKUP").ok();
    if let Some(file) = backup.as_deref().filter(|file| Path::new(file).exists()) {
        let cluster = Cluster::awaiting_restore(Options::server_defaults());
        println!("restoring the records: {:.2?}", time(|| manage(&cluster, &["restore", file])));
        assert_eq!(get(&cluster, 0, PAGES[0])["total"], records, "{file} has another number of records");
        return cluster;
    }

    let cluster = three_nodes();
    measure(&cluster, &format!("creating {records} records"), || {
        for first in (0..records).step_by(CONNECTIONS_MAX) {
            visit(&cluster, "VIN", first, CONNECTIONS_MAX.min(records - first));
        }
    });

    if let Some(file) = backup.as_deref() {
        manage(&cluster, &["backup", "--output", file]);
    }

    cluster
}

fn print_idle_usage(cluster: &Cluster, what: &str, period: Ms) {
    // Lets snapshots finish, and the allocator return memory.
    wait_until(now() + period / 2);
    let before = usage::cpu_ms(cluster);
    wait_until(now() + period);
    let percent = (usage::cpu_ms(cluster) - before) as f64 * 100.0 / period as f64 / cluster.nodes.len() as f64;
    let memory: Vec<_> = usage::measure(cluster).iter().map(|node| node.memory / usage::MIB).collect();
    println!("idle {what}: {percent:.1} % of a core per node, {memory:?} MiB resident");
}

fn put_offline_rule(cluster: &Cluster, name: &str, fleet: &str, threshold: Ms) {
    let rule = json!({"fleet": fleet, "kind": "offline", "for_s": threshold / 1000});
    put(cluster, &format!("alert-rules/{name}"), &rule);
}

/// Disconnects new devices. Returns the longest time from a deadline to the arrival of its event.
fn lateness(cluster: &Cluster, recorder: &mut Recorder, count: usize, meanwhile: impl FnOnce()) -> Ms {
    let first = recorder.alerts.len();
    let prefix = format!("VIN-watched-{first}-");
    visit(cluster, &prefix, 0, count);

    let gone = now();
    meanwhile();
    recorder.await_open(count + first);

    let alerts = recorder.alerts.values().filter(|alert| alert.client_id.starts_with(&prefix));
    alerts.map(|alert| alert.arrived - alert.since.min(gone) - THRESHOLD).max().unwrap()
}

/// Follows the cursor through all nodes in turn, and returns the number of devices.
fn read_all_pages(cluster: &Cluster, path: &str, list: &str) -> usize {
    let mut seen = HashSet::new();
    let mut target = path.to_owned();
    for node in (0..cluster.nodes.len()).cycle() {
        let page = get(cluster, node, &target);
        for item in page[list].as_array().unwrap() {
            assert!(seen.insert(item["client_id"].to_string()), "{item} is listed twice");
        }
        let Some(cursor) = page["cursor"].as_str() else { break };
        target = format!("{path}&cursor={cursor}");
    }

    seen.len()
}

#[test]
fn counts_are_fast_and_alerts_are_on_time() {
    if !rollcall_test_platforms::linux_provides("/proc") {
        return;
    }

    let is_timed = scale("RECORDS").is_some();
    let records = scale("RECORDS").unwrap_or(60) as usize;
    let (idle_period, samples, burst) =
        if is_timed { (10_000, 300, records.min(CONNECTIONS_MAX)) } else { (200, 3, 6) };
    assert!(open_files::raised() > records.min(CONNECTIONS_MAX), "the limit of open files is too low");

    let cluster = &cluster_with(records);
    print_idle_usage(cluster, "without a fleet", idle_period);
    measure(cluster, "no other work", || wait_until(now() + idle_period / 4));
    measure(cluster, "backfill", || {
        put(cluster, "fleets/all", &json!({"client_ids": ["VIN*"]}));
        await_count(cluster, "all", "offline", records);
    });

    print_idle_usage(cluster, "with the fleet", idle_period);
    put_offline_rule(cluster, "tomorrow", "all", 86_400_000);
    put(cluster, "fleets/watched", &json!({"client_ids": ["VIN-watched-*"]}));
    put_offline_rule(cluster, "watched", "watched", THRESHOLD);
    await_count(cluster, "watched", "devices", 0);
    print_idle_usage(cluster, "with a pending deadline for every device", idle_period);

    let counts = (0..samples).map(|sample: usize| time(|| get(cluster, sample % 3, "fleets/all/counts")));
    let [p50, p99, max] = percentiles(counts.collect());
    println!("count: p50 {p50:.1?}, p99 {p99:.1?}, max {max:.1?}");

    let mut recorder = Recorder::start(cluster, "&fleet=watched");
    let few = lateness(cluster, &mut recorder, 12, || ());
    let many = lateness(cluster, &mut recorder, burst, || ());
    println!("lateness of 12 alerts: {few} ms; of {burst} at once: {many} ms");

    let devices = records + burst + 24;
    let mut all = Duration::ZERO;
    let behind = lateness(cluster, &mut recorder, 12, || {
        all = measure(cluster, "a new rule raises an alert for every device", || {
            put_offline_rule(cluster, "overdue", "all", 1_000);
            await_count(cluster, "all", "alerts", devices);
        });
    });

    println!("overdue alerts per second: {:.0}", devices as f64 / all.as_secs_f64());
    println!("lateness of 12 other alerts meanwhile: {behind} ms");
    print_idle_usage(cluster, "with an open alert for every device", idle_period);

    for path in PAGES {
        measure(cluster, path, || drop(get(cluster, 0, path)));
    }
    assert_eq!(get(cluster, 1, PAGES[0])["total"], devices);

    for (path, list) in [("fleets/all/devices?state=offline", "devices"), ("alerts?rule=overdue", "alerts")] {
        let path = format!("{path}&limit={}", (records / 10).clamp(1, 1000));
        measure(cluster, &format!("all pages of {path}"), || assert_eq!(read_all_pages(cluster, &path, list), devices));
    }

    measure(cluster, "deleting that rule", || {
        delete(cluster, "alert-rules/overdue");
        await_count(cluster, "all", "alerts", 0);
    });

    if is_timed {
        assert!(p50 < COUNT_LATENCY_MAX, "a count takes {p50:?}");
        let latest = few.max(many).max(behind);
        assert!(latest <= LATENESS_MAX, "an alert was {latest} ms late");
        assert!(all.as_millis() <= LATENESS_MAX as u128, "the last alert of a new rule was {all:?} late");
    }
}
