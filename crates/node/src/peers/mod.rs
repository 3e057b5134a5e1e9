//! This node's end of the mesh.

pub(crate) mod calls;
pub(crate) mod certificates;
#[cfg(test)]
mod certificates_test;
