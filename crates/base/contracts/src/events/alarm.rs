//! The public JSON format of alarm events.

use crate::ActiveAlarm;
use serde::Serialize;

/// Reports that an alarm was raised or cleared.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AlarmEvent {
    pub is_raised: bool,
    pub alarm: ActiveAlarm,
    /// When the change happened, as Unix time in milliseconds. A node without a lease publishes the event later.
    pub at_ms: u64,
}

#[derive(Serialize)]
struct Fields<'a> {
    event: &'static str,
    #[serde(flatten)]
    alarm: &'a ActiveAlarm,
    timestamp: u64,
}

impl AlarmEvent {
    #[must_use]
    pub fn topic(&self) -> &'static str {
        if self.is_raised { "$events/alarm_raised" } else { "$events/alarm_cleared" }
    }

    #[must_use]
    pub fn to_json(&self) -> String {
        let event = if self.is_raised { "alarm.raised" } else { "alarm.cleared" };
        // Serializing plain values cannot fail.
        serde_json::to_string(&Fields { event, alarm: &self.alarm, timestamp: self.at_ms }).unwrap_or_default()
    }
}
