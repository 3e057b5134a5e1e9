//! Decides whether two filters match a common topic.

use crate::matching::is_dollar_topic;

/// Takes the levels of two valid filters.
pub(crate) fn overlaps(left: &[&str], right: &[&str]) -> bool {
    let is_hidden = |levels: &[&str]| levels.first().copied().is_some_and(is_dollar_topic);
    if is_hidden(left) != is_hidden(right) {
        return false;
    }

    let mut left = left.iter().copied();
    let mut right = right.iter().copied();
    loop {
        match (left.next(), right.next()) {
            (Some("#"), _) | (_, Some("#")) | (None, None) => return true,
            (Some(one), Some(other)) if one == other || one == "+" || other == "+" => {}
            _ => return false,
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::SubscriptionTable;

    #[test]
    fn filters_overlap_if_they_match_a_common_topic() {
        for (one, other, expected) in [
            ("a/#", "a", true),
            ("a/+/c", "+/b/#", true),
            ("$a/#", "$a/+", true),
            ("a/+", "a/b/c", false),
            ("a/#", "b/#", false),
            ("#", "$a/#", false),
        ] {
            for (stored, wanted) in [(one, other), (other, one)] {
                let mut table = SubscriptionTable::<u8, ()>::new();
                let filters = [wanted.to_owned()];
                table.add(1, stored, ());
                assert_eq!(table.any_overlapping(&filters, |_| true), expected, "{stored} and {wanted}");
                assert!(!table.any_overlapping(&filters, |session| *session == 2));
            }
        }
    }
}
