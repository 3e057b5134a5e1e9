//! Handles calls from other nodes and reloads the mesh certificates.

pub(crate) mod calls;
pub(crate) mod certificates;
#[cfg(test)]
mod certificates_test;
