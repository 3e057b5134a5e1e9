//! Detects messages that the other broker returns through its own MQTT 3 bridge, which removes `rollcall-via`.
//!
//! Only its content and timing show that a message has returned. A device may repeat itself, so a message is stopped
//! only if it also comes from a bridge at the other broker's address.

use rollcall_contracts::integration::{SinkRecord, VIA_MQTT_3_BRIDGE, VIA_PROPERTY};
use std::{
    collections::HashMap,
    hash::{BuildHasher as _, RandomState},
    mem,
    net::IpAddr,
};

/// How soon a bridge's copy of a local client's message counts as its return.
const RETURN_TIMEOUT_MS: u64 = 2_000;
/// A message that came from a bridge in the first place must return this fast and this often.
const ROUND_TIMEOUT_MS: u64 = 500;
const ROUNDS_MAX: u8 = 16;
/// Between this many and twice as many of the last messages are remembered.
const GENERATION_SIZE: usize = 8_192;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Loop {
    Detected,
    /// The bridge has another address, which may be the result of NAT.
    Suspected,
}

#[derive(Clone, Copy)]
struct Sent {
    at_ms: u64,
    is_from_bridge: bool,
    rounds: u8,
}

#[derive(Default)]
pub(super) struct LoopDetector {
    pub(super) broker_addresses: Vec<IpAddr>,
    hasher: RandomState,
    newer: HashMap<u64, Sent>,
    older: HashMap<u64, Sent>,
}

pub(super) fn is_from_bridge(record: &SinkRecord) -> bool {
    record.record.message.properties.user.iter().any(|(name, value)| name == VIA_PROPERTY && value == VIA_MQTT_3_BRIDGE)
}

impl LoopDetector {
    /// Checks a record that is about to be sent, and remembers it.
    pub(super) fn observe(&mut self, record: &SinkRecord, now_ms: u64) -> Option<Loop> {
        let content = self.hasher.hash_one((&record.topic, &record.record.message.payload));
        let mut sent = Sent { at_ms: now_ms, is_from_bridge: is_from_bridge(record), rounds: 0 };
        let mut found = None;
        if sent.is_from_bridge
            && let Some(previous) = self.newer.get(&content).or(self.older.get(&content))
        {
            let address = record.record.address.parse::<IpAddr>();
            let is_from_broker = address.is_ok_and(|address| self.broker_addresses.contains(&address.to_canonical()));
            sent.rounds = match record.record.id.unix_ms().checked_sub(previous.at_ms) {
                Some(..RETURN_TIMEOUT_MS) if is_from_broker && !previous.is_from_bridge => return Some(Loop::Detected),
                Some(..ROUND_TIMEOUT_MS) => previous.rounds + 1,
                Some(_) => 0,
                // It arrived before the previous copy left, so it is not that copy.
                None => previous.rounds,
            };
            if sent.rounds == ROUNDS_MAX {
                (sent.rounds, found) = (0, Some(if is_from_broker { Loop::Detected } else { Loop::Suspected }));
            }
        }
        if self.newer.len() >= GENERATION_SIZE {
            self.older = mem::take(&mut self.newer);
        }
        self.newer.insert(content, sent);
        found
    }
}
