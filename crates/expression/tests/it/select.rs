//! `SELECT` lists.

use crate::{Row, text};
use rollcall_expression::{Segment, SelectItem, SelectList, Value};

#[test]
fn an_item_is_named_by_its_alias_or_its_text() {
    let list = SelectList::parse("payload.t AS t, `client-id`, *, payload.t > 30 , o as \"a b\"").unwrap();
    let row = Row(&[("payload/t", Value::Integer(31)), ("client-id", text("c")), ("o", Value::Composite)]);
    let expected = [
        ("t", Value::Integer(31)),
        ("client-id", text("c")),
        ("payload.t > 30", Value::Bool(true)),
        ("a b", Value::Composite),
    ];
    assert_eq!(list.evaluate(&row).unwrap(), expected);
    let [_, _, SelectItem::Star, _, SelectItem::Named { expression, .. }] = list.items() else { panic!("{list:?}") };
    assert_eq!(expression.as_path().unwrap(), [Segment::Key("o".into())]);
}

#[test]
fn an_invalid_list_is_rejected_with_a_position() {
    for (text, position) in [("", 1), ("a,", 3), ("a b", 3), ("a AS", 5), ("a AS b.c", 6), ("* AS a", 3)] {
        assert_eq!(SelectList::parse(text).unwrap_err().position, position, "{text}");
    }
}
