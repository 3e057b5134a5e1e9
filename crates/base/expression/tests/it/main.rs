//! Tests of the public interface. The comparison with SQLite and the fuzz target are in `tests/fuzzing/`.
#![allow(clippy::unwrap_used)]

mod conditions;
mod errors;
mod limits;
mod templates;

use rollcall_expression::{Condition, Fields, Segment, Value};

/// Fields by path, written with `/` before each further key and `#` before each index.
struct Row<'a>(&'a [(&'a str, Value<'a>)]);

impl Fields for Row<'_> {
    fn get(&self, path: &[Segment]) -> Value<'_> {
        let step = |segment: &Segment| match segment {
            Segment::Key(key) => format!("/{key}"),
            Segment::Index(index) => format!("#{index}"),
        };
        let wanted: String = path.iter().map(step).collect();
        self.0.iter().find(|(name, _)| *name == &wanted[1..]).map_or(Value::Null, |(_, value)| value.clone())
    }
}

/// Gives every name the same text.
struct AllText<'a>(&'a str);

impl Fields for AllText<'_> {
    fn get(&self, _: &[Segment]) -> Value<'_> {
        text(self.0)
    }
}

fn text(text: &str) -> Value<'_> {
    Value::Text(text.into())
}

fn passes(condition: &str, fields: &dyn Fields) -> bool {
    Condition::parse(condition).unwrap_or_else(|error| panic!("{condition}: {error}")).is_true(fields)
}
