//! Tests of the public interface of this crate.
#![allow(clippy::unwrap_used)]

mod message_fields;
