//! A fleet and four sinks with default settings. One sink is down, one is behind a slow link, and a node is killed.
//! `ROLLCALL_FLEET_DEVICES` sets the size, and makes the faults last until they raise alarms.

mod monitor;
mod sinks;

use super::status::{compare, run};
use super::systems::Target as _;
use super::{await_sink, get};
use crate::fleet::bench::{Bench, CONNECTED};
use crate::fleet::scale;
use monitor::Monitor;
use rollcall_test_cluster::{Cluster, Options, config::ADMIN, deadline};
use sinks::{ALL, HEALTHY, Kind, Sinks};
use std::time::{Duration, Instant};

/// 4 Mbit/s.
const LINK_BYTES_PER_SECOND: u64 = 500_000;
const MESSAGES_PER_SECOND_MAX: u64 = 200;
/// Includes the election after the kill.
const HEALTHY_LAG_MS_MAX: u64 = 15_000;
const CURRENT_LAG_MS_MAX: u64 = 2_000;
const BURST_PUBLISHERS: u64 = 12;
const BURST_PAYLOAD_BYTES: u64 = 50_000;

struct Scenario {
    sinks: Sinks,
    devices: u64,
    is_long: bool,
    timeout: Duration,
    began: Instant,
}

#[test]
fn sinks_fail_independently_and_exported_statuses_converge_to_the_query_result() {
    let began = Instant::now();
    let scaled = scale("DEVICES");
    let mut cluster =
        Cluster::start(Options { alone: Some("measures the lag of sinks"), ..Options::server_defaults() });
    let Some(sinks) = Sinks::start("integration::fleet") else { return };
    let timeout = Duration::from_secs(if scaled.is_some() { 180 } else { 60 });
    let mut scenario = Scenario { sinks, devices: scaled.unwrap_or(60), is_long: scaled.is_some(), timeout, began };
    scenario.sinks.kafka.link().set_rate(LINK_BYTES_PER_SECOND);
    scenario.sinks.mosquitto.set_silent(true);
    scenario.sinks.configure(&cluster);
    let monitor = Monitor::start(cluster.nodes[0].addresses.admin);

    let mut bench = scenario.connect_fleet(&cluster, "--connect-rate 400");
    let burst = scenario.publish_burst(&cluster);
    // The first node serves the scenario's own requests.
    let victim = (1..3).max_by_key(|place| cluster.led_by(*place).unwrap().len()).unwrap();
    cluster.nodes[victim].kill();
    bench.wait_for("recovered in");
    scenario.catch_up(&monitor);
    assert!(scenario.await_equal(&cluster, "the kill", 1) >= scenario.devices * 95 / 100);
    cluster.nodes[victim].start();

    scenario.make_dead_letters(&cluster);
    bench.interrupt();
    let report = bench.assert_passes();
    scenario.assert_nothing_lost(&cluster, report["acknowledged"].as_u64().unwrap() + burst);
    monitor.wait("http", timeout, |sink| sink.alarms.contains("sink_dead_letters"));
    assert!(monitor.sink("kafka").alarms.is_empty());
    drop(monitor);
    run(&cluster, 0, &["sinks", "retry-dead-letters", "http"]);
    await_sink(&cluster, "http", timeout, |status| status["dead"] == 0 && status["pending"] == 0);
    assert_eq!(scenario.await_equal(&cluster, "the retry of dead letters", 1), 0);

    cluster.wait_ready();
    scenario.lose_and_restore(cluster);
}

impl Scenario {
    fn print(&self, text: &str) {
        println!("{:5.1} s: {text}", self.began.elapsed().as_secs_f64());
    }

    fn connect_fleet(&self, cluster: &Cluster, more_flags: &str) -> Bench {
        let devices = self.devices;
        let interval_ms = (self.devices * 1_000 / MESSAGES_PER_SECOND_MAX).max(2_000);
        let flags = format!("--devices {devices} --interval {interval_ms}ms --duration 900s --keep {more_flags}");
        let mut bench = Bench::start(cluster, ADMIN, &flags);
        bench.wait_for(CONNECTED);
        self.print(&format!("{devices} devices are connected"));
        bench
    }

    fn burst_bytes(&self) -> u64 {
        LINK_BYTES_PER_SECOND * if self.is_long { 84 } else { 6 }
    }

    /// Gives the slow link a backlog, and returns the number of messages.
    fn publish_burst(&self, cluster: &Cluster) -> u64 {
        let rounds = self.burst_bytes() / BURST_PAYLOAD_BYTES / BURST_PUBLISHERS;
        std::thread::scope(|threads| {
            for publisher in 0..BURST_PUBLISHERS {
                let mut connection = cluster.connect(0, &format!("burst-{publisher}"));
                threads.spawn(move || {
                    for number in 0..rounds {
                        let mut payload = number.to_be_bytes().to_vec();
                        payload.resize(BURST_PAYLOAD_BYTES as usize, 0);
                        assert_eq!(connection.publish_acknowledged("bench-fleet/burst/data/0", &payload, false), Ok(0));
                    }
                });
            }
        });

        rounds * BURST_PUBLISHERS
    }

