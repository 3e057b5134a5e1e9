//! Receives messages from another broker through a persistent session.

use super::{
    client::Client,
    codec::{self, Delivery},
    connection::Peer,
    filter_history::FilterHistory,
    reason, retained_probe,
    shared::{SUBSCRIBE_ID_MAX, SharedConnection, State},
};
use crate::context::Context;
use async_trait::async_trait;
use rollcall_resources::integration::{
    ConnectorError, MqttSourceSettings, MqttVersion, Source, SourceRecord, SourceReport, VIA_PROPERTY,
};
use rollcall_types::split_shared;
use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    sync::Arc,
    time::Duration,
};
use tokio::time::Instant;

/// How long `receive` waits for a message before it tests the connection and returns an empty batch.
const IDLE_TIMEOUT: Duration = Duration::from_secs(2);
/// How often a refused filter is subscribed again.
const RESUBSCRIBE_INTERVAL: Duration = Duration::from_secs(10);
const BATCH_RECORDS_MAX: usize = 512;
const BATCH_BYTES_MAX: usize = 4 * 1024 * 1024;
/// A broker has no more packet ids than this.
const UNACKNOWLEDGED_MAX: usize = u16::MAX as usize;
/// The roots with `$` that are known to be part of the topic.
const LITERAL_ROOTS: [&str; 3] = ["$SYS/", "$aws/", "$iothub/"];

#[must_use]
pub fn source(settings: &MqttSourceSettings, context: Context) -> Box<dyn Source> {
    source_with_client(settings, Client::for_source(settings, context))
}

#[must_use]
pub fn source_with_client(settings: &MqttSourceSettings, client: Arc<Client>) -> Box<dyn Source> {
    source_with_history(settings, client, FilterHistory::default())
}

/// The source unsubscribes the filters that only earlier sources with this history had.
#[must_use]
pub fn source_with_history(
    settings: &MqttSourceSettings,
    client: Arc<Client>,
    history: FilterHistory,
) -> Box<dyn Source> {
    let earlier_filters = history.begin_subscribing(&settings.filters);
    Box::new(MqttSource {
        settings: settings.clone(),
        echo_prefix: format!("{}/", client.context.cluster_id),
        client,
        connection: None,
        subscribing: BTreeSet::new(),
        history,
        earlier_filters,
        cleanup: BTreeMap::new(),
        refused: BTreeMap::new(),
        resubscribe_at: Instant::now(),
        unacknowledged: Vec::new(),
    })
}

struct MqttSource {
    settings: MqttSourceSettings,
    client: Arc<Client>,
    echo_prefix: String,
    connection: Option<Arc<SharedConnection>>,
    /// The filters that wait for SUBACK. A filter's packet id is its position, from 1.
    subscribing: BTreeSet<u16>,
    history: FilterHistory,
    /// Set if this connection adds filters to the session.
    earlier_filters: Option<Vec<String>>,
    /// The unanswered packets that remove old subscriptions, by packet id. An UNSUBSCRIBE has its filter.
    cleanup: BTreeMap<u16, Option<String>>,
    refused: BTreeMap<u16, ConnectorError>,
    resubscribe_at: Instant,
    /// The acknowledgements to send, which must keep the order of arrival.
    unacknowledged: Vec<[u8; 4]>,
}

impl MqttSource {
    /// Subscribes in a resumed session too: the filters may have changed, or the last SUBSCRIBE may have failed.
    async fn subscribed_connection(&mut self) -> Result<Arc<SharedConnection>, ConnectorError> {
        let (connection, is_new) = match self.connection.clone() {
            Some(connection) => (connection, false),
            None => (self.client.connect().await?, true),
        };
        self.connection = Some(connection.clone());
        connection.ensure_open()?;

        if Instant::now() >= self.resubscribe_at {
            self.resubscribe_at = Instant::now() + RESUBSCRIBE_INTERVAL;

            let version = connection.peer.version;
            let is_bridge = self.settings.bridge;
            for (id, filter) in (1..).zip(&self.settings.filters) {
                if (is_new || self.refused.contains_key(&id)) && self.subscribing.insert(id) {
                    connection
                        .update(|state| codec::subscribe(version, filter, id, is_bridge, &mut state.output))
                        .map_err(ConnectorError::new)?;
                }
            }
        }

        if is_new && connection.peer.session_present {
            self.unsubscribe_removed(&connection).map_err(ConnectorError::new)?;
        }

        Ok(connection)
    }

