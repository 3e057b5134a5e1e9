//! Compares random conditions with SQLite. Operands have matching types, because the two differ by design otherwise.

use proptest::prelude::*;
use proptest::sample::select;
use proptest::strategy::ValueTree;
use proptest::test_runner::TestRunner;
use proptest::{collection, option};
use rollcall_expression::{Condition, Fields, Segment, Value};
use std::io::Write;
use std::process::{Command, Stdio};

const CASES: usize = 6_000;
const DEPTH: usize = 3;
/// Reads one query per line, and prints 1, 0 or None for each.
const SCRIPT: &str = "
import sqlite3, sys
db = sqlite3.connect(':memory:')
db.execute('PRAGMA case_sensitive_like = ON')
for query in sys.stdin.buffer.read().decode().splitlines():
    print(db.execute(query).fetchone()[0])
";

const NUMBERS: &[&str] = &[
    "0",
    "1",
    "-1",
    "2",
    "1.0",
    "-1.5",
    "2.5e0",
    "9007199254740993",
    "9007199254740992.0",
    "9223372036854775807",
    "-9223372036854775807",
    "1e19",
    "NULL",
];
/// SQLite changes the case of ASCII only, so the other characters have no case.
const TEXTS: &[&str] =
    &["''", "'a'", "'A'", "'ab'", "'aab'", "'a%'", "'a_b'", "'温a'", "'it''s'", "'10'", "'9'", "NULL"];
const TRUTHS: &[&str] = &["TRUE", "FALSE", "NULL"];
const COLUMNS: [&str; 3] = ["n", "t", "b"];

type Sql = BoxedStrategy<String>;

fn one_of(options: &'static [&'static str]) -> Sql {
    select(options).prop_map(str::to_owned).boxed()
}

/// Replaces each `{}` of the format with the output of the next strategy.
fn fill(format: &'static str, parts: &[&Sql]) -> Sql {
    let parts: Vec<Sql> = parts.iter().copied().cloned().collect();
    parts.prop_map(move |parts| parts.iter().fold(format.to_owned(), |sql, part| sql.replacen("{}", part, 1))).boxed()
}

/// The operations that return the type of their operands.
fn selections(value: &Sql, key: &Sql, condition: &Sql) -> Sql {
    prop_oneof![
        fill("COALESCE({}, {})", &[value, value]),
        fill("CASE WHEN {} THEN {} ELSE {} END", &[condition, value, value]),
        fill("CASE {} WHEN {} THEN {} WHEN {} THEN {} END", &[key, key, value, key, value]),
    ]
    .boxed()
}

fn comparisons(value: &Sql) -> Sql {
    let not = one_of(&["", "NOT"]);
    let list = collection::vec(value.clone(), 1..4).prop_map(|list| list.join(", ")).boxed();
    prop_oneof![
        4 => fill("{} {} {}", &[value, &one_of(&["=", "!=", "<>", "<", "<=", ">", ">="]), value]),
        2 => fill("{} {} IN ({})", &[value, &not, &list]),
        2 => fill("{} {} BETWEEN {} AND {}", &[value, &not, value, value]),
        1 => fill("{} IS {} NULL", &[value, &not]),
    ]
    .boxed()
}

fn like(text: &Sql) -> Sql {
    let characters = collection::vec(select(&["%", "%", "_", "a", "a", "b", "A", "温", "!"][..]), 0..5);
    let pattern = (characters, option::of(Just(" ESCAPE '!'")))
        .prop_map(|(characters, escape)| format!("'{}'{}", characters.concat(), escape.unwrap_or("")));
    fill("{} {} LIKE {}", &[text, &one_of(&["", "NOT"]), &prop_oneof![4 => pattern, 1 => text.clone()].boxed()])
}