    /// Ends the outage. The slow link stays slow.
    fn catch_up(&mut self, monitor: &Monitor) {
        monitor.wait("down", self.timeout, |sink| sink.is_failing);
        if self.is_long {
            for (name, alarm) in [("down", "sink_failing"), ("down", "sink_lagging"), ("slow", "sink_lagging")] {
                monitor.wait(name, self.timeout, |sink| sink.alarms.contains(alarm));
            }
        }

        self.sinks.mosquitto.set_silent(false);
        self.print("the outage ends");

        for name in ["down", "slow"] {
            monitor.wait(name, self.timeout, |sink| !sink.is_failing && sink.lag_ms < CURRENT_LAG_MS_MAX);
            self.print(&format!("sink {name} is current"));
        }

        for name in ALL {
            let sink = monitor.sink(name);
            let lag_ms = sink.lag_ms_max;
            let kb = sink.bytes_max / 1_000;
            self.print(&format!("sink {name}: lag up to {lag_ms} ms, backlog up to {kb} kB, alarms {:?}", sink.alarms));

            if HEALTHY.contains(&name) {
                assert!(lag_ms < HEALTHY_LAG_MS_MAX && sink.alarms.is_empty(), "{name}: {sink:?}");
            } else {
                assert!(sink.bytes_max > self.burst_bytes() / 4, "{name} had no backlog: {sink:?}");
            }
        }
        assert!(monitor.sink("slow").alarms.iter().all(|alarm| alarm == "sink_lagging"));

        self.print(&format!("the slow link carried {} kB", self.sinks.kafka.link().transferred() / 1_000));
    }

    /// Waits until each target has the right status for the devices of that many fleets. Returns how many clients are online.
    fn await_equal(&mut self, cluster: &Cluster, after: &str, fleets: u64) -> u64 {
        let is_device =
            |id: &&String| id.starts_with("bench-fleet-") && id.ends_with(|last: char| last.is_ascii_digit());
        let devices = fleets * self.devices;

        let began = Instant::now();
        let mut online = 0;
        for name in ALL {
            online = deadline::until(&format!("the statuses in {name} after {after}"), self.timeout, || {
                let statuses = &self.sinks.read(name, Kind::Events).statuses;
                let found = statuses.keys().filter(is_device).count() as u64;
                if found == devices { compare(cluster, 0, statuses) } else { Err(format!("{found} devices")) }
            });
        }

        let took = began.elapsed();
        self.print(&format!(
            "after {after}, {devices} statuses in each sink equal the query ({online} online, {took:.1?})"
        ));
        online as u64
    }

    /// Leaves a dead letter with the current status of each device.
    fn make_dead_letters(&self, cluster: &Cluster) {
        self.sinks.http.respond_with(|request| Some(if request.body.starts_with(b"{") { 400 } else { 200 }));
        run(cluster, 0, &["sinks", "resync", "http"]);
        let clients = self.devices + BURST_PUBLISHERS;
        await_sink(cluster, "http", self.timeout, |status| status["dead"].as_u64().unwrap() > clients);
        self.sinks.http.respond_with(|_| Some(200));
    }

    fn assert_nothing_lost(&mut self, cluster: &Cluster, acknowledged: u64) {
        let received = ALL.map(|name| {
            let status = await_sink(cluster, name, self.timeout, |status| status["pending"] == 0);
            assert!(status["dropped"]["spool_full"] == 0 && (name == "http" || status["dead"] == 0), "{status}");
            self.sinks.read(name, Kind::Messages).messages.clone()
        });

        let counts = received.each_ref().map(|messages| messages.values().sum::<u64>());
        let dead = &get(cluster, 0, "sinks/http/status")["dead"];
        self.print(&format!("{acknowledged} messages acknowledged, {counts:?} received; {dead} dead letters to retry"));
        assert!(counts[0] >= acknowledged && received.iter().all(|messages| *messages == received[0]));
    }

    /// A second fleet is online during the backup, and the publishers of the burst return after it.
    fn lose_and_restore(&mut self, cluster: Cluster) {
        let folder = tempfile::tempdir().unwrap();
        let backup = folder.path().join("backup").display().to_string();
        let bench = self.connect_fleet(&cluster, "--connect-rate 1000 --shared-user --clean-session");
        run(&cluster, 0, &["backup", "--output", &backup]);
        let _returned: Vec<_> =
            (0..BURST_PUBLISHERS).map(|number| cluster.connect(0, &format!("burst-{number}"))).collect();
        assert!(self.await_equal(&cluster, "the backup", 2) >= self.devices + BURST_PUBLISHERS);
        drop((cluster, bench));

        let mut restored = Cluster::awaiting_restore(Options::server_defaults());
        run(&restored, 0, &["restore", &backup]);
        restored.wait_ready();
        assert_eq!(self.await_equal(&restored, "the restore", 2), 0);
    }
}
