//! Computes password hashes within a CPU budget, and sheds the logins that exceed it.

pub(crate) mod pool;
pub(crate) mod queue;
