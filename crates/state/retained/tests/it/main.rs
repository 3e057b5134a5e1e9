//! The rules of retained messages: by example, and held against a naive matcher.

#![allow(clippy::unwrap_used, missing_docs)]

mod delayed;
mod keeping;
mod listing;
mod matching;
mod restoring;
mod world;
mod write_order;
