//! The simulated network: packets on their way between nodes, and what may happen to them there.
//!
//! It is harsher than the mesh that it stands for: packets overtake each other, except stream batches, and each one may
//! be lost by itself. A packet's delay is drawn from its own content and time, not from a common stream, so that it does
//! not depend on the order in which a node's tasks happened to send.
//!
//! What does not belong here: how a node calls and answers (`links`).

use crate::world::{
    chance::Chance,
    rules::{Action, Calls, Rule, Rules},
};
use bytes::Bytes;
use parking_lot::Mutex;
use rollcall_contracts::CallError;
use rollcall_proto::Kind;
use rollcall_types::{GroupId, NodeId};
use std::{
    collections::{BTreeMap, BTreeSet, hash_map::DefaultHasher},
    hash::{Hash as _, Hasher as _},
    mem::discriminant,
    sync::Arc,
};
use tokio::sync::mpsc::{Sender, error::TrySendError};

/// The longest that a late or doubled packet takes.
const LATE_US_MAX: u64 = 4_000_000;

/// What travels.
#[derive(Clone, Debug)]
pub(crate) struct Packet {
    pub(crate) from: NodeId,
    pub(crate) to: NodeId,
    pub(crate) call: CallHeader,
    pub(crate) body: Body,
}

/// Identifies the call that a request or a reply belongs to.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct CallHeader {
    /// Unique among the caller's calls.
    pub(crate) number: u64,
    pub(crate) kind: u32,
    pub(crate) group: u32,
}

impl CallHeader {
    /// Returns true if the payloads may contain stream or message ids, which the seed does not determine.
    fn has_random_ids(self) -> bool {
        use Kind::{InboxPropose, InboxRead, PointToPoint, SessionHandover, Stream};
        matches!(Kind::from_number(self.kind), Some(InboxPropose | InboxRead | PointToPoint | SessionHandover | Stream))
            || GroupId(self.group).as_inbox_group().is_some()
    }
}

#[derive(Clone, Debug)]
pub(crate) enum Body {
    Call {
        payload: Bytes,
        deadline_ms: u32,
    },
    Snapshot {
        head: Bytes,
        data: Bytes,
        deadline_ms: u32,
    },
    Answer(Result<Bytes, CallError>),
    /// The sender has closed its connections.
    Closed,
}

impl Packet {
    /// A number that depends on the content alone, not on the number of the call: two tasks that wake at once may call in
    /// either order.
    fn digest(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        (self.from, self.to).hash(&mut hasher);

        let CallHeader { kind, group, .. } = self.call;
        match &self.body {
            body if self.call.has_random_ids() => (kind, group, discriminant(body)).hash(&mut hasher),
            Body::Call { payload, .. } => (0, kind, group, payload).hash(&mut hasher),
            Body::Snapshot { head, data, .. } => (1, group, head, data).hash(&mut hasher),
            Body::Closed => {}
            Body::Answer(Ok(bytes)) => (2, bytes).hash(&mut hasher),
            Body::Answer(Err(error)) => (3, error.to_string()).hash(&mut hasher),
        }

        hasher.finish()
    }
}

/// What becomes of packets in one direction of one link.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Cut {
    /// They are lost.
    Drops,
    /// They are kept, and arrive when the cut heals.
    Holds,
    /// They take so many milliseconds longer.
    Delays(u64),
}

/// How the network treats packets on links that are not cut.
#[derive(Clone, Copy, Debug)]
pub struct Weather {
    /// Shortest way, in microseconds.
    pub delay_min_us: u64,
    /// Longest way, in microseconds.
    pub delay_max_us: u64,
    /// Packets lost, of a thousand.
    pub lost_per_mille: u64,
    /// Packets that come up to seconds late, of a thousand.
    pub late_per_mille: u64,
    /// Packets that come once more, as late, of a thousand.
    pub doubled_per_mille: u64,
}

impl Weather {
    /// A local network.
    pub const FAIR: Weather =
        Weather { delay_min_us: 200, delay_max_us: 2_000, lost_per_mille: 0, late_per_mille: 0, doubled_per_mille: 0 };
    /// Slow, uneven, and losing some.
    pub const FOUL: Weather = Weather { delay_max_us: 60_000, lost_per_mille: 20, ..Weather::FAIR };
}

/// All links. Shared by the nodes and the world.
#[derive(Clone)]
pub(crate) struct Network {
    state: Arc<Mutex<State>>,
}

struct State {
    seed: u64,
    now_us: u64,
    weather: Weather,
    cuts: BTreeMap<(NodeId, NodeId), Cut>,
    /// By time of arrival; the rest of the key makes an order that does not depend on who sent first.
    under_way: BTreeMap<(u64, u64, u64), Packet>,
    held: Vec<Packet>,
    rules: Rules,
    /// The arrival time of each link's latest stream batch.
    last_batch_us: BTreeMap<(NodeId, NodeId), u64>,
    sent: u64,
    inboxes: BTreeMap<NodeId, Sender<Packet>>,
    trace: DefaultHasher,
    delivered: u64,
}

impl Network {
    pub(crate) fn new(seed: u64) -> Self {
        let state = State {
            seed,
            now_us: 0,
            weather: Weather::FAIR,
            cuts: BTreeMap::new(),
            under_way: BTreeMap::new(),
            held: Vec::new(),
            rules: Rules::default(),
            last_batch_us: BTreeMap::new(),
            sent: 0,
            inboxes: BTreeMap::new(),
            trace: DefaultHasher::new(),
            delivered: 0,
        };

        Network { state: Arc::new(Mutex::new(state)) }
    }

