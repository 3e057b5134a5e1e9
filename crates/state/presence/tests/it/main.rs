//! The rules of one partition, specified: transcripts to read, a naive model to compare with, an exhaustive model of
//! small worlds, and what a snapshot carries.

#![allow(clippy::unwrap_used, clippy::expect_used)]

mod deferrals;
mod exhaustive;
mod feed;
mod forgetting;
mod history;
mod last_transitions;
mod memory;
mod naive;
mod notation;
mod owed_wills;
mod pages;
mod properties;
mod restoring;
mod search;
mod sessions;
mod snapshots;
mod stored;
mod takeover_wills;
mod transcripts;
mod watches;
mod wills;
mod world;
