//! What a user sees of a cluster of real processes, scenario by scenario.
//!
//! Scenarios that measure times run alone, whatever the number of test threads; the others a few at a time
//! (`Options::alone`). Those that need root, loop devices or another program say so aloud when it is missing, and fail where
//! `ROLLCALL_SCENARIOS_ALL` is set.

#![allow(clippy::unwrap_used, clippy::expect_used)]

mod access;
mod demo;
mod faults;
mod interop;
mod messages;
mod operating;
mod presence;
mod soak;
mod start_page;
mod storm;
mod upgrade;
