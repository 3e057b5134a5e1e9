//! Parses decimal numbers and compares integers with floats without rounding.

use std::cmp::Ordering;

#[derive(Clone, Copy, PartialEq, Debug)]
pub enum Number {
    Integer(i128),
    Float(f64),
}

impl Number {
    /// Parses a finite decimal number with an optional sign, fraction and exponent.
    pub fn parse(text: &str) -> Option<Self> {
        let float = || text.parse().ok().filter(|float: &f64| float.is_finite()).map(Number::Float);
        text.parse().ok().map(Number::Integer).or_else(float)
    }

    pub fn negated(self) -> Self {
        match self {
            Number::Integer(integer) => Number::Integer(integer.saturating_neg()),
            Number::Float(float) => Number::Float(-float),
        }
    }

    pub fn abs(self) -> Self {
        match self {
            Number::Integer(integer) => Number::Integer(integer.saturating_abs()),
            Number::Float(float) => Number::Float(float.abs()),
        }
    }

    pub fn compare(self, other: Self) -> Option<Ordering> {
        match (self, other) {
            (Number::Integer(left), Number::Integer(right)) => Some(left.cmp(&right)),
            (Number::Float(left), Number::Float(right)) => left.partial_cmp(&right),
            (Number::Integer(left), Number::Float(right)) => compare_mixed(left, right),
            (Number::Float(left), Number::Integer(right)) => compare_mixed(right, left).map(Ordering::reverse),
        }
    }
}

fn compare_mixed(integer: i128, float: f64) -> Option<Ordering> {
    // Rounding preserves order, so only a tie is in doubt. In a tie the float is a whole number and converts exactly.
    Some((integer as f64).partial_cmp(&float)?.then_with(|| integer.cmp(&(float as i128))))
}
