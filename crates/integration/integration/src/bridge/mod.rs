//! Runs an MQTT sink with a single connection, which it may share with a source.
//!
//! The broker stores all records of such a sink in one inbox group: the source's group, if there is a source. That group's
//! leader therefore runs both directions, and they fail over together.

mod backlog;
mod feed;
mod remote_log;
mod retained;

pub(crate) use backlog::release_moves;
pub(crate) use feed::{PinnedEvents, store_page};

use crate::{Clock, SinkLog, client_ids, deliver, leader::GroupLeader, shared::CHECK_INTERVAL, source_state};
use futures_util::future::join_all;
use rollcall_connectors::{
    Context,
    mqtt::{self, Client},
};
use rollcall_contracts::InboxLog as _;
use rollcall_inbox::{Health, SpoolId};
use rollcall_resources::integration::{CompiledSink, MqttSinkSettings, Source, SourceTarget};
use rollcall_types::ClientId;
use std::sync::{Arc, PoisonError, Weak};
use tokio::time::sleep;

/// Returns the client of an MQTT source, with the source's current settings.
fn source_client(leader: &GroupLeader, name: &str) -> Option<Arc<Client>> {
    let mut clients = leader.source_clients.clients.lock().unwrap_or_else(PoisonError::into_inner);
    let sources = leader.node.sources.load();
    let (name, source) = sources.get_key_value(name)?;
    let SourceTarget::Mqtt(settings) = &source.target else { return None };

    let settings = &client_ids::effective_settings(leader, name, settings);
    if let Some(client) = clients.get(name).and_then(Weak::upgrade) {
        client.reconfigure(settings);
        return Some(client);
    }

    let client = Client::for_source(settings, leader.context(name, 0));
    clients.retain(|_, client| client.strong_count() > 0);
    clients.insert(name.clone(), Arc::downgrade(&client));
    Some(client)
}

/// Creates the connector of a source. Sinks can share the connection of an MQTT source.
pub(crate) fn source(leader: &GroupLeader, target: &SourceTarget, context: Context) -> Box<dyn Source> {
    let name = context.name.clone();
    let connector = match (target, source_client(leader, &name)) {
        (SourceTarget::Mqtt(settings), Some(client)) => {
            mqtt::source_with_history(settings, client, source_state::filter_history(leader, context.name))
        }
        _ => rollcall_connectors::source(target, context),
    };

    source_state::tracked(leader, &name, target, connector)
}

/// Does this group's work for a sink that is pinned to the group of `owner`.
pub(crate) async fn run_sink(
    leader: &GroupLeader,
    name: &Arc<str>,
    sink: &Arc<CompiledSink>,
    settings: &MqttSinkSettings,
    owner: ClientId,
    log: impl SinkLog,
) {
    let id = SpoolId::Sink(name.clone());
    if leader.node.replication.inboxes().group_of(&owner) != leader.group {
        // The leader that delivers this group's backlog clears a failure.
        if !matches!(leader.spool(&id).health, Health::Failing(_)) {
            leader.report(&id, Health::Connected).await;
        }
        release_moves(leader, name, sink, || None).await;
        return std::future::pending().await;
    }

    let client = match &settings.source {
        None => Client::for_sink(settings, leader.context(name, leader.group.0)),
        Some(source) => wait_for_source(leader, &id, source).await,
    };

    // A disabled source does not apply its changes itself.
    let follow_source = async {
        while settings.source.as_ref().is_none_or(|source| source_client(leader, source).is_some()) {
            sleep(CHECK_INTERVAL).await;
        }
    };

    let connector = || mqtt::sink_with_client(settings, client.clone());
    let mut backlogs = Vec::new();
    for group in leader.node.replication.groups().inbox_groups().filter(|group| *group != leader.group) {
        backlogs.push(backlog::deliver_from(leader, group, name, sink, connector()));
    }

    let has_other_groups = !backlogs.is_empty();
    let release_and_resend = async {
        release_moves(leader, name, sink, || Some(connector())).await;
        if !settings.resend_retained {
            return std::future::pending().await;
        }
        retained::run(leader, name, sink, settings, &client).await;
    };

    tokio::select! {
        () = deliver(log, connector().into(), Clock::of(&leader.node.replication), name.clone(), sink.clone()) => {}
        () = release_and_resend => {}
        _ = join_all(backlogs), if has_other_groups => {}
        () = follow_source => {}
    }
}

async fn wait_for_source(leader: &GroupLeader, sink: &SpoolId, source: &str) -> Arc<Client> {
    loop {
        if let Some(client) = source_client(leader, source) {
            return client;
        }
        leader.report(sink, Health::Failing(format!("{source} is not an MQTT source; correct the field source"))).await;
        sleep(CHECK_INTERVAL).await;
    }
}
