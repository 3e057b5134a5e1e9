//! Streams of presence events: their permissions, formats, resume tokens and limits.

pub mod access;
pub(crate) mod filter;
pub(crate) mod json;
pub(crate) mod stream;
pub(crate) mod streams;
pub(crate) mod text;
pub(crate) mod token;
