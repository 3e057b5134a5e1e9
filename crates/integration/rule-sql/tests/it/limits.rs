//! No statement and no payload can exhaust time, memory or the stack.

use crate::result;

fn zeros(count: usize) -> String {
    format!(r#"{{"a":[{}]}}"#, vec!["0"; count].join(","))
}

fn aliases(count: usize, expression: &str) -> String {
    format!("SELECT 'text' AS a, {} FROM '#'", vec![format!("{expression} AS a"); count].join(","))
}

#[test]
fn every_way_to_multiply_work_reaches_the_limit() {
    let select = |list: &str| format!("SELECT {list} FROM '#'");
    let text = "a".repeat(10_000);
    for (dialect, sql, payload) in [
        ("emqx", select("pad('', 99999999999)"), ""),
        ("emqx", select("pad('', 9999, 'both', payload)"), text.as_str()),
        ("emqx", select("replace(payload, 'a', payload)"), &text),
        ("emqx", select("trim('', pad('', 999999))"), ""),
        ("emqx", select("join_to_string(payload, [1..9999])"), &text),
        ("emqx", select("[-9223372036854775808..9223372036854775807]"), ""),
        ("emqx", select("regex_match(payload, '(a{30}){30}b')"), &text),
        ("emqx", select("regex_replace(payload, 'a.*b|a', '')"), &text[..3_000]),
        ("emqx", select("regex_replace(payload, '(aa)*b|a', '')"), &text[..3_000]),
        ("emqx", select("jq('def f: [f?]; f', '1')"), ""),
        ("emqx", select("jq('def f: 1 + f; f', '1')"), ""),
        ("emqx", select("jq('reduce range(99) as $i (.; [., .])', '1')"), ""),
        ("emqx", select("jq('.[1e18] = 1', '[]')"), ""),
        ("emqx", aliases(40, "[a, a]"), ""),
        ("emqx", aliases(40, "a + a"), ""),
        ("emqx", aliases(40, "bin2hexstr(a)"), ""),
        ("emqx", aliases(200, "[a]"), ""),
        ("emqx", "FOREACH payload.a FROM '#'".to_owned(), &zeros(9_000)),
        ("emqx", "FOREACH payload.a INCASE contains(1, payload.a) FROM '#'".to_owned(), &zeros(9_000)),
        ("aws", "SET @a = a SELECT (SELECT (SELECT * FROM @a WHERE false) FROM @a) FROM '#'".to_owned(), &zeros(9_000)),
        ("none", select(&["payload"; 100].join(",")), &text.repeat(10)),
    ] {
        let found = result(dialect, &sql, "t", payload.as_bytes());
        assert!(found.contains("work limit"), "{sql:.80}: {found:.80}");
    }
}

#[test]
fn ordinary_work_on_a_thousand_readings_stays_below_the_limit() {
    let fields: Vec<_> = (0..1_000).map(|index| format!(r#""sensor_{index}": {index}"#)).collect();
    let payload = format!("{{{}}}", fields.join(", "));
    for sql in [
        r#"SELECT regex_replace(payload, '"(\w+)":', '\1=') AS v FROM '#'"#,
        r"SELECT regex_replace(payload, '\s*,\s*', ',') AS v FROM '#'",
        "SELECT jq('with_entries(select(.value > 0))', payload) AS v FROM '#'",
        "SELECT jq('map_values(. * 2)', payload) AS v FROM '#'",
        "FOREACH map_keys(payload) DO map_get(item, payload) AS v FROM '#'",
        "FOREACH json_decode(payload) AS p, map_keys(p) DO mget(item, p) AS v FROM '#'",
    ] {
        let found = result("emqx", sql, "t", payload.as_bytes());
        assert!(found.starts_with(r#"{"v":"#), "{sql}: {found}");
    }
}

#[test]
fn foreach_makes_up_to_ten_thousand_records() {
    let sql = "FOREACH payload.a DO item, nth(1, payload.a) AS a, length(payload.a) AS n FROM '#'";
    assert_eq!(result("emqx", sql, "t", zeros(10_000).as_bytes()).split(' ').count(), 10_000);
    assert!(result("emqx", sql, "t", zeros(10_001).as_bytes()).contains("more than 10000 records"));
}

#[test]
fn nesting_is_limited_and_chains_are_not() {
    let run = |expression: String| result("aws", &format!("SELECT {expression} AS v FROM '#'"), "t", b"{}");
    for (open, close) in
        [("(", ")"), ("[", "]"), ("{a:", "}"), ("- ", ""), ("abs(", ")"), ("a[", "]"), ("(SELECT ", ")")]
    {
        let [deepest, deeper] = [32, 33].map(|depth| run(format!("{}a{}", open.repeat(depth), close.repeat(depth))));
        assert!(deepest.starts_with('{') && deeper.contains("nested more than 32"), "{open}: {deepest} {deeper}");
    }

    for open in ["(", "{", "-", "\"\\(", "if ", "1+", ".a", "def f:"] {
        assert!(run(format!("jq('{}', a)", open.repeat(2_000))).contains("nested too deeply"), "{open}");
    }

    assert_eq!(run(["1"; 8_000].join("+")), r#"{"v":8000}"#);
    assert!(run(["1"; 9_000].join("+")).contains("longer than"));
}

#[test]
fn a_payload_that_is_too_large_for_json_fails_only_new_statements() {
    let sql = "SELECT payload.a AS a FROM '#'";
    let payload = zeros(600_000);
    assert_eq!(result("none", sql, "t", payload.as_bytes()), r#"{"a":null}"#);
    assert!(result("rollcall", sql, "t", payload.as_bytes()).contains("above 1 MiB"));
}
