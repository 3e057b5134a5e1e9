//! Password hashes of other MQTT brokers: parsing, encoding and verification.
//!
//! Start reading at [`ForeignHash`]. Rollcall's native hash is in the `admission` crate.

#![forbid(unsafe_code)]

mod column;
mod digest;
mod error;
mod hash;
mod text;

pub use column::HashFormat;
pub use digest::{Digest, SaltPosition};
pub use error::ForeignHashError;
pub use hash::{ForeignHash, HashCost};
