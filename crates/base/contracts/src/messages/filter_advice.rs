//! Recognizes valid topic filters that have a meaning in other brokers, but receive nothing here.

use crate::events::schema::EVENTS;
use rollcall_routing::filter_matches;
use rollcall_types::split_shared;

/// The levels after `$SYS/broker/` that have values.
const SYSTEM_GROUPS: &[&str] = &[
    "bytes",
    "clients",
    "load",
    "messages",
    "publish",
    "retained messages",
    "store",
    "subscriptions",
    "uptime",
    "version",
];

/// Returns why a filter does not receive what it appears to select, and what to use instead.
#[must_use]
pub fn filter_advice(filter: &str) -> Option<&'static str> {
    let filter = split_shared(filter).map_or(filter, |(_, filter)| filter);
    let mut levels = filter.strip_prefix('$')?.split('/');
    Some(match (levels.next()?, levels.next()?, levels.next()) {
        ("queue" | "oshare", ..) => {
            "this prefix is an ordinary topic level here; for a shared subscription, use $share/GROUP/FILTER"
        }
        ("exclusive" | "local" | "delayed", ..) => {
            "this prefix is an ordinary topic level here; remove it to receive the topics after it"
        }
        ("SYS", "#", _) | ("SYS", "broker" | "+", Some("+" | "#")) => return None,
        ("SYS", "broker" | "+", Some(group)) if SYSTEM_GROUPS.contains(&group) => return None,
        ("SYS", ..) => {
            "there is no such $SYS topic; use $events/client_connected and $events/client_disconnected for clients, \
             and $SYS/broker/# for statistics"
        }
        ("events", ..) if !EVENTS.iter().any(|event| filter_matches(filter, event.topic)) => {
            "there is no such event; use a topic such as $events/client_connected, or $events/# for all events"
        }
        ("rollcall-alerts", ..) if !EVENTS.iter().any(|event| filter_matches(filter, event.topic)) => {
            "there is no such alert topic; use $rollcall-alerts/raised, $rollcall-alerts/cleared or $rollcall-alerts/#"
        }
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_filters_that_receive_nothing_get_advice() {
        let silent = "$queue/a/# $exclusive/a $SYS/brokers $share/g/$SYS/brokers/# $SYS/broker/log/# $events/client/+";
        silent.split(' ').for_each(|filter| assert!(filter_advice(filter).is_some(), "{filter}"));
        assert!(filter_advice("$rollcall-alerts/trucks/#").is_some() && filter_advice("$rollcall-alerts/+").is_none());
        let working = "# queue/a $aws/a $share/queue/a $SYS/# $SYS/+/uptime $SYS/broker/# $events/+ $events/gap";
        working.split(' ').for_each(|filter| assert_eq!(filter_advice(filter), None, "{filter}"));
    }
}
