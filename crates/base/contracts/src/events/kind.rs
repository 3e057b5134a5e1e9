//! The kinds of events that come from the feeds, and the topics that carry events.

use crate::alert_change_of;
use rollcall_fleets::AlertChange;
use rollcall_presence::{FeedEntry, Transition};

/// Returns true if the topic or filter is one of events. Alerts have a root of their own, so that the subscribers of
/// `$events/#` need not parse them.
#[must_use]
pub fn is_event_topic(topic: &str) -> bool {
    topic.starts_with("$events/") || topic.starts_with("$rollcall-alerts/")
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum EventKind {
    Connected,
    Disconnected,
    AlertRaised,
    AlertCleared,
}

impl EventKind {
    /// In the order of declaration, so that `kind as usize` is an index.
    pub const ALL: [EventKind; 4] =
        [EventKind::Connected, EventKind::Disconnected, EventKind::AlertRaised, EventKind::AlertCleared];

    /// Returns `None` for a will, which is no event.
    #[must_use]
    pub fn of(entry: &FeedEntry) -> Option<EventKind> {
        match entry.transition {
            Transition::Connected => Some(EventKind::Connected),
            Transition::Disconnected(_) => Some(EventKind::Disconnected),
            Transition::Alert(_) => alert_change_of(entry).as_ref().map(EventKind::of_alert),
            Transition::WillDue(_) | Transition::WillReissued(_) => None,
        }
    }

    #[must_use]
    pub fn of_alert(change: &AlertChange) -> EventKind {
        if change.cleared.is_some() { EventKind::AlertCleared } else { EventKind::AlertRaised }
    }

    #[must_use]
    pub fn is_alert(self) -> bool {
        matches!(self, EventKind::AlertRaised | EventKind::AlertCleared)
    }

    /// Returns the value of the JSON field `event`.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            EventKind::Connected => "client.connected",
            EventKind::Disconnected => "client.disconnected",
            EventKind::AlertRaised => "alert.raised",
            EventKind::AlertCleared => "alert.cleared",
        }
    }

    /// Returns the MQTT topic of the event.
    #[must_use]
    pub fn topic(self) -> &'static str {
        match self {
            EventKind::Connected => "$events/client_connected",
            EventKind::Disconnected => "$events/client_disconnected",
            EventKind::AlertRaised => "$rollcall-alerts/raised",
            EventKind::AlertCleared => "$rollcall-alerts/cleared",
        }
    }
}
