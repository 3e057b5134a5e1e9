//! Variables in the URL and the headers of an HTTP sink.

use crate::integration::record;
use rollcall_resources::{ResourceKind, SinkKind};
use serde_json::{Value, json};

/// Returns the URL and the header for a payload whose field `v` has this value.
fn render(url: &str, value: impl Into<Value>) -> Result<String, String> {
    let sink = json!({"type": "http", "url": url, "headers": {"A": "<${payload.v}>"}});
    let sinks = SinkKind::compile(vec![("s".into(), serde_json::from_value(sink).unwrap())]);
    let value: Value = value.into();
    let parts = sinks["s"].render_request(&record("t", json!({"v": value}).to_string()))?.unwrap();
    Ok(format!("{} {}", parts.url.0, parts.headers[0].1.0))
}

#[test]
fn a_value_cannot_add_a_segment_a_parameter_or_a_header() {
    let escaped = "%2F%3F%26%23%40%25%3B%0D%0A%C3%BC";
    assert_eq!(
        render("http://h/${payload.v}/?q=${payload.v}", "/?&#@%;\r\nü").unwrap(),
        format!("http://h/{escaped}/?q={escaped} </?&#@%25%3B%0D%0A%C3%BC>")
    );
}

#[test]
fn a_value_that_would_select_another_path_is_rejected() {
    for value in ["", ".", "..", "a/../b", "..\\b", "..;", "/", "x".repeat(5_000).as_str()] {
        assert!(render("http://h/a/${payload.v}/b", value).is_err(), "{value}");
    }
    assert!(render("http://h/a/.%${payload.v}", "2e").is_err());
    assert!(render("http://h/a-${payload.v}", Value::Null).unwrap_err().contains("has no value"));
    assert_eq!(render("http://h/${payload.v}", "a..b").unwrap(), "http://h/a..b <a..b>");
}

#[test]
fn outside_the_path_a_missing_value_is_empty_and_an_unknown_name_stays() {
    assert_eq!(render("http://h?a=${payload.v}&b=${HOME}", Value::Null).unwrap(), "http://h?a=&b=${HOME} <>");
}
