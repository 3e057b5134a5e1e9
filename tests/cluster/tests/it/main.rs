//! What a user sees of a cluster of real processes, scenario by scenario.
//!
//! Scenarios that measure times run alone, whatever the number of test threads; the others a few at a time
//! (`Options::alone`). Those that need root, loop devices or another program say so aloud when it is missing, and fail where
//! `ROLLCALL_SCENARIOS_ALL` is set. Scenarios that leave their cluster whole share one: a test at the end of their file calls
//! them in turn.

#![allow(clippy::unwrap_used, clippy::expect_used)]

mod access;
mod alarms;
mod bystander;
mod calls;
mod common;
mod demo;
mod faults;
mod fleet;
mod guide;
mod importing;
mod inboxes;
mod integration;
mod interop;
mod manifests;
mod manual;
mod mesh_security;
mod messages;
mod meter;
mod model;
mod monitoring_history;
mod mosquitto_options;
mod operating;
mod presence;
mod quic;
mod random;
mod rules;
mod soak;
mod storm;
mod tdmq;
mod upgrade;
