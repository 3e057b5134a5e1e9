//! A PostgreSQL client for sinks and logins. Start with [`Pool`].
//!
//! It uses only unnamed statements and keeps no session state, so it works through PgBouncer in transaction mode.

#![forbid(unsafe_code)]

mod capacity;
mod channel_binding;
mod connection;
mod database_url;
mod error;
mod inventory;
mod pool;
mod primary;
mod startup;
mod statement;
mod wire;

pub use capacity::Sizing;
pub use connection::Connection;
pub use database_url::{DatabaseUrl, SslMode, TargetSession};
pub use error::{Error, ServerError};
pub use inventory::{Permit, PooledConnection};
pub use pool::Pool;
pub use startup::Config;
pub use statement::{PARAMETERS_MAX, Parameter, Rows, Statement, TEXT_OID, quote_identifier};
