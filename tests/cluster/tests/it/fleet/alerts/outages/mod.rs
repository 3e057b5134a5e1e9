//! Devices follow a seeded schedule while a node is killed, a leader is paused and the cluster is stopped. The alerts
//! must be those that the devices' own observations imply.
//!
//! `ROLLCALL_FLEET_DEVICES`, `ROLLCALL_FLEET_ROUND_S` and `ROLLCALL_FLEET_SEED` change the run. An even seed stops the
//! cluster with SIGTERM, and an odd one with SIGKILL.

mod device;
mod faults;
mod oracle;
mod schedule;
mod spans;
mod timeline;
mod verdict;

use super::{Ms, TIMEOUT, await_count, delete, get, manage, now, put, recorder::Recorder, three_nodes, wait_until};
use crate::{common::ALL, fleet::scale, importing::many_users::password_line, random::Random};
use device::{Attempt, Rejections};
use oracle::Expectation;
use rollcall_test_cluster::{Cluster, deadline, ending::StopsThreads, open_files};
use schedule::{Mode, ROUNDS, SITES, client_id};
use serde_json::{Value, json};
use spans::{Span, span};
use std::{
    collections::BTreeMap,
    sync::Mutex,
    sync::atomic::{AtomicBool, Ordering},
    thread,
};
use timeline::{Fault, THRESHOLD, Timeline};
use tokio::{runtime, sync::watch};
use verdict::Tally;

/// The name, disconnects and window of each flapping rule. The faults alone would trigger the second, if they counted.
const FLAPPING_RULES: [(&str, usize, Ms); 2] = [("flapping", 4, 12_000), ("unstable", 2, 3_600_000)];
const DEVICES_MIN: u64 = 120;
const ROUND_S_MIN: u64 = 18;
const VIOLATIONS_SHOWN: usize = 8;

fn rules() -> Vec<(&'static str, Value)> {
    let for_s = THRESHOLD / 1_000;
    let lasting = ["offline", "silent"].map(|kind| (kind, json!({"fleet": "all", "kind": kind, "for_s": for_s})));
    let flapping = FLAPPING_RULES.map(|(name, count, window)| {
        (name, json!({"fleet": "all", "kind": "flapping", "disconnects": count, "window_s": window / 1_000}))
    });
    let shares =
        SITES.map(|site| (site, json!({"fleet": site, "kind": "online_share", "below_percent": 50, "for_s": for_s})));
    [lasting, flapping, shares].concat()
}

fn prepare(cluster: &Cluster, devices: usize) {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), (0..devices).map(password_line).collect::<String>()).unwrap();
    manage(cluster, &["import", "mosquitto", "--passwords", file.path().to_str().unwrap()]);
    put(cluster, "fleets/all", &json!({"usernames": ["device*"]}));

    for site in SITES {
        put(cluster, &format!("fleets/{site}"), &json!({"client_ids": [format!("{site}-*")]}));
    }

    for (name, rule) in rules() {
        put(cluster, &format!("alert-rules/{name}"), &rule);
    }

    await_count(cluster, "all", "devices", 0);
}

/// Waits until the single queries agree with the schedule, and compares them with the counts of every node.
fn check_counts_at_rest(cluster: &Cluster, modes: &[watch::Sender<Mode>]) {
    let query_all = || -> Vec<(bool, Option<u64>)> {
        let query = |device: usize| {
            let id = client_id(device);
            let online = *modes[device].borrow() != Mode::Offline;
            deadline::until(&format!("{id} is online: {online}"), TIMEOUT, || {
                let answer = cluster.ask(device % 3, &id)?;
                if answer.online == online { Ok((online, answer.epoch)) } else { Err(format!("{answer:?}")) }
            })
        };

        (0..modes.len()).map(query).collect()
    };

    deadline::until("the fleet is at rest", TIMEOUT, || {
        let statuses = query_all();
        for fleet in SITES.into_iter().chain(["all"]) {
            let members = (0..modes.len()).filter(|device| fleet == "all" || client_id(*device).starts_with(fleet));
            let (online, offline): (Vec<usize>, Vec<usize>) = members.partition(|device| statuses[*device].0);
            for node in ALL {
                let counts = get(cluster, node, &format!("fleets/{fleet}/counts"));
                if counts["online"] != online.len() || counts["offline"] != offline.len() {
                    let wrong = format!("{counts} for {} online and {} offline", online.len(), offline.len());
                    // Only a reconnect, which changes an epoch, excuses a difference.
                    assert!(query_all() != statuses, "{wrong}");
                    return Err(wrong);
                }
            }
        }

        Ok(())
    });
}

