//! Delivers one inbox group's spool to a sink.
//!
//! `delivery.rs` is the loop. It takes its log, connector and clock as parameters, so that it also runs in a simulation.
//! `window.rs` selects the records to send, `batch_size.rs` limits their size, and `refusals.rs` decides when to give up.
//! `triage.rs` finds the keys that work among many that fail.

mod batch_size;
mod delivery;
mod log;
mod memory_log;
mod refusals;
mod triage;
mod window;

pub use delivery::deliver;
pub use log::SinkLog;
pub use memory_log::MemoryLog;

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
    let log = ReplicatedLog::new(leader.clone(), id);
    if let SinkTarget::Mqtt(mqtt) = &settings.target
        && let Some(owner) = mqtt.pinned_to(&name)
    {
        return crate::bridge::run_sink(&leader, &name, &settings, mqtt, owner, log).await;
    }
    let sink = rollcall_connectors::sink(&settings.target, leader.context(&name, leader.group.0));
    deliver(log, sink, Clock::system(), name, settings).await;
}
