//! Statements about the life of a connection.

pub(crate) mod authentication;
pub(crate) mod connect;
pub(crate) mod connect_fields;
pub(crate) mod disconnect;
pub(crate) mod session;
pub(crate) mod websocket;
pub(crate) mod will;