    /// A process of the node listens from now on.
    pub(crate) fn listen(&self, node: NodeId, inbox: Sender<Packet>) {
        self.state.lock().inboxes.insert(node, inbox);
    }

    /// The node's process is gone.
    pub(crate) fn gone(&self, node: NodeId) {
        self.state.lock().inboxes.remove(&node);
    }

    /// The others learn that the node's process has exited, as they would not of a machine without power.
    pub(crate) fn close(&self, from: NodeId) {
        let peers: Vec<NodeId> = self.state.lock().inboxes.keys().copied().collect();
        peers
            .into_iter()
            .for_each(|to| self.send(Packet { from, to, call: CallHeader::default(), body: Body::Closed }));
    }

    pub(crate) fn send(&self, packet: Packet) {
        self.state.lock().send(packet);
    }

    /// Delivers what has arrived by now.
    pub(crate) fn advance(&self, now_us: u64) {
        let mut state = self.state.lock();
        state.now_us = now_us;
        while let Some(first) = state.under_way.first_entry()
            && first.key().0 <= now_us
        {
            let (key, packet) = first.remove_entry();
            state.arrive(key.1, packet);
        }
    }

    pub(crate) fn set_weather(&self, weather: Weather) {
        self.state.lock().weather = weather;
    }

    pub(crate) fn cut(&self, from: NodeId, to: NodeId, cut: Cut) {
        self.state.lock().cuts.insert((from, to), cut);
    }

    pub(crate) fn add_rule(&self, calls: Calls, action: Action) -> Rule {
        self.state.lock().rules.add(calls, action)
    }

    pub(crate) fn release(&self, rule: Rule) {
        let mut state = self.state.lock();
        state.rules.release(rule).into_iter().for_each(|packet| state.send(packet));
    }

    pub(crate) fn matched(&self, rule: Rule) -> u64 {
        self.state.lock().rules.matched(rule)
    }

    /// Ends the cuts of these links, or all.
    pub(crate) fn heal(&self, links: Option<&BTreeSet<(NodeId, NodeId)>>) {
        let mut state = self.state.lock();
        state.cuts.retain(|link, _| links.is_some_and(|links| !links.contains(link)));
        for packet in std::mem::take(&mut state.held) {
            state.send(packet);
        }
    }

    /// Returns the time until all stream batches in flight have arrived. A late batch blocks its stream until then.
    pub(crate) fn ms_until_batches_arrive(&self) -> u64 {
        let state = self.state.lock();
        let last_us = state.last_batch_us.values().copied().max().unwrap_or(0);

        last_us.saturating_sub(state.now_us).div_ceil(1000)
    }

    /// A number that depends on every delivery so far, and how many there were.
    pub(crate) fn trace(&self) -> (u64, u64) {
        let state = self.state.lock();
        (state.trace.finish(), state.delivered)
    }
}

impl State {
    fn send(&mut self, packet: Packet) {
        let Some(packet) = self.rules.apply(packet) else { return };
        let digest = packet.digest();
        let mut chance = Chance::new(self.seed, &[self.now_us, digest]);
        if chance.below(1000) < self.weather.lost_per_mille {
            return;
        }

        match self.cuts.get(&(packet.from, packet.to)) {
            Some(Cut::Drops) => {}
            Some(Cut::Holds) => self.held.push(packet),
            cut => {
                let late_us = if let Some(Cut::Delays(ms)) = cut { ms * 1000 } else { 0 };
                let mut delay = late_us + chance.between(self.weather.delay_min_us, self.weather.delay_max_us);
                self.sent += 1;

                if chance.per_mille(self.weather.late_per_mille) {
                    delay += chance.below(LATE_US_MAX);
                }

                if packet.call.kind == Kind::Stream as u32 && matches!(packet.body, Body::Call { .. }) {
                    // Streams rely on the mesh, which keeps their batches in order and never repeats a call.
                    let last_us = self.last_batch_us.entry((packet.from, packet.to)).or_default();
                    *last_us = (self.now_us + delay).max(*last_us);
                    delay = *last_us - self.now_us;
                } else if chance.per_mille(self.weather.doubled_per_mille) {
                    let again = delay + chance.between(1, LATE_US_MAX);
                    self.under_way.insert((self.now_us + again, digest, self.sent), packet.clone());
                }

                self.under_way.insert((self.now_us + delay, digest, self.sent), packet);
            }
        }
    }

    fn arrive(&mut self, digest: u64, packet: Packet) {
        match self.cuts.get(&(packet.from, packet.to)) {
            Some(Cut::Drops) => return,
            Some(Cut::Holds) => return self.held.push(packet),
            Some(Cut::Delays(_)) | None => {}
        }

        (self.now_us, digest).hash(&mut self.trace);
        self.delivered += 1;

        let refused = match self.inboxes.get(&packet.to) {
            Some(inbox) => match inbox.try_send(packet) {
                Ok(()) | Err(TrySendError::Full(_)) => None,
                Err(TrySendError::Closed(packet)) => Some(packet),
            },
            None => Some(packet),
        };

        // Nobody listens: the caller hears so, as it would from the machine of a process that is gone.
        if let Some(Packet { from, to, call, body: Body::Call { .. } | Body::Snapshot { .. } }) = refused {
            let error = CallError::Unreachable("connection refused".to_owned());
            self.send(Packet { from: to, to: from, call, body: Body::Answer(Err(error)) });
        }
    }
}
