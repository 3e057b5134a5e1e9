//! Arbitrary text as a rule's statement, in every dialect.

use crate::integration::record;
use rollcall_expression::Condition;
use rollcall_resources::integration::{RecordFields, RuleDialect, RuleOutput, RuleStatement};
use rollcall_test_fuzzing::{Target, run, shape};

const PAYLOAD: &str = r#"{"i":-9223372036854775808,"f":1e308,"t":"aßé_😀","b":true,"n":null,"a":[1,"2",{"k":[]}]}"#;
const STATEMENTS: [&str; 9] = [
    r#"SELECT jq('def f($x): {k: "\($x)"}; .a[1:] as $a | del(.a[0]) | .i += 1 | f($a[]?) // -1', payload) FROM 't'"#,
    "SELECT *, payload.i * -2 div 3 AS x.y, x.y % 7 AS z FROM 'é/#', \"+\" WHERE topic =~ '#'; -- c",
    "FOREACH payload.a[1..-1] AS e DO e.k[1] AS k, [e, {'a': 1}] AS l INCASE is_map(e) FROM \"#\"",
    "SET @v = f / 3 SELECT VALUE (SELECT k FROM a AS e WHERE @v IN [1.5]) FROM # WHERE EXISTS (SELECT * FROM a)",
    "SELECT subbits(payload, 9, 16, 'float', 'signed', 'little'), pad(payload.t, 9, 'both', 'é') FROM '#'",
    "SELECT regex_replace(payload.t, '(é|a)*', '\\1&'), sprintf('~-4.16.0B~s', 255, 'é') FROM '#'",
    "SELECT parse_time('yy-MMM E hh z', 1, 'CET'), time_to_epoch('1 May +01', 'd MMM X') FROM '#'",
    "SELECT format_date('second', '+08', '%Y%3N%:z', 9), map_put('a.b', 1, payload) FROM '#'",
    "SELECT CASE cast(t AS Int) WHEN 1 THEN trunc(f, 2) ELSE decode(encode(*, 'base64'), 'base64').a END FROM '#'",
];
const CONDITIONS: [&str; 5] = [
    "payload.i < 30 AND NOT (payload.t = 'it''s' OR payload.f <= -1.5e3)",
    "payload.t NOT LIKE '%é!__' ESCAPE '!' OR payload.a[2].\"k\" IS NULL",
    "qos NOT IN (2, '3', NULL) or payload.a[1] BETWEEN .5 AND +7",
    "CASE qos WHEN 1 THEN UPPER(topic) ELSE COALESCE(n, LOWER(`username`)) END <> 't'",
    "CASE WHEN payload.b THEN ABS(payload.i) END >= LENGTH(payload)",
];

#[test]
fn fuzzed_statements_are_rejected_with_a_position_or_give_the_same_result_twice() {
    let examples = STATEMENTS.map(|text| text.as_bytes().to_vec());
    run(Target { name: "fuzzed_statements", examples: &examples, bytes_max: 200, cases: 3_000 }, |input| {
        let sql = String::from_utf8_lossy(input);
        let message = record("t", PAYLOAD);
        let mut results = Vec::new();
        let shared = RecordFields::new(&message);
        for dialect in [None, Some(RuleDialect::Emqx), Some(RuleDialect::Aws)] {
            match RuleStatement::compile(&sql, dialect, "r") {
                Ok(rule) => {
                    let output = rule.evaluate(&shared);
                    if output != rule.evaluate(&RecordFields::new(&message)) {
                        return Err(format!("{sql:?} depends on earlier rules in {dialect:?}"));
                    }
                    results.push((output.is_ok(), rule.warnings().len(), rule.dialect_warning().is_some()));
                }
                Err(error) if error.to_string().contains("at position") => {}
                Err(error) => return Err(format!("{sql:?}: {error}")),
            }
        }

        Ok(shape(results))
    });
}

#[test]
fn fuzzed_conditions_mean_the_same_in_a_rule_as_in_a_subscription() {
    let examples = CONDITIONS.map(|text| text.as_bytes().to_vec());
    run(Target { name: "fuzzed_conditions", examples: &examples, bytes_max: 200, cases: 20_000 }, |input| {
        let text = String::from_utf8_lossy(input);
        let message = record("t", PAYLOAD);
        let Ok(condition) = Condition::parse(&text) else { return Ok(0) };

        let rule =
            RuleStatement::parse(&format!("SELECT * FROM 't' WHERE {text}")).map_err(|error| error.to_string())?;
        let fields = RecordFields::new(&message);
        let passes = rule.evaluate(&fields) == Ok(RuleOutput::Unchanged);
        if passes == condition.is_true(&fields) {
            Ok(shape((passes, text.len())))
        } else {
            Err(format!("{text:?} differs"))
        }
    });
}
