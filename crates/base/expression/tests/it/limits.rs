//! The limits on length, depth and work.

use crate::{AllText, passes};
use rollcall_expression::{Condition, DEPTH_MAX, TEXT_BYTES_MAX};

const MEBIBYTE: usize = 1_024 * 1_024;

#[test]
fn the_length_limit_counts_bytes() {
    let longest = format!("{:<TEXT_BYTES_MAX$}", "TRUE");
    assert!(passes(&longest, &AllText("")));
    let error = Condition::parse(&format!("{longest} ")).unwrap_err();
    assert!(error.problem.contains(&TEXT_BYTES_MAX.to_string()), "{error}");
    assert_eq!(Condition::parse(&format!("a{}", "é".repeat(2_048))).unwrap_err().position, 2_049);
}

#[test]
fn every_kind_of_nesting_is_limited() {
    for (open, close) in [("(", ")"), ("NOT ", ""), ("LOWER(", ")"), ("a IN (", ")"), ("CASE WHEN ", " THEN a END")] {
        let nested = |depth: usize| format!("{}a{}", open.repeat(depth), close.repeat(depth));
        assert!(passes(&nested(DEPTH_MAX), &AllText("true")), "{open}");
        for text in [nested(DEPTH_MAX + 1), open.repeat(TEXT_BYTES_MAX / open.len())] {
            let error = Condition::parse(&text).unwrap_err();
            assert!(error.problem.contains(&format!("{DEPTH_MAX} levels")), "{open}: {error}");
        }
    }
}

#[test]
fn long_chains_and_lists_do_not_count_as_nesting() {
    assert!(passes(&format!("{}a=1", "a=0 OR ".repeat(580)), &AllText("1")));
    assert!(passes(&format!("{}a=1", "(a=1)AND ".repeat(450)), &AllText("1")));
    assert!(passes(&format!("a IN ({}1)", "0,".repeat(2_000)), &AllText("1")));
}

#[test]
fn a_plain_search_of_a_large_text_is_within_the_budget() {
    let large = format!("{}needle", "ne hay, ".repeat(MEBIBYTE / 8));
    for condition in ["a LIKE '%needle%'", "a NOT LIKE '%x%'", "UPPER(a) LIKE '%NEEDLE'", "a LIKE '%_dle'"] {
        assert!(passes(condition, &AllText(&large)), "{condition}");
    }
    assert!(passes(&format!("a NOT LIKE '%{}2'", "1".repeat(2_000)), &AllText(&"1".repeat(MEBIBYTE))));
}

#[test]
fn a_condition_over_the_budget_does_not_pass_even_if_negated() {
    let large = "1".repeat(MEBIBYTE);
    for costly in [
        format!("a LIKE '%1_{}2'", "1".repeat(2_000)),
        "a LIKE '%1_2%'".to_owned(),
        format!("{}a{} = ''", "UPPER(".repeat(20), ")".repeat(20)),
        format!("a IN ({}0)", "0,".repeat(1_000)),
        format!("{}FALSE", "a IS NULL OR ".repeat(200)),
    ] {
        let always = format!("COALESCE({costly}, TRUE) IS NOT NULL");
        assert!(passes(&always, &AllText("1")));
        assert!(!passes(&always, &AllText(&large)), "{always:.40}");
    }
}
