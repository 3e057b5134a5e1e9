//! The TOML form of a manifest.

pub(crate) mod input;
mod passwords;
mod read;
pub(crate) mod references;
pub(crate) mod write;
