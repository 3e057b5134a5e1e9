//! Suggests the most similar known name for a misspelled one.

use strsim::osa_distance;

/// Minimum length for a string to count as a whole word of a name.
const WORD_BYTES_MIN: usize = 3;

/// Returns the candidate with the smallest edit distance to `given`, or `None` if all are too different. The first
/// candidate wins a tie.
pub fn nearest<'a>(given: &str, candidates: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let mut best: Option<(usize, &str)> = None;
    for candidate in candidates {
        let distance = if is_truncation_of(given, candidate) { 1 } else { osa_distance(given, candidate) };
        if best.is_none_or(|(smallest, _)| distance < smallest) {
            best = Some((distance, candidate));
        }
    }

    let (distance, candidate) = best?;
    (distance <= candidate.chars().count().max(given.chars().count()).div_ceil(2)).then_some(candidate)
}

/// Returns `; did you mean …?`, or an empty string if no candidate is similar.
pub(crate) fn suggestion<'a>(given: &str, candidates: impl IntoIterator<Item = &'a str>) -> String {
    nearest(given, candidates).map(|name| format!("; did you mean {name}?")).unwrap_or_default()
}

/// Returns true if `given` is `candidate` without its first or last words (`lease` for `lease_ms`). Such a match ranks
/// above misspellings of other names.
fn is_truncation_of(given: &str, candidate: &str) -> bool {
    let more = |rest: &str| rest.starts_with('_') || rest.ends_with('_');
    given.len() >= WORD_BYTES_MIN
        && (candidate.strip_prefix(given).is_some_and(more) || candidate.strip_suffix(given).is_some_and(more))
}

#[cfg(test)]
mod tests {
    use super::{nearest, osa_distance};

    #[test]
    fn a_swap_an_insertion_and_a_replacement_cost_one_each() {
        for (from, to, expected) in [
            ("", "", 0),
            ("", "ab", 2),
            ("lease", "lease", 0),
            ("laese", "lease", 1),
            ("leases", "lease", 1),
            ("lxase", "lease", 1),
        ] {
            assert_eq!(osa_distance(from, to), expected, "{from} {to}");
            assert_eq!(osa_distance(to, from), expected, "{to} {from}");
        }
    }

    #[test]
    fn a_name_that_is_far_from_everything_gets_no_suggestion() {
        assert_eq!(nearest("lease_sm", ["replicas", "lease_ms"]), Some("lease_ms"));
        assert_eq!(nearest("zzzzzzzz", ["replicas", "lease_ms"]), None);
        assert_eq!(nearest("x", []), None);
    }

    #[test]
    fn a_truncated_name_suggests_the_full_name() {
        assert_eq!(nearest("lease", ["name", "lease_ms"]), Some("lease_ms"));
        assert_eq!(nearest("timeout_ms", ["lease_ms", "connect_timeout_ms"]), Some("connect_timeout_ms"));
    }
}
