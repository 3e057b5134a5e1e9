//! Arbitrary text as a condition, a name, a template and a pattern.

use rollcall_expression::{
    ClientInfo, Condition, Fields, Segment, Template, TextPattern, TopicPattern, Value, Variable, parse_name,
};
use rollcall_test_fuzzing::{Effort, Plan, Target, run, search, shape};

const EXAMPLES: [&str; 10] = [
    "i > 30 AND NOT (t = 'it''s' OR f <= -1.5e3)",
    "t NOT LIKE '%é!__' ESCAPE '!'",
    "i NOT IN (1, '2', NULL) or f BETWEEN .5 AND +7",
    "CASE i WHEN 1 THEN UPPER(t) ELSE COALESCE(n, LOWER(t)) END <> t",
    "CASE WHEN b THEN ABS(i) END >= LENGTH(t)",
    "o.\"a b\"[0].`c` IS NOT NULL",
    "t.a AS x, i, *",
    "SELECT t AS x FROM 'é/#', \"+\" WHERE i > 1;",
    "é/${clientid}/${username.substring(1,2)}",
    "+/*é${ClientId}/#",
];

/// Chooses the type of a field by its first letter.
struct Typed;

impl Fields for Typed {
    fn get(&self, path: &[Segment]) -> Value<'_> {
        let Some(Segment::Key(key)) = path.first() else { panic!("a path must start with a key") };
        match key.chars().next() {
            Some('i') => Value::Integer(i128::MIN),
            Some('f') => Value::Float(f64::NAN),
            Some('t') => Value::Text("aßé_😀".into()),
            Some('b') => Value::Bool(true),
            Some('o') => Value::Composite,
            _ => Value::Null,
        }
    }
}

fn target(examples: &[Vec<u8>]) -> Target<'_> {
    Target { name: "fuzzed_expressions", examples, bytes_max: 200, cases: 30_000 }
}

fn examples() -> Vec<Vec<u8>> {
    EXAMPLES.map(|text| text.as_bytes().to_vec()).into()
}

/// A valid condition must be exactly one of TRUE, FALSE and NULL. An error must point into the text.
fn check_condition(text: &str, negate: fn(&str) -> String) -> Result<u64, String> {
    let condition = match Condition::parse(text) {
        Ok(condition) => condition,
        Err(error) if (1..=text.chars().count() + 1).contains(&(error.position as usize)) => {
            return Ok(shape(error.problem));
        }
        Err(error) => return Err(format!("{text:?}: the position is outside the text: {error}")),
    };

    let derived = (Condition::parse(&negate(text)), Condition::parse(&format!("(NOT ({text})) IS NULL")));
    let results = match derived {
        (Ok(negated), Ok(is_null)) => [condition, negated, is_null].map(|condition| condition.is_true(&Typed)),
        (_, Err(error)) if error.problem.contains("nested") => return Ok(shape(error.problem)),
        other => return Err(format!("{text:?} is invalid in parentheses: {other:?}")),
    };

    match results.iter().filter(|result| **result).count() {
        1 => Ok(shape(results)),
        _ => Err(format!("{text:?} as TRUE, FALSE and NULL: {results:?}")),
    }
}

fn check(input: &[u8], negate: fn(&str) -> String) -> Result<u64, String> {
    let text = String::from_utf8_lossy(input);
    let client = ClientInfo { client_id: "é1", username: "u😀", certificate: None };
    let template = Template::parse(&text, Variable::parse);
    if let Ok(template) = &template {
        let value = |variable: &Variable| client.resolve(*variable);
        let whole = template.render(value);
        let bytes_max = input.len() / 2;
        let expected = whole.as_deref().map(|whole| &whole[..whole.floor_char_boundary(bytes_max)]);
        if template.render_truncated(bytes_max, value).as_deref() != expected {
            return Err(format!("{text:?} is truncated wrongly"));
        }
    }

    Ok(shape((
        check_condition(&text, negate)?,
        parse_name(&text).is_some(),
        template.is_ok(),
        TextPattern::parse(&text).ok().map(|pattern| pattern.matches("a/éé1", client)),
        TopicPattern::parse(&text).ok().map(|pattern| pattern.covers("a/éé1", client)),
    )))
}

#[test]
fn fuzzed_expressions_are_rejected_with_a_position_or_evaluate_consistently() {
    run(target(&examples()), |input| check(input, |text| format!("NOT ({text})")));
}

#[test]
fn a_negation_that_ignores_precedence_is_noticed() {
    let plan = Plan { seed: 1, effort: Effort::Cases(200_000) };
    let failure = search(target(&examples()), plan, |input| check(input, |text| format!("NOT {text}"))).unwrap_err();
    assert!(failure.wrong.contains("as TRUE, FALSE and NULL"), "{failure:?}");
}
