//! Syntax errors and their positions.

use rollcall_expression::Condition;

#[test]
fn an_error_names_the_problem_and_its_position_in_characters() {
    for (text, position, problem) in [
        ("", 1, "empty"),
        (" \t\n", 1, "empty"),
        ("a = '\0'", 6, "U+0000"),
        ("温度 == 1", 4, "use = instead"),
        ("a && b", 3, "use AND"),
        ("a || b", 3, "use OR"),
        ("!a", 1, "use NOT"),
        ("a = 'it''s", 5, "no closing quote"),
        ("a.\"b = 1", 3, "no closing quote"),
        ("a = ‘b’", 5, "straight single quotes"),
        ("trace-id = 1", 6, "contains dashes"),
        ("a = 1 + 2", 7, "arithmetic"),
        ("-a > 1", 1, "arithmetic"),
        ("a > 10s", 5, "invalid number"),
        ("a > 1e999", 5, "invalid number"),
        ("TRIM(a) = 'b'", 1, "unknown function"),
        ("1 = ABS(a, b)", 5, "one argument"),
        ("ABS() = 1", 5, "expected a value"),
        ("COALESCE(a)", 1, "at least two"),
        ("1 < a < 3", 7, "cannot be chained"),
        ("a IS 1", 6, "expected NULL"),
        ("a NOT 1", 7, "expected IN"),
        ("a IN 1", 6, "list in parentheses"),
        ("a IN (1 2)", 9, "expected a comma"),
        ("a BETWEEN 1 OR 2", 13, "expected AND"),
        ("a LIKE 'b' ESCAPE 'cd'", 19, "one character"),
        ("(a = 1", 7, "expected )"),
        ("a = 1)", 6, "the end"),
        ("CASE a END", 8, "expected WHEN"),
        ("CASE WHEN a b", 13, "expected THEN"),
        ("CASE WHEN a THEN b", 19, "expected END"),
        ("end = 1", 1, "keyword"),
        ("a. = 1", 3, "after the dot"),
        ("a['b'] = 1", 3, "array index"),
        ("a[99999999999999999999999] = 1", 3, "array index"),
        ("a[1 = 1", 4, "expected ]"),
        ("a = 1;", 6, "unexpected character"),
        (" 'a = 1'", 2, "not only a string"),
    ] {
        let error = Condition::parse(text).unwrap_err();
        assert!(error.position == position && error.problem.contains(problem), "{text}: {error}");
    }
}