    /// Follows the SUBSCRIBE packets, so that a topic of both an old and a new filter has no gap.
    fn unsubscribe_removed(&mut self, connection: &SharedConnection) -> Result<(), String> {
        let version = connection.peer.version;
        let is_bridge = self.settings.bridge;
        let removed = self.history.begin_removal(&self.settings.filters);
        let mut ids = (1..=SUBSCRIBE_ID_MAX).rev();
        for (filter, id) in removed.iter().zip(&mut ids) {
            connection.update(|state| codec::unsubscribe(version, filter, id, &mut state.output))?;
            self.cleanup.insert(id, Some(filter.clone()));
        }

        // A broker that identifies a subscription without its share name has now removed the new one.
        let is_affected = |filter: &&String| removed.iter().any(|old| unshared(old) == unshared(filter));
        for (filter, id) in self.settings.filters.iter().filter(is_affected).zip(ids) {
            connection.update(|state| codec::subscribe(version, filter, id, is_bridge, &mut state.output))?;
            self.cleanup.insert(id, None);
        }

        Ok(())
    }

    /// Fails if the broker has refused all filters.
    fn take_subacks(&mut self, connection: &SharedConnection) -> Result<(), ConnectorError> {
        for (id, code) in connection.update(|state| mem::take(&mut state.subacks)) {
            if let Some(unsubscribed) = self.cleanup.remove(&id) {
                if let Some(filter) = unsubscribed {
                    self.history.forget(&filter);
                }
                continue;
            }

            if !self.subscribing.remove(&id) {
                return Err(connection.peer.error("sent an unexpected SUBACK"));
            }

            if self.subscribing.is_empty() {
                self.history.finish_subscribing();
            }

            let filter = &self.settings.filters[usize::from(id) - 1];
            self.refused.remove(&id);
            if code >= reason::FAILURE_MIN {
                let error = connection.peer.error(format!("refused the filter {filter}: {}", reason::describe(code)));
                self.refused.insert(id, error);
            } else if code == 0 {
                let source = &*self.client.context.name;
                tracing::warn!(source, filter, "the broker granted only QoS 0; messages can be lost");
            }
        }

        self.refused.values().next().filter(|_| self.is_refused()).cloned().map_or(Ok(()), Err)
    }

    fn is_refused(&self) -> bool {
        self.refused.len() == self.settings.filters.len()
    }

    /// Returns the records that have already arrived.
    fn take_batch(&mut self, connection: &SharedConnection) -> Result<Vec<SourceRecord>, ConnectorError> {
        self.take_subacks(connection)?;
        if connection.update(|state| state.deliveries.is_empty() && state.deliveries.needs_redelivery) {
            connection.close("the source was blocked, and the broker must send its messages again");
            connection.ensure_open()?;
        }

        let mut batch = Vec::new();
        for delivery in connection.update(|state| state.deliveries.take(BATCH_RECORDS_MAX, BATCH_BYTES_MAX)) {
            let is_skipped = self.skips(&connection.peer, &delivery);
            match delivery.acknowledgement {
                None => {}
                // The caller need not acknowledge an empty batch, so skipped messages alone must not fill the window.
                Some(packet) if is_skipped && self.unacknowledged.is_empty() => {
                    connection.update(|state| state.output.extend_from_slice(&packet));
                }
                Some(packet) if self.unacknowledged.len() < UNACKNOWLEDGED_MAX => self.unacknowledged.push(packet),
                Some(_) => return Err(connection.peer.error("sent more messages than it has packet ids")),
            }

            batch.extend((!is_skipped).then_some(delivery.record));
        }

        Ok(batch)
    }

