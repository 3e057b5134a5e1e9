//! The results of conditions, especially where they differ from SQLite.

use crate::{AllText, Row, passes, text};
use rollcall_expression::{Condition, Value};

fn assert_results(row: &Row<'_>, expected: Option<bool>, conditions: &[&str]) {
    for condition in conditions {
        let result = (passes(condition, row), passes(&format!("NOT ({condition})"), row));
        assert_eq!(result, (expected == Some(true), expected == Some(false)), "{condition}");
    }
}

#[test]
fn a_missing_field_is_null_and_logic_has_three_values() {
    let row = Row(&[]);
    assert_results(&row, None, &["x", "x = x", "x != 1", "x AND TRUE", "x OR FALSE", "1 IN (2, x)", "x LIKE '%'"]);
    assert_results(&row, Some(true), &["x IS NULL", "x OR TRUE", "1 IN (x, 1)", "1 NOT BETWEEN 2 AND x"]);
    assert_results(&row, Some(false), &["x IS NOT NULL", "x AND FALSE", "CASE x WHEN x THEN TRUE ELSE FALSE END"]);
}

#[test]
fn text_compares_with_a_number_only_if_it_reads_as_one() {
    let row = Row(&[]);
    assert_results(&row, Some(true), &["'10' > 9", "9 < '10'", "'-1.5e1' = -15", "'007' IN (7)", "ABS('-2') = +2"]);
    assert_results(&row, Some(false), &["'10' > '9'", "'1.0' = '1'"]);
    assert_results(&row, None, &["'' = 0", "' 1' = 1", "'1x' = 1", "'inf' > 1", "'NaN' != 1", "'1e999' > 1"]);
}

#[test]
fn integers_compare_exactly_with_each_other_and_with_floats() {
    let row = Row(&[("max", Value::Integer(u64::MAX.into())), ("nan", Value::Float(f64::NAN))]);
    let exact = [
        "max = 18446744073709551615",
        "max > '18446744073709551614'",
        "max < 18446744073709551615.0",
        "9007199254740993 > 9007199254740992.0",
        "-9007199254740992.0 > -9007199254740993",
        "ABS(-9223372036854775808) = 9223372036854775808",
        "max < 1e300",
        "0 = -0.0",
        "0 < .5",
    ];

    assert_results(&row, Some(true), &exact);
    assert_results(&row, None, &["nan = nan", "nan != 1"]);
}

#[test]
fn booleans_compare_with_their_names_but_not_with_numbers() {
    let row = Row(&[("flag", text("True"))]);
    assert_results(&row, Some(true), &["flag", "flag = TRUE", "FALSE = 'false'", "FALSE < TRUE"]);
    assert_results(&row, None, &["TRUE = 1", "TRUE = 'yes'", "1 AND TRUE"]);
}

#[test]
fn an_object_is_not_null_and_compares_with_nothing() {
    let row = Row(&[("o", Value::Composite)]);
    assert_results(&row, Some(true), &["o IS NOT NULL"]);
    assert_results(&row, None, &["o = o", "o != 1", "COALESCE(o, 1) = 1", "LENGTH(o) > 0", "o LIKE '%'"]);
}

#[test]
fn text_operations_work_on_characters() {
    let conditions = ["'größe' LIKE 'gr__e'", "UPPER('größe') = 'GRÖSSE'", "lower('É') = 'é'", "Length('it''s é') = 6"];
    assert_results(&Row(&[]), Some(true), &conditions);
}

#[test]
fn names_may_be_quoted_indexed_and_in_any_script() {
    let one = Value::Integer(1);
    let row =
        ["a/b#2/c", "a/x.y z", "trace-id", "温度", "end", "a/in", "q\"", "length"].map(|name| (name, one.clone()));
    for name in ["a.b[2].c", "a.\"x.y z\"", "`trace-id`", "温度", "\"end\"", "a.in", "\"q\"\"\"", "length"] {
        assert!(passes(&format!("{name} = 1"), &Row(&row)), "{name}");
    }
    assert!(passes("A.in is null", &Row(&row)));
}

#[test]
fn a_condition_keeps_its_text_unchanged() {
    assert_eq!(Condition::parse(" a\n= 1 ").unwrap().text(), " a\n= 1 ");
}

#[test]
fn common_conditions_do_not_allocate() {
    let source = "a.b > 9 AND c LIKE '1_%' AND d IN ('x', '10') AND LOWER(e) = COALESCE(f, 'x') AND LENGTH(g) = 2";
    let condition = Condition::parse(source).unwrap();
    let counted = allocation_counter::measure(|| assert!(condition.is_true(&AllText("10"))));
    assert_eq!(counted.count_total, 0);
}
