//! What many sessions cost: memory of this process, and the time of a message, which is only printed.
#![allow(clippy::unwrap_used, missing_docs)]
#![allow(clippy::disallowed_methods, reason = "times are figures for people, not rules")]

use std::sync::Arc;
use std::time::{Duration, Instant};

// Both crates export a `Subscription`.
use rollcall_inbox::{Subscription, *};
use rollcall_test_stored_bytes::{decode, encode};
use rollcall_types::*;
use xxhash_rust::xxh3::xxh3_64;

/// The cost of one depends little on how many there are, and a build without optimization is slow.
const SESSIONS: u64 = if cfg!(debug_assertions) { 5000 } else { 100_000 };
const MESSAGES: u64 = 100;
const OPERATIONS_OF_A_BATCH: usize = 100;
/// With its messages, beside its subscription.
const BYTES_A_SESSION_MAX: u64 = 600;
/// The same where nothing of a message can be guessed from the one before.
const BYTES_A_SESSION_ERRATIC_MAX: u64 = 900;

/// For the nth message of a round: its topic, and the bytes of its payload.
type Traffic = fn(n: u64, round: u64) -> (u64, u64);

/// Sizes and ordinals differ from round to round, as they do in life.
fn steady(n: u64, round: u64) -> (u64, u64) {
    (n + round * 37, 100 + round % 20)
}

/// Each round has another order, and each message another size.
fn erratic(n: u64, round: u64) -> (u64, u64) {
    let dice = |of: u64| xxh3_64(&of.to_le_bytes()) >> 40;
    // A factor that ends in 1 shares no divisor with the number of topics, so each topic has its turn.
    (n * (dice(round) * 10 + 1) + dice(!round), 100 + dice(n * MESSAGES + round) % 256)
}

fn resident_bytes() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let line = status.lines().find(|line| line.starts_with("RssAnon:")).unwrap();
    line.split_whitespace().nth(1).unwrap().parse::<u64>().unwrap() * 1024
}

struct Group {
    state: InboxState,
    index: u64,
    busy: Duration,
}

impl Group {
    fn new() -> Group {
        let state = InboxState::new(InboxLimits { group_bytes: u64::MAX, ..InboxLimits::default() });
        Group { state, index: 0, busy: Duration::ZERO }
    }

    fn operate(&mut self, operations: impl Iterator<Item = Operation>) {
        let mut rest = operations.peekable();
        while rest.peek().is_some() {
            self.index += 1;

            let owner = Owner { node: NodeId(1), incarnation: Incarnation(1) };
            let operations = rest.by_ref().take(OPERATIONS_OF_A_BATCH).collect();
            let steps = vec![Step::Batch(Batch { owner, number: OperationNumber(self.index), operations })];
            let command = Command { now: ClusterTime(self.index), steps };
            let began = Instant::now();
            self.state.apply(LogIndex(self.index), &command);
            self.busy += began.elapsed();
        }
    }

    /// One message to each topic.
    fn publish(&mut self, topics: u64, round: u64, traffic: Traffic) {
        self.operate((0..topics).map(|n| {
            let (n, bytes) = traffic(n, round);
            let n = n % topics;
            let topic = format!("fleet/{n}");
            let payload = vec![0; bytes as usize];
            let message = Message {
                topic,
                payload,
                qos: QoS::AtLeastOnce,
                retain: false,
                properties: MessageProperties::default(),
            };

            let publisher = Some((ClientId::new(&format!("sensor-{}", n % 1000)).unwrap(), Epoch(1)));
            let to = Recipients { plain: true, ..Recipients::default() };
            Operation::Publish(Publish { message: Arc::new(message), publisher, id: 0, to })
        }));
    }
}

fn attach(n: u64, epoch: u64) -> Operation {
    let client_id = ClientId::new(&format!("car-{n}")).unwrap();
    let username = "fleet".into();

    let epoch = Epoch(epoch);
    let session = Epoch(1);
    let identity = vec![0; 8];
    Operation::Attach(
        Attach { client_id, epoch, session, username, identity, expiry_s: 60, expects_import: false }.into(),
    )
}

