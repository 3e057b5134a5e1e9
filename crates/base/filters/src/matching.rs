//! Matches one filter against one topic, following the specification literally. Tests use it as the reference for the
//! subscription table.

/// Returns true if a valid, non-shared filter matches a valid topic name (MQTT 5.0, 4.7).
#[must_use]
pub fn filter_matches(filter: &str, topic: &str) -> bool {
    if is_dollar_topic(topic) && filter.starts_with(['+', '#']) {
        return false; // MQTT-4.7.2-1
    }

    let mut topic_levels = topic.split('/');
    for level in filter.split('/') {
        if level == "#" {
            return true; // `#` includes the parent level: "a/#" matches "a"
        }

        match topic_levels.next() {
            Some(topic_level) if level == "+" || level == topic_level => {}
            _ => return false,
        }
    }

    topic_levels.next().is_none()
}

/// Topics beginning with `$` are hidden from filters that begin with a wildcard (MQTT-4.7.2-1).
pub(crate) fn is_dollar_topic(topic: &str) -> bool {
    topic.starts_with('$')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn matching_follows_the_specification_examples() {
        for (filter, topic, matches) in [
            ("sport/tennis/player1/#", "sport/tennis/player1", true),
            ("sport/tennis/player1/#", "sport/tennis/player1/ranking", true),
            ("sport/tennis/player1/#", "sport/tennis/player1/score/wimbledon", true),
            ("sport/#", "sport", true),
            ("#", "a/b", true),
            ("sport/tennis/+", "sport/tennis/player1", true),
            ("sport/tennis/+", "sport/tennis/player1/ranking", false),
            ("sport/+", "sport", false),
            ("sport/+", "sport/", true),
            ("+/+", "/finance", true),
            ("/+", "/finance", true),
            ("+", "/finance", false),
            ("#", "$SYS/x", false),
            ("+/monitor/Clients", "$SYS/monitor/Clients", false),
            ("$SYS/#", "$SYS/x", true),
            ("$SYS/monitor/+", "$SYS/monitor/Clients", true),
            ("a/#", "ab", false),
            ("A", "a", false),
            ("a", "/a", false),
        ] {
            assert_eq!(filter_matches(filter, topic), matches, "{filter} against {topic}");
        }
    }
}