    fn skips(&self, peer: &Peer, delivery: &Delivery) -> bool {
        let record = &delivery.record;
        let is_echo = record
            .properties
            .user
            .iter()
            .any(|(name, value)| name == VIA_PROPERTY && value.starts_with(&self.echo_prefix));

        // MQTT 3.1.1 answers every SUBSCRIBE with the retained messages, and sets the flag only on those,
        // except for a bridge.
        let is_replay = peer.version == MqttVersion::V311 && !peer.is_bridge && record.retain && !delivery.duplicate;
        let is_first_copy = || {
            self.earlier_filters
                .as_ref()
                .is_some_and(|earlier| !earlier.iter().any(|filter| may_match(filter, &record.topic)))
        };

        // The session may still have the subscriptions of earlier settings, and MQTT cannot list them.
        let is_wanted = || self.settings.filters.iter().any(|filter| may_match(filter, &record.topic));
        is_echo || (peer.session_present && ((is_replay && !is_first_copy()) || !is_wanted()))
    }
}

fn has_input(state: &State) -> bool {
    !state.deliveries.is_empty() || !state.subacks.is_empty()
}

#[async_trait]
impl Source for MqttSource {
    async fn check(&mut self) -> Result<(), ConnectorError> {
        self.client.for_test().connect().await.map(drop)
    }

    async fn receive(&mut self) -> Result<Vec<SourceRecord>, ConnectorError> {
        let connection = self.subscribed_connection().await?;
        let idle_at = Instant::now() + IDLE_TIMEOUT;
        loop {
            let batch = self.take_batch(&connection)?;
            if !batch.is_empty() {
                return Ok(batch);
            }

            if !self.subscribing.is_empty() {
                connection.wait_for("SUBACK", has_input).await?;
            } else if Instant::now() < idle_at {
                connection.wait_until(move |_| idle_at, has_input).await?;
            } else {
                let ping = connection.update(State::ping);
                connection.wait_for("PINGRESP", move |state| has_input(state) || state.pings_answered >= ping).await?;
                return self.take_batch(&connection);
            }
        }
    }

    async fn find_cleared(&mut self, topics: &[String]) -> Result<Vec<String>, ConnectorError> {
        retained_probe::find_cleared(&self.client, topics).await
    }

    async fn acknowledge(&mut self) -> Result<(), ConnectorError> {
        let Some(connection) = self.connection.clone() else { return Ok(()) };
        connection.update(|state| state.output.extend(self.unacknowledged.drain(..).flatten()));
        connection.flush().await?;
        Ok(())
    }

    fn take_report(&mut self) -> SourceReport {
        let Some(connection) = &self.connection else { return SourceReport::default() };
        let [qos_0, qos_1] = connection.update(|state| mem::take(&mut state.deliveries.discarded));
        let lost = qos_0 + if self.settings.clean_session { qos_1 } else { 0 };
        SourceReport { problem: self.refused.values().next().map(ToString::to_string), lost }
    }
}

impl Drop for MqttSource {
    /// The broker redelivers only on a new connection. A source that got nothing leaves the sinks' connection open.
    fn drop(&mut self) {
        if let Some(connection) = &self.connection
            && !(self.is_refused() && self.unacknowledged.is_empty())
        {
            connection.close("the source has stopped");
        }
    }
}

fn unshared(filter: &str) -> &str {
    split_shared(filter).map_or(filter, |(_, filter)| filter)
}

/// Returns false only if the filter cannot match. Brokers give their own meaning to prefixes such as `$queue/`.
fn may_match(filter: &str, topic: &str) -> bool {
    let filter = unshared(filter);
    if filter.starts_with('$') && !LITERAL_ROOTS.iter().any(|root| filter.starts_with(root)) {
        return true;
    }

    let mut levels = topic.split('/');
    for pattern in filter.split('/') {
        if pattern == "#" {
            return true;
        }
        if !levels.next().is_some_and(|level| pattern == "+" || pattern == level) {
            return false;
        }
    }

    levels.next().is_none()
}

#[cfg(test)]
mod tests {
    use super::may_match;

    #[test]
    fn a_filter_for_system_topics_does_not_match_the_messages_of_a_removed_filter() {
        assert!(!may_match("$SYS/#", "old/a"));
        assert!(may_match("$SYS/#", "$SYS/uptime"));
        assert!(may_match("$queue/t/#", "t/a"));
    }
}
