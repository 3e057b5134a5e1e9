//! Delivers one inbox group's spool to a sink.
//!
//! `delivery.rs` is the loop. It takes its log, connector and clock as parameters, so that it also runs in a simulation.
//! `window.rs` selects the records to send, `batch_size.rs` limits their size, and `refusals.rs` decides when to give up.
//! `triage.rs` finds the keys that work among many that fail. `retry_spool.rs` keeps the records of failing keys on disk.

mod batch_size;
mod deferred_keys;
mod delivery;
mod log;
mod refusals;
mod render;
mod retry_spool;
mod triage;
mod window;

pub use delivery::{Connectors, deliver};
pub use log::SinkLog;

use crate::{clock::Clock, leader::GroupLeader};
use log::ReplicatedLog;
use rollcall_contracts::integration::{CompiledSink, SinkTarget};
use rollcall_inbox::{Health, SpoolId};
use std::sync::Arc;

pub(crate) async fn run(leader: GroupLeader, name: Arc<str>, settings: Arc<CompiledSink>, is_changed: bool) {
    let id = SpoolId::Sink(name.clone());
    if is_changed {
        leader.report(&id, Health::Connecting).await;
    }
    if !settings.enabled {
        return std::future::pending().await;
    }
    let log = ReplicatedLog::new(leader.clone(), name.clone());
    if let SinkTarget::Mqtt(mqtt) = &settings.target
        && let Some(owner) = mqtt.pinned_to(&name)
    {
        return crate::bridge::run_sink(&leader, &name, &settings, mqtt, owner, log).await;
    }
    let connect = || rollcall_connectors::sink(&settings.target, leader.context(&name, leader.group.0));
    // The other types report a failing key without a timeout, and their order depends on using one connection.
    let is_concurrent = matches!(&settings.target, SinkTarget::Http(http) if http.concurrency > 1);
    let connectors = Connectors { main: connect(), retries: is_concurrent.then(connect) };
    deliver(log, connectors, Clock::system(), name, settings).await;
}
