//! Request parsing for all listeners: credentials, path, query parameters and body.

pub(crate) mod acting_client;
pub mod authentication;
pub mod bearer;
pub mod body;
pub(crate) mod client_certificate;
pub mod client_id_path;
pub(crate) mod connection_number;
pub(crate) mod cursor;
pub(crate) mod last_login;
pub mod parameters;
pub(crate) mod proxies;
pub mod route_access;
pub mod visibility;
