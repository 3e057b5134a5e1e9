//! Keeps other sources and sinks out of an MQTT source's session when they have the same client id.
//!
//! A later source gets another id, because its messages would be lost while it waits. A sink waits, because its records
//! are safe in the spool, and an MQTT 3.1.1 broker may silently discard what an unexpected id publishes.

use crate::{leader::GroupLeader, shared::CHECK_INTERVAL};
use rollcall_cluster::ResourceKey;
use rollcall_inbox::{Health, SourceSession, SpoolId};
use rollcall_resources::integration::{
    CompiledSink, MqttSourceSettings, SinkTarget, SourceTarget, TargetSettings as _,
};
use rollcall_resources::{ResourceKind as _, SourceKind};
use std::sync::Arc;
use tokio::time::sleep;

fn has_id(source: &MqttSourceSettings, endpoint: &str, client_id: &str) -> bool {
    source.client_id.as_deref() == Some(client_id) && source.endpoint() == endpoint
}

/// Returns the session of a source in this group. `None` until the choice can be stored.
pub(crate) fn session(leader: &GroupLeader, name: &str, settings: &MqttSourceSettings) -> Option<SourceSession> {
    let id = SpoolId::Source(name.into());
    let (stored, has_spool) = leader.inspect(|spools| {
        (spools.source_state(name).map(|state| state.session.clone()), spools.all().contains_key(&id))
    });
    let is_upgraded = has_spool && stored.is_none();
    choose(name, settings, stored.flatten(), is_upgraded, || saved_before(leader, name))
}

/// Includes disabled sources, whose sessions still collect messages.
fn saved_before(leader: &GroupLeader, name: &str) -> Vec<MqttSourceSettings> {
    let resources = leader.node.replication.groups().cluster().replica().read().state.resources().clone();
    let order = |name: &str| {
        let stored = resources.get(&ResourceKey::new(SourceKind::PATH, name));
        (stored.map_or(u64::MAX, |stored| stored.revision), name.to_owned())
    };

    let sources = leader.node.sources.load();
    let mut earlier = Vec::new();
    for (other, source) in sources.iter() {
        if let SourceTarget::Mqtt(settings) = &source.target
            && order(other) < order(name)
        {
            earlier.push(settings.clone());
        }
    }

    earlier
}

/// A stored choice holds whatever happens to other sources, because another id would abandon the session's messages.
fn choose(
    name: &str,
    settings: &MqttSourceSettings,
    stored: Option<SourceSession>,
    is_upgraded: bool,
    saved_before: impl FnOnce() -> Vec<MqttSourceSettings>,
) -> Option<SourceSession> {
    if stored.as_ref().is_some_and(|stored| has_id(settings, &stored.endpoint, &stored.client_id)) {
        return stored;
    }

    let endpoint = settings.endpoint();
    let client_id = settings.client_id.clone()?;

    // Some brokers separate the sessions of their tenants, and an upgrade must not end a session that works.
    let is_taken = saved_before()
        .iter()
        .any(|other| has_id(other, &endpoint, &client_id) && (!is_upgraded || other.username == settings.username));
    let substitute_id = is_taken.then(|| format!("{client_id}-{name}"));
    Some(SourceSession { endpoint, client_id, substitute_id })
}

/// Returns the settings with the client id that the source connects with.
pub(crate) fn effective_settings(
    leader: &GroupLeader,
    name: &str,
    settings: &MqttSourceSettings,
) -> MqttSourceSettings {
    let substitute_id = session(leader, name, settings).and_then(|session| session.substitute_id);
    MqttSourceSettings { client_id: substitute_id.or_else(|| settings.client_id.clone()), ..settings.clone() }
}

pub(crate) fn source_problem(name: &str, session: &SourceSession) -> Option<String> {
    let configured = &session.client_id;
    let used = session.substitute_id.as_ref()?;
    Some(format!(
        "the source {name} connects as {used}, because another source had the client id {configured} first; \
         set its client_id to {used} to keep that session"
    ))
}

/// Returns why the sink must not connect from this group.
fn sink_problem(leader: &GroupLeader, name: &str, sink: &CompiledSink) -> Option<String> {
    let SinkTarget::Mqtt(mqtt) = &sink.target else { return None };
    let home = crate::placement::pinned_group(&leader.node, name, sink);
    if !sink.enabled || home.is_some_and(|home| home != leader.group) {
        return None;
    }

    let sources = leader.node.sources.load();
    if let Some(source) = &mqtt.source {
        let SourceTarget::Mqtt(settings) = &sources.get(source.as_str())?.target else { return None };
        return source_problem(source, &session(leader, source, settings)?);
    }

    let prefix = mqtt.client_id.as_ref()?;
    let id = if mqtt.exact_client_id { prefix.clone() } else { format!("{prefix}-{}", leader.group.0) };
    let (source, _) = sources.iter().find(
        |(_, source)| matches!(&source.target, SourceTarget::Mqtt(settings) if has_id(settings, &sink.endpoint, &id)),
    )?;
    Some(format!(
        "connecting as {id} would delete the session of the source {source}; \
         set source to {source} to share its connection, or change client_id"
    ))
}

/// Runs a sink's task once its client id is free, and ends it if a source takes that id.
pub(crate) async fn guard_sink(
    leader: GroupLeader,
    name: Arc<str>,
    sink: Arc<CompiledSink>,
    task: impl Future<Output = ()>,
) {
    while let Some(problem) = sink_problem(&leader, &name, &sink) {
        leader.report(&SpoolId::Sink(name.clone()), Health::Failing(problem)).await;
        sleep(CHECK_INTERVAL).await;
    }

    let taken = async {
        while sink_problem(&leader, &name, &sink).is_none() {
            sleep(CHECK_INTERVAL).await;
        }
    };

    tokio::select! {
        () = task => {}
        () = taken, if matches!(sink.target, SinkTarget::Mqtt(_)) => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn source(url: &str, client_id: &str, username: &str) -> MqttSourceSettings {
        serde_json::from_value(json!({"url": url, "client_id": client_id, "username": username, "filters": ["#"]}))
            .unwrap()
    }

    #[test]
    fn only_a_later_source_with_the_same_id_at_the_same_broker_gets_another_id() {
        for (earlier, is_upgraded, expected) in [
            (source("mqtt://H:1883", "c", "u"), true, Some("c-b")),
            (source("mqtt://h", "c", "tenant"), false, Some("c-b")),
            (source("mqtt://h", "c", "tenant"), true, None),
            (source("mqtt://other", "c", "u"), false, None),
            (source("mqtt://h", "other", "u"), false, None),
        ] {
            let chosen = choose("b", &source("mqtt://h", "c", "u"), None, is_upgraded, || vec![earlier]).unwrap();
            assert_eq!(chosen.substitute_id.as_deref(), expected);
        }
    }

    #[test]
    fn a_source_keeps_its_session_until_its_own_id_changes() {
        let same = source("mqtt://h", "c", "u");
        let taken = || vec![same.clone()];
        let first = choose("a", &same, None, false, Vec::new);
        let second = choose("b", &same, None, false, taken);
        assert_eq!(choose("a", &same, first.clone(), false, taken), first);
        assert_eq!(choose("b", &same, second.clone(), false, Vec::new), second);

        let corrected = choose("b", &source("mqtt://h", "c-b", "u"), second, false, taken).unwrap();
        assert_eq!(source_problem("b", &corrected), None);
    }
}
