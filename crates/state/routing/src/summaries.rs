//! Route summaries: wildcard filters that a node announces in place of the many subscriptions that they cover.

use rollcall_types::split_shared;

/// Returns the first summary that covers a filter, or else the filter. A shared subscription is never summarized,
/// because the publisher's node selects its member.
#[must_use]
pub fn announced_filter<'a>(summaries: &'a [String], filter: &'a str) -> &'a str {
    let summary = summaries.iter().find(|summary| covers(summary, filter) && split_shared(filter).is_none());
    summary.map_or(filter, String::as_str)
}

/// Returns true only if `summary` matches every topic that `filter` matches.
fn covers(summary: &str, filter: &str) -> bool {
    // A leading wildcard matches no topic that starts with `$` (MQTT 5.0, 4.7.2).
    if filter.starts_with('$') && summary.starts_with(['+', '#']) {
        return false;
    }

    let mut levels = filter.split('/');
    for wanted in summary.split('/') {
        match (wanted, levels.next()) {
            ("#", _) => return true,
            (_, None | Some("#")) => return false,
            (_, Some(level)) if wanted != "+" && wanted != level => return false,
            _ => {}
        }
    }

    levels.next().is_none()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{check_topic_filter, filter_matches};

    fn paths(levels: &[&str]) -> Vec<String> {
        let mut all: Vec<String> = levels.iter().map(|level| (*level).to_owned()).collect();
        for _ in 0..2 {
            let longer: Vec<_> =
                all.iter().flat_map(|path| levels.iter().map(move |level| format!("{path}/{level}"))).collect();
            all.extend(longer);
        }

        all.sort();
        all.dedup();
        all
    }

    #[test]
    fn a_summary_matches_every_topic_of_the_filters_it_replaces() {
        let mut filters = paths(&["a", "", "$s", "+", "#"]);
        filters.retain(|filter| check_topic_filter(filter).is_ok());

        let topics = paths(&["a", "b", "", "$s"]);
        for (summary, filter) in filters.iter().flat_map(|one| filters.iter().map(move |other| (one, other))) {
            if covers(summary, filter) {
                let lost = topics.iter().find(|topic| filter_matches(filter, topic) && !filter_matches(summary, topic));
                assert_eq!(lost, None, "{summary} replaces {filter}");
            }
        }
    }

    #[test]
    fn only_covered_filters_that_are_not_shared_are_replaced() {
        let summaries = ["cmd/+".to_owned(), "+/ota/#".to_owned(), "$share/#".to_owned()];
        let announced = ["cmd/d1", "cmd/+", "d1/ota", "d1/ota/+/#", "cmd/#", "cmd/d1/x", "$share/g/cmd/d1"]
            .map(|filter| announced_filter(&summaries, filter));
        assert_eq!(announced, ["cmd/+", "cmd/+", "+/ota/#", "+/ota/#", "cmd/#", "cmd/d1/x", "$share/g/cmd/d1"]);
    }
}
