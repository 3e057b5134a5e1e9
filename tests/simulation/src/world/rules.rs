//! Rules that hold, lose or count selected calls between nodes.

use crate::world::network::{Body, Packet};
use rollcall_proto::Kind;

type PayloadTest = Box<dyn Fn(&[u8]) -> bool + Send>;

/// Selects calls between nodes, or their replies.
#[derive(Default)]
#[must_use]
pub struct Calls {
    kind: Option<u32>,
    group: Option<u32>,
    caller: Option<u64>,
    callee: Option<u64>,
    replies: bool,
    payload_tests: Vec<PayloadTest>,
}

impl Calls {
    pub fn any() -> Self {
        Calls::default()
    }

    pub fn of(kind: Kind) -> Self {
        Calls { kind: Some(kind as u32), ..Calls::default() }
    }

    pub fn from(self, caller: u64) -> Self {
        Calls { caller: Some(caller), ..self }
    }

    pub fn to(self, callee: u64) -> Self {
        Calls { callee: Some(callee), ..self }
    }

    pub fn group(self, group: u32) -> Self {
        Calls { group: Some(group), ..self }
    }

    /// Selects the replies instead of the requests. [`Calls::from`] still names the caller.
    pub fn replies(self) -> Self {
        Calls { replies: true, ..self }
    }

    /// Selects only payloads that contain this text, which must not be empty.
    pub fn containing(self, text: &str) -> Self {
        let text = text.to_owned();
        self.matching(move |payload| payload.windows(text.len()).any(|part| part == text.as_bytes()))
    }

    pub fn matching(mut self, test: impl Fn(&[u8]) -> bool + Send + 'static) -> Self {
        self.payload_tests.push(Box::new(test));
        self
    }

    fn selects(&self, packet: &Packet) -> bool {
        let (caller, callee, payload) = match &packet.body {
            Body::Call { payload, .. } if !self.replies => (packet.from, packet.to, &payload[..]),
            Body::Answer(reply) if self.replies => (packet.to, packet.from, reply.as_deref().unwrap_or_default()),
            _ => return false,
        };

        self.kind.is_none_or(|kind| kind == packet.call.kind)
            && self.group.is_none_or(|group| group == packet.call.group)
            && self.caller.is_none_or(|node| node == caller.0)
            && self.callee.is_none_or(|node| node == callee.0)
            && self.payload_tests.iter().all(|test| test(payload))
    }
}

/// Identifies a rule of the network.
#[derive(Clone, Copy, Debug)]
pub struct Rule(usize);

#[derive(Clone, Copy)]
pub(crate) enum Action {
    Hold,
    Lose,
    Count,
}

struct Entry {
    calls: Calls,
    /// `None` once the rule is released.
    action: Option<Action>,
    matched: u64,
    held: Vec<Packet>,
}

/// All rules, in the order in which they apply.
#[derive(Default)]
pub(crate) struct Rules(Vec<Entry>);

impl Rules {
    pub(crate) fn add(&mut self, calls: Calls, action: Action) -> Rule {
        self.0.push(Entry { calls, action: Some(action), matched: 0, held: Vec::new() });
        Rule(self.0.len() - 1)
    }

    /// Ends a rule and returns the packets that it held.
    pub(crate) fn release(&mut self, rule: Rule) -> Vec<Packet> {
        self.0[rule.0].action = None;
        std::mem::take(&mut self.0[rule.0].held)
    }

    pub(crate) fn matched(&self, rule: Rule) -> u64 {
        self.0[rule.0].matched
    }

    /// Returns the packet unless a rule holds or loses it.
    pub(crate) fn apply(&mut self, packet: Packet) -> Option<Packet> {
        for entry in &mut self.0 {
            let Some(action) = entry.action.filter(|_| entry.calls.selects(&packet)) else { continue };
            entry.matched += 1;
            match action {
                Action::Hold => entry.held.push(packet),
                Action::Lose => {}
                Action::Count => continue,
            }

            return None;
        }

        Some(packet)
    }
}
