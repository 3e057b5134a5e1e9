//! Handles calls from other nodes and manages the credentials of the mesh.

pub(crate) mod calls;
pub(crate) mod certificates;
#[cfg(test)]
mod certificates_test;
pub(crate) mod generated_secret;
