//! Statements about publishing and delivery.

pub(crate) mod alias;
pub(crate) mod exactly_once;
pub(crate) mod expiry;
pub(crate) mod flow;
pub(crate) mod publish;
pub(crate) mod quality;
pub(crate) mod retain;
pub(crate) mod shared;
pub(crate) mod subscribe;
pub(crate) mod topics;
