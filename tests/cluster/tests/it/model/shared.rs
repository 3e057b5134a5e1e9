//! What the driver, the operator and the client threads share.

use super::history::History;
use super::plan::CLIENTS;
use rollcall_test_cluster::deadline;
use std::net::SocketAddr;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicUsize};
use std::time::{Duration, Instant};

/// The user of the tenant clients.
pub(super) const TENANT: &str = "tenant";

/// The password changes with the user, so that a CONNACK tells which user it is for.
pub(super) fn tenant_password(user: u32) -> String {
    format!("password number {user}")
}

/// Lets time pass as a part of the workload. No verdict depends on it.
pub(super) fn pause(time: Duration) {
    let began = Instant::now();
    while began.elapsed() < time {
        deadline::pause();
    }
}

#[derive(Default)]
pub(super) struct Shared {
    pub(super) history: History,
    /// The MQTT listeners of the members.
    pub(super) nodes: Mutex<Vec<SocketAddr>>,
    /// How often the tenants' user was created again.
    pub(super) user: AtomicU32,
    /// For each client, the messages that it has yet to send or get an answer for.
    pub(super) unfinished: [AtomicUsize; CLIENTS.len()],
    /// Grows with each answer to a publish.
    pub(super) answers: AtomicUsize,
    /// Why the last connection attempt of any client failed.
    pub(super) last_refusal: Mutex<String>,
    pub(super) stopped: AtomicBool,
}
