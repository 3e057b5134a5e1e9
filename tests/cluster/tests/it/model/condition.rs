//! The `$where` conditions of the model, and the message fields that they read. Each condition is also a Rust predicate, so
//! that the reference model does not depend on the broker's evaluator.

use super::history::Message;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Condition {
    Hot,
    Mild,
    Red,
    EvenPublisher,
}

impl Condition {
    pub(super) const ALL: [Condition; 4] = [Condition::Hot, Condition::Mild, Condition::Red, Condition::EvenPublisher];

    pub(super) fn text(self) -> &'static str {
        match self {
            Condition::Hot => "payload.temp > 30",
            Condition::Mild => "payload.temp >= 15 AND payload.temp < 45",
            Condition::Red => "color = 'red'",
            Condition::EvenPublisher => "clientid IN ('client-0', 'client-2', 'client-4', 'client-6', 'client-8')",
        }
    }

    pub(super) fn accepts(self, message: &Message) -> bool {
        match self {
            Condition::Hot => message.temp.is_some_and(|temp| temp > 30),
            Condition::Mild => message.temp.is_some_and(|temp| (15..45).contains(&temp)),
            Condition::Red => message.color == Some("red"),
            Condition::EvenPublisher => message.publisher.is_multiple_of(2),
        }
    }
}

/// The temperature of a client's reading with this number. 19 of 50 consecutive readings are [`Condition::Hot`].
pub(super) fn temp_of(reading: u32) -> u32 {
    reading * 17 % 50
}

pub(super) fn color_of(reading: u32) -> &'static str {
    if reading.is_multiple_of(3) { "blue" } else { "red" }
}
