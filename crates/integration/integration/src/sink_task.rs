//! Builds the connectors of a sink, and runs it for one inbox group.

use crate::{
    bridge::release_moves,
    clock::Clock,
    leader::GroupLeader,
    sink::{Connectors, ReplicatedLog, deliver_until},
    table_checks::TableChecks,
};
use rollcall_connectors::mqtt::{self, Client};
use rollcall_inbox::{Health, SpoolId};
use rollcall_resources::integration::{CompiledSink, SinkTarget};
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

pub(crate) async fn run(
    leader: GroupLeader,
    name: Arc<str>,
    settings: Arc<CompiledSink>,
    is_changed: bool,
    stop: CancellationToken,
) {
    let id = SpoolId::Sink(name.clone());
    if is_changed {
        leader.report(&id, Health::Connecting).await;
    }

    if !settings.enabled {
        return std::future::pending().await;
    }

    let log = ReplicatedLog::new(leader.clone(), name.clone(), settings.clone());
    if let SinkTarget::Mqtt(mqtt) = &settings.target
        && let Some(owner) = mqtt.pinned_to(&name)
    {
        return crate::bridge::run_sink(&leader, &name, &settings, mqtt, owner, log).await;
    }

    let context = leader.context(&name, leader.group.0);

    // A second MQTT connection with the same client id would close the first.
    let client = match &settings.target {
        SinkTarget::Mqtt(target) => Some((target, Client::for_sink(target, context.clone()))),
        _ => None,
    };

    let connector = || match &client {
        Some((target, client)) => mqtt::sink_with_client(target, client.clone()),
        None => rollcall_connectors::sink(&settings.target, context.clone())
            .unwrap_or_else(|| crate::republish::sink(&leader, &name, &settings)),
    };

    let checks = Arc::new(TableChecks::new(leader.clone(), name.clone(), settings.clone()));
    let connectors = match &settings.target {
        SinkTarget::Postgres(target) => Connectors::from(rollcall_connectors::postgres::observed_sink(
            target,
            context.clone(),
            Some(checks.clone()),
        )),
        SinkTarget::Http(http) if http.concurrency > 1 => {
            let (main, stragglers) = rollcall_connectors::http::sink_with_stragglers(http, context.clone());
            let retries = rollcall_connectors::http::sink(http, context.clone());
            Connectors { main, stragglers: Some(stragglers), retries: Some(retries) }
        }
        // The other types report a failing key without a timeout, and their order depends on using one connection.
        _ => Connectors::from(connector()),
    };

    let background = async {
        tokio::join!(release_moves(&leader, &name, &settings, || Some(connector())), checks.run());
        std::future::pending::<()>().await
    };

    tokio::select! {
        () = background => {}
        () = deliver_until(stop, log, connectors, Clock::of(&leader.node.replication), name.clone(), settings.clone()) => {}
    }
}
