//! The broker's interfaces to other nodes, to the inbox groups and to the retained message store.

pub(crate) mod feed_routes;
pub(crate) mod fields;
pub(crate) mod filter_advice;
pub(crate) mod inboxes;
pub(crate) mod interests;
pub(crate) mod publish;
pub(crate) mod retained_store;
pub(crate) mod routes;
pub(crate) mod routing_report;
pub(crate) mod session_links;
pub(crate) mod size;
pub(crate) mod will_order;