fn run_rounds(cluster: &mut Cluster, modes: &[watch::Sender<Mode>], seed: u64) -> Vec<Fault> {
    let length = scale("ROUND_S").unwrap_or_default().max(ROUND_S_MIN) as Ms * 1_000;
    let mut random = Random(seed);
    let mut injected = Vec::new();
    let began = now();
    for (device, mode) in modes.iter().enumerate() {
        wait_until(began + device as Ms / 2);
        mode.send_replace(Mode::Publishing);
    }

    await_count(cluster, "all", "online", modes.len());
    for (round, fault) in ROUNDS.into_iter().enumerate() {
        let changes = schedule::changes(&mut random, modes.len(), round, length);
        let start = now();
        thread::scope(|scope| {
            scope.spawn(move || {
                for (at, device, mode) in changes {
                    wait_until(start + at);
                    modes[device].send_replace(mode);
                }
            });

            if let Some(kind) = fault {
                wait_until(start + length / 2);
                injected.push(faults::inject(cluster, kind, seed.is_multiple_of(2)));
            }
        });

        check_counts_at_rest(cluster, modes);
        println!("{} s, fault {fault:?}: the counts equal {} single queries", (now() - began) / 1_000, modes.len());
    }

    injected
}

/// Returns the timeline, and the time after which the rules were deleted.
fn run(cluster: &mut Cluster, modes: &[watch::Sender<Mode>], seed: u64, rejections: &Rejections) -> (Timeline, Ms) {
    let answers = &Mutex::new(Vec::<Ms>::new());
    let is_over = &AtomicBool::new(false);
    thread::scope(|scope| {
        let _stops = StopsThreads::by(|| is_over.store(true, Ordering::SeqCst));
        for address in ALL.map(|node| cluster.nodes[node].addresses.http) {
            scope.spawn(move || {
                while !is_over.load(Ordering::SeqCst) {
                    if faults::probe(address) {
                        answers.lock().unwrap().push(now());
                    }
                }
            });
        }

        let injected = run_rounds(cluster, modes, seed);
        let timeline = || {
            let answers = [answers.lock().unwrap().clone(), vec![now()]].concat();
            let rejections: Vec<Ms> = rejections.lock().unwrap().iter().copied().collect();
            Timeline { rejections, ..Timeline::new(injected.clone(), answers) }
        };

        let end = deadline::until("the alerts that the stop postponed are due", TIMEOUT, || {
            let so_far = timeline();
            let end = now();
            let due = so_far.latest_raise(injected.last().unwrap().whole.end + 2_000);
            if due + 1_000 < end { Ok(end) } else { Err(format!("{so_far:?}")) }
        });

        for (name, _) in rules() {
            delete(cluster, &format!("alert-rules/{name}"));
        }

        await_count(cluster, "all", "alerts", 0);
        (timeline(), end)
    })
}

