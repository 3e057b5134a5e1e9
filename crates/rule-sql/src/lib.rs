//! The SQL of data rules.
