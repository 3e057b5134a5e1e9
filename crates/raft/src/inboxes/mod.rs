//! The inboxes of persistent sessions in the logs of the inbox groups.

pub(crate) mod storage;
