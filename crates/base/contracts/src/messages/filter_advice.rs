//! Recognizes valid topic filters that have a meaning in other brokers, but receive nothing here.

use crate::events::schema::EVENTS;
use rollcall_routing::filter_matches;
use rollcall_types::split_shared;

const NO_EVENT: &str =
    "there is no such event; use a topic such as $events/client_connected, or $events/# for all events";
const NO_ALERT: &str =
    "there is no such alert topic; use $rollcall-alerts/raised, $rollcall-alerts/cleared or $rollcall-alerts/#";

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
    let root = levels.next()?;
    let Some(second) = levels.next() else { return root_advice(root) };

    Some(match (root, second, levels.next()) {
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
        ("events", ..) if !EVENTS.iter().any(|event| filter_matches(filter, event.topic)) => NO_EVENT,
        ("rollcall-alerts", ..) if !EVENTS.iter().any(|event| filter_matches(filter, event.topic)) => NO_ALERT,
        ("events" | "rollcall-alerts" | "share", ..) => return None,
        // Some device platforms have their own topics under `$sys/`.
        (_, "broker" | "brokers", _) if root.eq_ignore_ascii_case("SYS") => "topics are case-sensitive; use $SYS",
        _ => return root_advice(root),
    })
}

/// Recognizes a first level that is misspelt, or is the only level. `root` lacks its `$`.
fn root_advice(root: &str) -> Option<&'static str> {
    let root = root.to_ascii_lowercase();

    if root.starts_with("rollcall") || is_near(&root, "rollcall-alerts") || is_near(&root, "alerts") {
        Some(NO_ALERT)
    } else if is_near(&root, "events") {
        Some(NO_EVENT)
    } else if is_near(&root, "share") {
        Some("this is not a shared subscription; use $share/GROUP/FILTER")
    } else {
        None
    }
}

/// Returns true if at most one character is missing, added or changed, or two neighbours are swapped.
fn is_near(text: &str, word: &str) -> bool {
    let same = text.bytes().zip(word.bytes()).take_while(|(one, other)| one == other).count();

    match (&text.as_bytes()[same..], &word.as_bytes()[same..]) {
        ([a, b, rest @ ..], [c, d, other @ ..]) if (a, b) == (d, c) && rest == other => true,
        ([], rest) | (rest, []) => rest.len() <= 1,
        (text, word) => text[1..] == word[1..] || text[1..] == *word || *text == word[1..],
    }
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

    #[test]
    fn a_misspelt_first_level_gets_advice() {
        for filter in
            ["$rollcall-alert/#", "$rolcall-alerts/raised", "$rollcall/alerts/#", "$alerts/#", "$rollcall-alerts"]
        {
            assert_eq!(filter_advice(filter), Some(NO_ALERT), "{filter}");
        }

        for filter in ["$event/#", "$Events/gap", "$evnets/#", "$share/g/$eventss/#", "$events"] {
            assert_eq!(filter_advice(filter), Some(NO_EVENT), "{filter}");
        }

        for filter in ["$shared/g/a", "$sys/broker/uptime"] {
            assert!(filter_advice(filter).is_some(), "{filter}");
        }

        for filter in ["$shadow/a", "$state", "$sys/product/device", "$", "$\u{e9}vents2/a", "event/#"] {
            assert_eq!(filter_advice(filter), None, "{filter}");
        }
    }
}
