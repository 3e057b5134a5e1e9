//! Background tasks that work on the inbox groups.

pub(crate) mod maintenance;
pub(crate) mod reader;
pub(crate) mod shared_lag;
