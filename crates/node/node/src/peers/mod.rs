//! Handles calls from other nodes and manages the credentials and the encryption of the mesh.

pub(crate) mod calls;
pub(crate) mod certificates;
#[cfg(test)]
mod certificates_test;
pub(crate) mod clear_text;
pub(crate) mod generated_secret;
