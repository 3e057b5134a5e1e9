//! The error type that makes the program exit with code 1.

use std::{fmt, io};

/// Error messages for standard error. The list is empty if standard output was closed, so that the program exits
/// quietly.
#[derive(Debug)]
pub struct Failure(Vec<String>);

impl Failure {
    pub fn new(sentence: impl Into<String>) -> Failure {
        Failure(vec![sentence.into()])
    }

    pub fn from_messages(sentences: Vec<String>) -> Failure {
        Failure(sentences)
    }

    /// Creates a failure from a description of the failed operation and its I/O error.
    pub fn io(what: impl fmt::Display, error: &io::Error) -> Failure {
        Failure::new(format!("{what}: {error}"))
    }

    pub fn messages(&self) -> &[String] {
        &self.0
    }
}

impl From<String> for Failure {
    fn from(sentence: String) -> Self {
        Failure::new(sentence)
    }
}
