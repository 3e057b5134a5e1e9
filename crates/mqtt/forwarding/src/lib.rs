//! Forwards messages between nodes: route announcements, an ordered stream to each peer, and calls to a client's owner.
//!
//! Start reading at [`Forwarder`]; [`StreamReceiver`] is the receiving side. The `mesh` crate provides the links, and
//! `routing` matches topics.

#![forbid(unsafe_code)]

mod feed_routes;
mod filling_queues;
mod forwarder;
#[cfg(test)]
mod forwarder_test;
#[cfg(test)]
mod inbox_routes_test;
mod local_routes;
mod member_choice;
mod owner_calls;
mod peer_acks;
mod receiver;
mod remote_routes;
#[cfg(test)]
mod remote_routes_test;
mod routes;
mod session_calls;
mod stream_items;

pub use forwarder::{Forwarder, ROUTE_DIGEST_INTERVAL};
pub use owner_calls::{MeshOwnerLinks, handle_keep_alive_change, handle_point_to_point};
pub use receiver::StreamReceiver;
pub use remote_routes::MemberLiveness;
pub use routes::Routes;
pub use session_calls::MeshSessionLinks;
