//! Under constant connects, disconnects and messages, memory, disk and open files level off.
//!
//! Logs grow until a snapshot and the journal shrinks by whole segments, so usage is a sawtooth. The test therefore
//! compares the peaks of the run's middle and last thirds. The first third fills every bounded store. Each long run does
//! the same work: a shorter one has a higher load.

use super::{
    bench::{Bench, CHECKING, CONNECTED},
    scale,
    usage::{self, MIB, Usage},
};
use rollcall_test_cluster::{Cluster, Options, config::ADMIN};
use std::time::Instant;

/// Each partition's log reaches its first snapshot, at 5 000 entries, within the first third.
const RECONNECTS: u64 = 28_800;
/// The first third writes 750 MiB, which exceeds the message cache (64 MiB) and the journal's compaction threshold
/// (512 MiB). Few large messages take less CPU time for that than many small ones.
const MESSAGES: u64 = 36_000;
const PAYLOAD_BYTES: u64 = 64 << 10;
/// The only setting that is not the default, which would take 400 000 reconnects to fill.
const FEED_LIMIT: (&str, &str) = ("ROLLCALL_CLUSTER__FEED_ENTRIES_MAX", "2000");

const GROWTH_MAX_PERCENT: u64 = 5;
/// A resource's name, its value, and the growth that is tolerated in addition to the percentage.
type Resource = (&'static str, fn(&Usage) -> u64, u64);
const RESOURCES: [Resource; 3] = [
    ("memory", |usage| usage.memory, 8 * MIB),
    // One segment.
    ("journal", |usage| usage.journal, 64 * MIB),
    ("other disk", |usage| usage.other_disk, 8 * MIB),
];
/// For the whole cluster, because devices move between nodes.
const OPEN_FILES_GROWTH_MAX: u64 = 32;

/// Describes each resource that still grows. A sample has the usage of each node.
fn still_growing(samples: &[Vec<Usage>]) -> Vec<String> {
    let third = samples.len() / 3;
    let peaks = |value: &dyn Fn(&Vec<Usage>) -> u64| {
        [&samples[third..2 * third], &samples[2 * third..]].map(|part| part.iter().map(value).max().unwrap())
    };
    let mut growing = Vec::new();
    for node in 0..samples[0].len() {
        for (name, value, tolerance) in RESOURCES {
            let [middle, last] = peaks(&|sample| value(&sample[node]));
            if last > middle + middle * GROWTH_MAX_PERCENT / 100 + tolerance {
                growing.push(format!("{name} of n{}: {} to {} MiB", node + 1, middle / MIB, last / MIB));
            }
        }
    }

    let [middle, last] = peaks(&|sample| sample.iter().map(|node| node.open_files).sum());
    growing.extend((last > middle + OPEN_FILES_GROWTH_MAX).then(|| format!("open files: {middle} to {last}")));
    growing
}

fn print_sample(minute: u64, nodes: &[Usage]) {
    let sizes = RESOURCES.map(|(name, value, _)| {
        format!("{name} {:4?} MiB", nodes.iter().map(|node| value(node) / MIB).collect::<Vec<_>>())
    });
    let files: Vec<u64> = nodes.iter().map(|node| node.open_files).collect();
    println!("minute {minute:>3}  {}  open files {files:4?}", sizes.join("  "));
}

#[test]
fn under_churn_and_messages_memory_disk_and_open_files_level_off() {
    if !rollcall_test_platforms::linux_provides("/proc") {
        return;
    }

    let minutes = scale("SOAK_MINUTES");
    let flags = minutes.map_or("--devices 20 --duration 2s --churn 1s --interval 500ms".to_owned(), |minutes| {
        let devices = 1_000;
        let seconds = minutes * 60;
        let churn_s = devices * seconds / RECONNECTS;
        let interval_ms = devices * seconds * 1_000 / MESSAGES;
        format!(
            "--devices {devices} --connect-rate 50 --duration {seconds}s --churn {churn_s}s \
             --interval {interval_ms}ms --payload-bytes {PAYLOAD_BYTES} --offline-percent 1"
        )
    });

    let cluster = Cluster::start(Options { variables: &[FEED_LIMIT], ..Options::server_defaults() });
    let mut bench = Bench::start(&cluster, ADMIN, &flags);
    bench.wait_for(CONNECTED);

    let started = Instant::now();
    let mut samples = Vec::new();
    let mut minute = 0;

    // The progress lines, one every five seconds, pace the samples.
    loop {
        let sample = usage::measure(&cluster);
        if started.elapsed().as_secs() >= minute * 60 {
            print_sample(minute, &sample);
            minute += 1;
        }

        samples.push(sample);
        if bench.next_line().contains(CHECKING) {
            break;
        }
    }

    let report = bench.assert_passes();
    assert!(report["connects"].as_u64() > report["devices"].as_u64(), "no device has reconnected");

    // A run of seconds fills no store, so it checks only the statuses and the messages.
    if minutes.is_some() {
        assert_eq!(still_growing(&samples), Vec::<String>::new());
        println!(
            "usage has levelled off after {} connects and {} messages",
            report["connects"], report["acknowledged"]
        );
    }
}

#[test]
fn a_leak_is_detected_but_a_warm_up_and_a_sawtooth_are_not() {
    let judge = |at: fn(u64) -> u64| {
        let usage = |n| Usage { memory: n * MIB, journal: 10 * n * MIB, other_disk: n * MIB, open_files: 2 * n };
        still_growing(&(0..60).map(|minute| vec![Usage::default(), usage(at(minute))]).collect::<Vec<_>>())
    };
    assert_eq!(judge(|minute| 10 * minute.min(20) + 8 * (minute % 13)), Vec::<String>::new());

    let expected = [
        "memory of n2: 139 to 159 MiB",
        "journal of n2: 1390 to 1590 MiB",
        "other disk of n2: 139 to 159 MiB",
        "open files: 278 to 318",
    ];
    assert_eq!(judge(|minute| 100 + minute), expected);
}
