//! Admission against a list of users in memory.
#![allow(clippy::unwrap_used, clippy::expect_used)]

mod access;
mod anonymous;
mod chain;
mod credentials;
mod failures;
mod foreign_hashes;
mod guessing;
mod overload;
mod permissions;
mod quota_cost;
mod rates;
mod scram;
mod users;
mod verifiers;
