//! Detects messages that the other broker returns through its own MQTT 3 bridge, which removes `rollcall-via`.
//!
//! Only its content and timing show that a message has returned, and a device may repeat itself. A repeated message is
//! therefore paused: a loop falls silent until the message is sent, while a device continues.

use rollcall_resources::integration::{BridgedPayload, SinkRecord, VIA_MQTT_3_BRIDGE, VIA_PROPERTY};
use std::{
    collections::HashMap,
    hash::{BuildHasher as _, RandomState},
    mem,
    net::IpAddr,
    ops::Range,
    time::Instant,
};

/// How soon a bridge's copy of a local client's message counts as its return.
const RETURN_TIMEOUT_MS: u64 = 2_000;
/// A message that came from a bridge in the first place must return this fast and this often.
const ROUND_TIMEOUT_MS: u64 = 500;
const ROUNDS_MAX: u8 = 16;
const PAUSE_MS: u64 = 2_000;
/// A device may happen to be silent during one pause.
const PAUSES_MAX: u8 = 2;
/// How long the result of the pauses applies.
const VERDICT_VALIDITY_MS: u64 = 60_000;
/// Between this many and twice as many of the last messages are remembered.
const GENERATION_SIZE: usize = 8_192;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Loop {
    Detected,
    /// The message must be retried later.
    Paused,
    /// A device may be repeating itself, or the bridge has another address, which may be the result of NAT.
    Suspected,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Origin {
    Client,
    OtherBridge,
    /// A bridge at the address of the sink's broker.
    Broker,
    /// The same, on a topic on which pauses have recently shown a loop.
    LoopingBroker,
}

/// The history of one topic and payload.
#[derive(Clone, Default)]
struct Sent {
    at_ms: u64,
    /// The copies of local clients that have not returned, and when they can.
    unreturned: u32,
    return_period: Range<u64>,
    rounds: u8,
    pauses: u8,
    paused_at_ms: Option<u64>,
    /// The part of the last pause in which a loop delivers nothing.
    silence: Range<u64>,
    is_device_until_ms: u64,
}

impl Sent {
    /// Continues the rounds of the payload from which rules have made this one, if that was sent just before.
    fn continue_from(&mut self, previous: Sent, arrived_ms: u64) {
        if self.paused_at_ms.is_none() && arrived_ms < previous.at_ms + ROUND_TIMEOUT_MS {
            let unreturned = self.unreturned;
            let return_period = self.return_period.clone();
            *self = Sent { unreturned, return_period, paused_at_ms: None, ..previous };
        }
    }

    fn observe(&mut self, origin: Origin, arrived_ms: u64, now_ms: u64) -> Option<Loop> {
        let found = if origin == Origin::Client {
            if !self.return_period.contains(&now_ms) {
                self.unreturned = 0;
                self.return_period.start = now_ms;
            }

            self.unreturned = self.unreturned.saturating_add(1);
            self.return_period.end = now_ms + RETURN_TIMEOUT_MS;
            None
        } else {
            self.observe_bridged(origin, arrived_ms, now_ms)
        };

        if matches!(found, None | Some(Loop::Suspected)) {
            self.at_ms = now_ms;
        }

        found
    }

    fn observe_bridged(&mut self, origin: Origin, arrived_ms: u64, now_ms: u64) -> Option<Loop> {
        let is_from_broker = origin != Origin::OtherBridge;
        if is_from_broker && let Some(since) = self.paused_at_ms {
            if (since..since + PAUSE_MS).contains(&now_ms) {
                return Some(Loop::Paused);
            }

            self.paused_at_ms = None;
            self.silence = since + ROUND_TIMEOUT_MS..now_ms;
            self.pauses += 1;
            return None;
        }

        if self.silence.contains(&arrived_ms) {
            self.pauses = 0;
            self.is_device_until_ms = now_ms + VERDICT_VALIDITY_MS;
        }

        if is_from_broker && self.unreturned > 0 && self.return_period.contains(&arrived_ms) {
            self.unreturned -= 1;
            return Some(Loop::Detected);
        }

        // A copy that arrived before the previous one left is not its return.
        if arrived_ms.checked_sub(self.at_ms)? >= ROUND_TIMEOUT_MS {
            self.rounds = 0;
            self.pauses = 0;
            return None;
        }

        self.rounds = self.rounds.saturating_add(1);
        match origin {
            Origin::LoopingBroker => Some(Loop::Detected),
            _ if self.rounds < ROUNDS_MAX => None,
            _ if !is_from_broker || now_ms < self.is_device_until_ms => Some(Loop::Suspected),
            _ if self.pauses >= PAUSES_MAX => Some(Loop::Detected),
            _ => {
                self.paused_at_ms = Some(now_ms);
                Some(Loop::Paused)
            }
        }
    }
}

#[derive(Default)]
pub(super) struct LoopDetector {
    pub(super) broker_addresses: Vec<IpAddr>,
    hasher: RandomState,
    origin: Option<Instant>,
    newer: HashMap<u64, Sent>,
    older: HashMap<u64, Sent>,
    /// By the hash of the topic. Pausing each payload would stop loops more slowly than a device starts them.
    looping_until_ms: HashMap<u64, u64>,
}

pub(super) fn is_from_bridge(record: &SinkRecord) -> bool {
    record.record.message.properties.user.iter().any(|(name, value)| name == VIA_PROPERTY && value == VIA_MQTT_3_BRIDGE)
}

impl LoopDetector {
    /// Counts from the first record's arrival. The count starts above 0, which stands for "long ago".
    fn position_ms(&mut self, at: Instant) -> u64 {
        VERDICT_VALIDITY_MS + at.saturating_duration_since(*self.origin.get_or_insert(at)).as_millis() as u64
    }

    /// Checks a record that is about to be sent, and remembers it.
    pub(super) fn observe(&mut self, record: &SinkRecord) -> Option<Loop> {
        let arrived_ms = self.position_ms(record.received_at);
        let now_ms = self.position_ms(Instant::now());
        let topic = self.hasher.hash_one(&record.topic);
        let key = |payload: BridgedPayload| self.hasher.hash_one((topic, payload));
        let content = key(BridgedPayload::new(&record.record.message.payload));
        let received = BridgedPayload::read(&record.record.message).map(key).filter(|key| *key != content);
        let previous = received.and_then(|key| self.newer.get(&key).or_else(|| self.older.get(&key))).cloned();

        let is_broker = |address: IpAddr| self.broker_addresses.contains(&address.to_canonical());
        let origin = if !is_from_bridge(record) {
            Origin::Client
        } else if !record.record.address.parse::<IpAddr>().is_ok_and(is_broker) {
            Origin::OtherBridge
        } else if self.looping_until_ms.get(&topic).is_some_and(|until| now_ms < *until) {
            Origin::LoopingBroker
        } else {
            Origin::Broker
        };

        if self.newer.len() >= GENERATION_SIZE {
            self.older = mem::take(&mut self.newer);
        }

        let sent = self.newer.entry(content).or_insert_with(|| self.older.remove(&content).unwrap_or_default());
        if let Some(previous) = previous.filter(|_| origin != Origin::Client) {
            sent.continue_from(previous, arrived_ms);
        }

        let found = sent.observe(origin, arrived_ms, now_ms);
        if found == Some(Loop::Detected) && mem::take(&mut sent.pauses) >= PAUSES_MAX {
            if self.looping_until_ms.len() >= GENERATION_SIZE {
                self.looping_until_ms.clear();
            }
            self.looping_until_ms.insert(topic, now_ms + VERDICT_VALIDITY_MS);
        }

        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START_MS: u64 = 1_000_000;

    /// Returns the first copy that is stopped. `next` maps a copy's arrival and departure to the next arrival.
    fn first_stopped(changes_payload: bool, next: impl Fn(u64, u64) -> u64) -> Option<u32> {
        let mut sent = Sent::default();
        let mut arrived = START_MS;
        let mut now = START_MS;
        (0..1_000).find(|_| {
            now = now.max(arrived);
            if changes_payload {
                let previous = mem::take(&mut sent);
                sent.continue_from(previous, arrived);
            }

            let mut found = sent.observe(Origin::Broker, arrived, now);
            while found == Some(Loop::Paused) {
                now += 100;
                found = sent.observe(Origin::Broker, arrived, now);
            }

            arrived = next(arrived, now);
            found == Some(Loop::Detected)
        })
    }

    #[test]
    fn a_loop_is_stopped_and_a_repeating_device_is_not() {
        for changes_payload in [false, true] {
            assert_eq!(first_stopped(changes_payload, |_, left| left + 20), Some(18));
            for period in [5, 20, 499, 500, 2_000] {
                assert_eq!(first_stopped(changes_payload, |arrived, _| arrived + period), None, "{period}");
            }
        }
    }

    #[test]
    fn each_message_of_a_local_client_returns_only_once() {
        let mut sent = Sent::default();
        for now in [START_MS, START_MS + 10] {
            assert_eq!(sent.observe(Origin::Client, now, now), None);
        }
        let found = [5, 15, 25].map(|delay| sent.observe(Origin::Broker, START_MS + delay, START_MS + 30));
        assert_eq!(found, [Some(Loop::Detected), Some(Loop::Detected), None]);
    }
}