fn subscribe(n: u64, topics: u64) -> Operation {
    let filter = format!("fleet/{}", n % topics);
    let qos = QoS::AtLeastOnce;
    let one = Subscription {
        filter,
        qos,
        no_local: false,
        retain_as_published: false,
        subscription_id: None,
        retained: None,
    };

    Operation::Subscribe(Attachment(n), vec![one])
}

fn detach(n: u64) -> Operation {
    Operation::Detach { progress: line(n, 0), sent_below: 0, expiry_s: u32::MAX }
}

fn line(n: u64, finished_below: u64) -> Progress {
    Progress { attachment: Attachment(n), finished_below, ..Progress::default() }
}

fn away(topics: u64, traffic: Traffic, bytes_max: u64) -> Group {
    let before = resident_bytes();
    let mut group = Group::new();
    group.operate((1..=SESSIONS).flat_map(|n| [attach(n, 1), detach(n)]));

    let attached = resident_bytes();
    group.operate((1..=SESSIONS).flat_map(|n| [attach(n, 2), subscribe(SESSIONS + n, topics), detach(SESSIONS + n)]));

    let subscriptions = resident_bytes() - attached;
    let to_come_and_go = std::mem::take(&mut group.busy) / (2 * SESSIONS) as u32;
    (0..MESSAGES).for_each(|round| group.publish(topics, round, traffic));

    let bytes = (resident_bytes() - before - subscriptions) / SESSIONS;
    println!("{topics} topics: {bytes} bytes a session, and {} its subscription", subscriptions / SESSIONS);
    println!("{to_come_and_go:?} to come and go, {:?} to append", group.busy / (SESSIONS * MESSAGES) as u32);
    assert_eq!(group.state.counts().messages, SESSIONS * MESSAGES);
    assert!(bytes <= bytes_max, "{bytes} bytes a session");

    group
}

fn print_snapshot(state: &InboxState) {
    let began = Instant::now();
    let snapshot = state.snapshot();
    let taken = began.elapsed();
    let bytes = encode(&snapshot);
    let written = began.elapsed() - taken;

    let began = Instant::now();
    let read = decode::<InboxState>(&bytes);
    let loaded = began.elapsed();
    assert_eq!(read.counts(), state.counts());

    let bytes = bytes.len() as u64 / SESSIONS;
    println!("snapshot: {bytes} bytes a session, taken in {taken:?}, written in {written:?}, loaded in {loaded:?}");
}

/// Publish, wake, read, and a report for every ten messages.
fn print_time(fan_out: u64) {
    let mut group = Group::new();
    let topics = 1000 / fan_out;
    group.operate((1..=1000).flat_map(|n| [attach(n, 1), subscribe(n, topics)]));

    let mut best = Duration::MAX;
    for round in 0..MESSAGES {
        let after = LogIndex(group.index);
        group.publish(topics, round, steady);

        let began = Instant::now();
        for attachment in group.state.changes_after(NodeId(1), after).attachments.unwrap() {
            let ask = InboxReadRequest {
                reader: Reader::Connection(attachment),
                from: round,
                max_messages: 100,
                max_bytes: u32::MAX,
            };
            assert_eq!(group.state.read(&ask, ClusterTime(0)).unwrap().items.len(), 1);
        }

        group.busy += began.elapsed();
        if round % 10 == 9 {
            group.operate([Operation::Progress((1..=1000).map(|n| line(n, round + 1)).collect())].into_iter());
            best = best.min(std::mem::take(&mut group.busy));
        }
    }

    println!("to {fan_out}: {:?} a message at best", best / (10 * topics as u32));
}

#[test]
fn an_offline_session_with_100_messages_costs_at_most_600_bytes() {
    if !rollcall_test_platforms::linux_provides("/proc") {
        return;
    }

    // All are kept, or one would use the memory of the one before.
    let groups = [
        away(1, steady, BYTES_A_SESSION_MAX),
        away(SESSIONS, steady, BYTES_A_SESSION_MAX),
        away(SESSIONS, erratic, BYTES_A_SESSION_ERRATIC_MAX),
    ];
    groups.iter().for_each(|group| print_snapshot(&group.state));
    [1, 50].into_iter().for_each(print_time);
}
