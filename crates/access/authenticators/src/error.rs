//! The error type for authenticator setup.

/// An invalid authenticator setting. The message describes the problem and how to fix it.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{0}")]
pub struct SetupError(pub(crate) String);

impl SetupError {
    pub(crate) fn new(sentence: impl Into<String>) -> Self {
        SetupError(sentence.into())
    }
}
