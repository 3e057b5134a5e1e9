//! The public JSON format of alarm events.

use crate::ActiveAlarm;
use serde::Serialize;

const INTEGRATION_ALARMS: [&str; 5] = ["sink_", "source_", "rule_", "status_table_", "event_export_"];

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

        // The permission to read events does not include payloads. A quoted error follows the first colon.
        let mut alarm = self.alarm.clone();
        if alarm.may_quote_payload()
            && let Some((summary, _cause)) = self.alarm.message.split_once(": ")
        {
            alarm.message = format!("{summary}: see `rollcall alarms`");
        }

        // Serializing plain values cannot fail.
        serde_json::to_string(&Fields { event, alarm: &alarm, timestamp: self.at_ms }).unwrap_or_default()
    }
}

impl ActiveAlarm {
    /// Returns true for the alarms that quote errors of data integration, which in turn may quote a message.
    #[must_use]
    pub fn may_quote_payload(&self) -> bool {
        INTEGRATION_ALARMS.iter().any(|prefix| self.name.starts_with(prefix))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_omits_the_error_of_a_sink_but_not_the_cause_of_another_alarm() {
        let json = |name: &str| {
            let alarm = ActiveAlarm {
                name: name.to_owned(),
                subject: "out".to_owned(),
                node: None,
                severity: "warning".to_owned(),
                not_ready: false,
                message: "out is failing: 500: bad value".to_owned(),
                since: 0,
            };
            AlarmEvent { is_raised: true, alarm, at_ms: 0 }.to_json()
        };

        assert!(json("sink_failing").contains(r#""out is failing: see `rollcall alarms`""#));
        assert!(json("node_down").contains("bad value"));
    }
}
