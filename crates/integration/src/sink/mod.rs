//! Delivers one inbox group's spool to a sink.
//!
//! `delivery` is the loop. It takes its log, connector and clock as parameters, so that it also runs in a simulation.
//! `window` selects the records to send, `batch_size.rs` limits their size, and `refusals.rs` decides when to give up.
//! `triage.rs` finds the keys that work among many that fail. `retry_spool.rs` keeps the records of failing keys on disk.

mod batch_size;
pub(crate) mod compaction_mark;
mod deferred_keys;
mod delivery;
mod log;
mod refusals;
mod render;
mod retry_spool;
mod sender;
mod triage;
mod window;

pub use delivery::deliver;
pub use log::SinkLog;
pub use rollcall_connectors::http::Straggler;
pub use sender::Connectors;

use crate::{clock::Clock, leader::GroupLeader};
use log::ReplicatedLog;
use rollcall_inbox::{Health, SpoolId};
use rollcall_resources::integration::{CompiledSink, SinkTarget};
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
    let context = leader.context(&name, leader.group.0);
    let connectors = match &settings.target {
        SinkTarget::Http(http) if http.concurrency > 1 => {
            let (main, stragglers) = rollcall_connectors::http::sink_with_stragglers(http, context.clone());
            let retries = rollcall_connectors::http::sink(http, context);
            Connectors { main, stragglers: Some(stragglers), retries: Some(retries) }
        }
        // The other types report a failing key without a timeout, and their order depends on using one connection.
        target => Connectors::from(rollcall_connectors::sink(target, context)),
    };
    deliver(log, connectors, Clock::system(), name, settings).await;
}
