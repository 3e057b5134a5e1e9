//! The product's own code on several nodes, with a network, disks and clocks that a seed commands.
//!
//! * `world`: the machines. Each has a runtime of its own; they take turns on one thread, a simulated millisecond each.
//! * `raft`: nodes that run the groups alone, for scripted faults.
//! * `cluster`: nodes that also run leases, serving terms, the broker and the connection driver, with devices and random
//!   faults. Start at [`run()`].
//! * `judge`: holds what happens in such a cluster against the promises.
//! * `fleet`: the same nodes, with random MQTT traffic. Start at [`run_fleet`].
//! * [`script`]: the same nodes, with clients and faults that a test controls.
//!
//! Not simulated: sockets, the MQTT codec, the mesh's links and the store. They have tests of their own.

#![forbid(unsafe_code)]
#![allow(clippy::unwrap_used, clippy::expect_used, reason = "in a harness, a failure is the failure of the test")]

mod cluster;
mod fleet;
pub mod history;
mod judge;
mod raft;
mod replay;
pub mod script;
mod world;

pub use cluster::{
    campaign::{Summary, campaign},
    plan::{Fault, Features, Plan},
    run::{Outcome, rolling_restart, run, scale_in},
};
pub use fleet::run_fleet;
pub use judge::facts::Figures;
pub use raft::check;
pub use replay::{libfaketime, run_seed};
pub use world::{
    Pending, Setting, WITHIN, World, chance,
    disk::Faults,
    ms,
    network::{Cut, Weather},
};
