//! Runs the files in `tests/cases`.
//!
//! `@ DIALECT TOPIC PAYLOAD` sets the message, whose payload is hexadecimal after `0x`. Every other line is
//! `STATEMENT ==> RESULT` or `EXPRESSION ==> VALUE`. A result after `~` is a part of an error, and one after `warns` a
//! part of a warning.

use crate::{compile, result};

fn check(file: &str) {
    let text = std::fs::read_to_string(format!("{}/tests/cases/{file}", env!("CARGO_MANIFEST_DIR"))).unwrap();
    let mut message = Vec::new();
    let mut wrong = Vec::new();
    for line in text.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        if let Some(fields) = line.strip_prefix("@ ") {
            message = fields.splitn(3, ' ').collect();
            continue;
        }

        let (source, expected) = line.split_once(" ==> ").unwrap();
        let is_statement = ["SELECT", "FOREACH", "SET"].iter().any(|word| source.starts_with(word));
        let sql = if is_statement { source.to_owned() } else { format!("SELECT {source} AS v FROM '#'") };
        let found = match expected.starts_with("warns") {
            true => warnings(message[0], &sql),
            false => result(message[0], &sql, message[1], &payload(message[2])),
        };

        let is_right = match expected.strip_prefix("~ ").or(expected.strip_prefix("warns ")) {
            Some(part) => found.contains(part),
            None if is_statement => found == expected,
            None if expected == "undefined" => found == "{}",
            None => found == format!("{{\"v\":{expected}}}"),
        };
        wrong.extend((!is_right).then(|| format!("{line}\n    found {found}")));
    }
    assert!(!message.is_empty() && wrong.is_empty(), "{}", wrong.join("\n"));
}

fn payload(text: &str) -> Vec<u8> {
    let Some(hex) = text.strip_prefix("0x") else { return text.into() };
    (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap()).collect()
}

fn warnings(dialect: &str, sql: &str) -> String {
    let rule = compile(dialect, sql).unwrap();
    let all: String = rule.warnings().into_iter().chain(rule.dialect_warning()).map(|one| one.message).collect();
    if all.is_empty() { "not at all".to_owned() } else { all }
}

#[test]
fn statements_without_a_dialect_keep_their_meaning_and_gain_new_syntax() {
    check("rollcall.txt");
}

#[test]
fn statements_mean_what_they_do_in_emqx() {
    check("emqx.txt");
}

#[test]
fn programs_mean_what_they_do_in_jq() {
    check("jq.txt");
}

#[test]
fn statements_mean_what_they_do_in_aws() {
    check("aws.txt");
}
