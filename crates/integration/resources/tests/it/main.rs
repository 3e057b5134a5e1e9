//! Tests of the public interface of this crate.
#![allow(clippy::unwrap_used)]

mod bridges;
mod integration;
mod republish;
mod request_templates;
mod rule_corpus;
mod rule_fuzzing;
mod rule_names;
mod schemas;
