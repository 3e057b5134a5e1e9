//! The inboxes of persistent sessions in the logs of the inbox groups.

pub(crate) mod routes;
pub(crate) mod storage;