fn judge(timeline: &Timeline, devices: &[Vec<Attempt>], recorder: &Recorder, end: Ms) -> BTreeMap<String, Tally> {
    let mut alerts = BTreeMap::<(String, String), Vec<Span>>::new();
    for alert in recorder.alerts.values() {
        let subject = (alert.rule.clone(), alert.client_id.clone());
        alerts.entry(subject).or_default().push(span(alert.raised, alert.cleared.unwrap()));
    }

    let mut tallies = BTreeMap::<String, Tally>::new();
    let mut violations = BTreeMap::<String, usize>::new();
    let mut check = |rule: &str, id: &str, expected: Expectation, attempts: &[Attempt]| {
        let own = alerts.remove(&(rule.to_owned(), id.to_owned())).unwrap_or_default();
        if let Err(violation) = tallies.entry(rule.to_owned()).or_default().check(&expected, &own, end) {
            let count = violations.entry(rule.to_owned()).or_default();
            *count += 1;
            if *count <= VIOLATIONS_SHOWN {
                println!("{rule} {id}: {violation}\n  alerts: {own:?}\n  {expected:?}\n  {attempts:?}");
            }
        }
    };

    for (device, attempts) in devices.iter().enumerate() {
        let id = client_id(device);
        check("offline", &id, oracle::offline(timeline, attempts), attempts);
        check("silent", &id, oracle::silent(timeline, attempts), attempts);
        for (rule, count, window) in FLAPPING_RULES {
            check(rule, &id, oracle::flapping(timeline, attempts, count, window), attempts);
        }
    }

    for site in SITES {
        let members = (0..devices.len()).filter(|device| client_id(*device).starts_with(site));
        let members: Vec<_> = members.map(|device| devices[device].as_slice()).collect();
        check(site, "", oracle::share(timeline, &members), &[]);
    }

    for (rule, Tally { alerts, required, forbidden, in_margin }) in &tallies {
        let required = required.len();
        let forbidden = forbidden.len();
        println!(
            "{rule}: {alerts} alerts; cases: {required} must raise, {forbidden} must not, {in_margin} in the margin"
        );
    }

    assert!(violations.is_empty(), "violations by rule: {violations:?}; the end was {end}; {timeline:?}");
    assert!(alerts.is_empty(), "alerts about unknown devices: {alerts:?}");

    tallies
}

fn assert_not_vacuous(timeline: &Timeline, tallies: &BTreeMap<String, Tally>) {
    for rule in ["offline", "silent", "unstable"] {
        assert!(!tallies[rule].required.is_empty() && !tallies[rule].forbidden.is_empty(), "{rule} was hardly tested");
    }
    assert!(SITES.iter().any(|site| !tallies[*site].required.is_empty()), "no share alert was required");

    for Fault { kind, whole, .. } in &timeline.faults {
        let due = tallies["offline"].required.iter().filter(|since| whole.has(**since + THRESHOLD)).count();
        println!("{kind:?}: {due} required offline alerts reached their threshold during the fault");
        assert!(due > 0);
    }

    // The stalls of a busy machine widen the margins, so only a run at a given size must decide most cases.
    if let Some(devices) = scale("DEVICES") {
        let grace = timeline.grace().unwrap();
        let spared = tallies["offline"].forbidden.iter().filter(|since| grace.has(**since + THRESHOLD)).count();
        println!("{spared} absences during the stop had to raise no alert");
        assert!(spared as u64 > devices / 4);

        let decided: usize = tallies.values().map(|tally| tally.required.len() + tally.forbidden.len()).sum();
        let in_margin: usize = tallies.values().map(|tally| tally.in_margin).sum();
        println!("{decided} cases were decided, and {in_margin} fell in the margin");
        assert!(decided > 3 * in_margin && tallies.values().all(|tally| !tally.required.is_empty()));
    }
}

#[test]
fn the_alerts_are_those_that_the_schedule_implies() {
    let count = scale("DEVICES").unwrap_or_default().max(DEVICES_MIN) as usize;
    let seed = scale("SEED").unwrap_or(1);
    println!("{count} devices, seed {seed}");
    assert!(open_files::raised() > count + 500, "the limit of open files is too low");
    let mut cluster = three_nodes();
    prepare(&cluster, count);
    let mut recorder = Recorder::start(&cluster, "");
    let runtime = runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    let nodes = ALL.map(|node| cluster.nodes[node].addresses.mqtt);
    let modes: Vec<_> = (0..count).map(|_| watch::Sender::new(Mode::Offline)).collect();
    let rejections = Rejections::default();
    let tasks: Vec<_> = (0..count)
        .map(|number| runtime.spawn(device::run(number, nodes, modes[number].subscribe(), rejections.clone())))
        .collect();

    let (timeline, end) = run(&mut cluster, &modes, seed, &rejections);
    recorder.await_open(0);
    for mode in modes {
        mode.send_replace(Mode::Offline);
    }
    let devices: Vec<_> = tasks.into_iter().map(|task| runtime.block_on(task).unwrap()).collect();
    println!("stalls in ms: {:?}", timeline.stalls.iter().map(|stall| stall.length()).collect::<Vec<_>>());
    assert_not_vacuous(&timeline, &judge(&timeline, &devices, &recorder, end));
}
