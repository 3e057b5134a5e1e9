//! Replicates the inboxes of persistent sessions through the Raft logs of the inbox groups.

pub(crate) mod client;
pub(crate) mod entries;
pub(crate) mod leader;
pub(crate) mod leader_search;
pub(crate) mod limits;
pub(crate) mod pages;
pub(crate) mod reads;
pub(crate) mod relay;
pub(crate) mod rounds;
pub(crate) mod routes;
pub(crate) mod send_queue;
pub(crate) mod steps;