fn conditions() -> Sql {
    let leaf = |literals, column: &str| prop_oneof![2 => one_of(literals), 1 => Just(column.to_owned())].boxed();
    let mut number = leaf(NUMBERS, "n");
    let mut text = leaf(TEXTS, "t");
    let mut condition = leaf(TRUTHS, "b");
    for _ in 0..DEPTH {
        let truth = fill("({})", &[&condition]);
        let next_condition = prop_oneof![
            3 => comparisons(&number),
            2 => comparisons(&text),
            3 => like(&text),
            1 => comparisons(&truth),
            1 => selections(&condition, &number, &condition),
            // Without parentheses, so that precedence is compared too.
            4 => fill("{} {} {}", &[&condition, &one_of(&["AND", "OR", "AND NOT", "or not"]), &condition]),
            1 => fill("NOT {}", &[&truth]),
            1 => condition.clone(),
        ];

        let next_number = prop_oneof![
            6 => number.clone(),
            1 => fill("ABS({})", &[&number]),
            1 => fill("LENGTH({})", &[&text]),
            1 => selections(&number, &text, &condition),
        ];

        let next_text = prop_oneof![
            6 => text.clone(),
            2 => fill("{}({})", &[&one_of(&["UPPER", "lower"]), &text]),
            1 => selections(&text, &number, &condition),
        ];

        number = next_number.boxed();
        text = next_text.boxed();
        condition = next_condition.boxed();
    }

    condition
}

/// The SQL literals of `COLUMNS`.
#[derive(Debug)]
struct Row([String; 3]);

impl Fields for Row {
    fn get(&self, path: &[Segment]) -> Value<'_> {
        let column = COLUMNS.iter().position(|name| path == [Segment::Key((*name).into())]).unwrap();
        match self.0[column].as_str() {
            "NULL" => Value::Null,
            truth @ ("TRUE" | "FALSE") => Value::Bool(truth == "TRUE"),
            text if text.starts_with('\'') => Value::Text(text[1..text.len() - 1].replace("''", "'").into()),
            number => number.parse().map_or_else(|_| Value::Float(number.parse().unwrap()), Value::Integer),
        }
    }
}

fn sqlite_is_available() -> bool {
    if Command::new("python3").args(["-c", "import sqlite3"]).output().is_ok_and(|output| output.status.success()) {
        return true;
    }

    let need = "the comparison with SQLite: needs python3 with its sqlite3 module";
    assert!(std::env::var_os("ROLLCALL_SCENARIOS_ALL").is_none(), "{need}, and ROLLCALL_SCENARIOS_ALL is set");

    // Unlike the printing macros, the handle is not captured by the test runner.
    drop(writeln!(std::io::stderr(), "\n*** LEFT OUT: {need} ***\n"));
    false
}

fn run_in_sqlite(cases: &[(String, Row)]) -> String {
    let query = |(condition, Row([n, t, b])): &(String, Row)| {
        format!("SELECT {condition} FROM (SELECT {n} AS n, {t} AS t, {b} AS b)")
    };
    let queries = cases.iter().map(query).collect::<Vec<_>>().join("\n");
    let mut python =
        Command::new("python3").args(["-c", SCRIPT]).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    python.stdin.take().unwrap().write_all(queries.as_bytes()).unwrap();

    let output = python.wait_with_output().unwrap();
    assert!(output.status.success(), "SQLite rejected a query");

    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn random_conditions_over_typed_values_agree_with_sqlite() {
    if !sqlite_is_available() {
        return;
    }

    let mut runner = TestRunner::default();
    let strategy = (conditions(), [NUMBERS, TEXTS, TRUTHS].map(one_of).prop_map(Row));
    let cases: Vec<_> = (0..CASES).map(|_| strategy.new_tree(&mut runner).unwrap().current()).collect();
    let output = run_in_sqlite(&cases);
    assert_eq!(output.lines().count(), CASES);

    for ((condition, row), expected) in cases.iter().zip(output.lines()) {
        let is_true =
            |text: &str| Condition::parse(text).unwrap_or_else(|error| panic!("{text}: {error}")).is_true(row);
        let result = (is_true(condition), is_true(&format!("NOT ({condition})")));
        assert_eq!(result, (expected == "1", expected == "0"), "{condition} with {row:?} is {expected} in SQLite");
    }

    for outcome in ["1", "0", "None"] {
        let count = output.lines().filter(|line| *line == outcome).count();
        assert!(count > CASES / 6, "only {count} conditions are {outcome}");
    }
}
