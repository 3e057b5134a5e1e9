//! The error type that makes the program exit with a nonzero code, by default 1.

use std::{fmt, io};

/// Error messages for standard error. The list is empty if standard output was closed, so that the program exits
/// quietly.
#[derive(Debug)]
pub struct Failure {
    messages: Vec<String>,
    exit_code: u8,
}

impl Failure {
    pub fn new(sentence: impl Into<String>) -> Failure {
        Failure::from_messages(vec![sentence.into()])
    }

    pub fn from_messages(sentences: Vec<String>) -> Failure {
        Failure { messages: sentences, exit_code: 1 }
    }

    /// Creates a failure from a description of the failed operation and its I/O error.
    pub fn io(what: impl fmt::Display, error: &io::Error) -> Failure {
        Failure::new(format!("{what}: {error}"))
    }

    pub fn messages(&self) -> &[String] {
        &self.messages
    }

    pub fn with_exit_code(self, exit_code: u8) -> Failure {
        Failure { exit_code, ..self }
    }

    pub fn exit_code(&self) -> u8 {
        self.exit_code
    }
}

impl From<String> for Failure {
    fn from(sentence: String) -> Self {
        Failure::new(sentence)
    }
}
