//! Sends the stored retained messages after each connect, because the other broker may have lost them. They bypass the
//! spool, so that reconnects cannot fill it.

use crate::{
    backoff::Backoff,
    leader::{GroupLeader, RETRY_DELAY},
    shared::CHECK_INTERVAL,
};
use rollcall_connectors::mqtt::{self, Client};
use rollcall_contracts::{RetainedPosition, RetainedStore as _, wall_clock};
use rollcall_inbox::SpoolId;
use rollcall_resources::integration::{CompiledSink, MqttSinkSettings, RecordOutcome, Sink, SinkRecord, VIA_PROPERTY};
use rollcall_types::{ClientId, Message, MessageId, Record};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use tokio::time::{Instant, sleep};

/// The store does not know who published a message.
const CLIENT_ID: &str = "$retained";
/// How long a backlog that does not move may delay the retained messages.
const BACKLOG_TIMEOUT: Duration = Duration::from_secs(5);
/// A retained message that is older than this is expected to be in the spool.
const SPOOL_DELAY_MAX: Duration = Duration::from_secs(1);
/// The attempts in a row that may settle nothing, before the rest of a page is skipped.
const ATTEMPTS_MAX: u32 = 8;
/// Resending stops after this many topics on which the other broker has closed the connection.
const EXCLUDED_TOPICS_MAX: usize = 32;

struct Resender<'a> {
    leader: &'a GroupLeader,
    name: &'a Arc<str>,
    settings: &'a CompiledSink,
    client: &'a Client,
    sink: Box<dyn Sink>,
    /// Sending one of these topics again would cause the next reconnect.
    excluded: BTreeSet<String>,
    /// The sequence number at which the backlog last stood still.
    blocked_at: BTreeMap<SpoolId, u64>,
}

pub(super) async fn run(
    leader: &GroupLeader,
    name: &Arc<str>,
    settings: &CompiledSink,
    target: &MqttSinkSettings,
    client: &Arc<Client>,
) {
    let sink = mqtt::retained_sink(target, client.clone());
    let mut resender =
        Resender { leader, name, settings, client, sink, excluded: BTreeSet::new(), blocked_at: BTreeMap::new() };
    let mut completed = None;
    while resender.excluded.len() < EXCLUDED_TOPICS_MAX {
        sleep(CHECK_INTERVAL).await;
        let wanted = client.connection_number().map(|connection| (connection, resender.filters()));
        if wanted != completed
            && let Some((connection, filters)) = &wanted
            && resender.send_all(*connection, filters).await.is_some()
        {
            completed = wanted;
        }
    }

    tracing::warn!(sink = &**name, "stopped resending retained messages, because the broker disconnects on them");
    std::future::pending().await
}

impl Resender<'_> {
    /// Other rules may depend on the publisher, which is unknown.
    fn filters(&self) -> Vec<String> {
        let rules = self.leader.node.rules.load();
        let own = rules.iter().filter(|rule| rule.sinks.contains(self.name) && rule.statement.is_trivial());
        own.flat_map(|rule| rule.statement.filters()).map(str::to_owned).collect()
    }

    /// Returns `None` if the connection has ended or the store is unavailable.
    async fn send_all(&mut self, connection: u64, filters: &[String]) -> Option<()> {
        let store = self.leader.node.replication.retained().clone();
        self.wait_for_backlog().await;
        for filter in filters {
            let mut next = Some(RetainedPosition::default());
            while let Some(from) = next {
                let page = store.matching(filter, from).await.ok()?;
                let batch = self.render(page.messages);

                // A message is retained before it reaches the spool.
                if page.recent.iter().any(|(_, age)| *age < SPOOL_DELAY_MAX) {
                    sleep(CHECK_INTERVAL).await;
                }

                self.send_page(connection, batch).await?;
                next = page.next;
            }
        }

        Some(())
    }

    /// Lets the spool's records go first, so that none arrives after a newer state of its topic.
    async fn wait_for_backlog(&mut self) {
        for id in [SpoolId::Sink(self.name.clone()), SpoolId::Retries(self.name.clone())] {
            self.wait_for_spool(id).await;
        }
    }

    async fn wait_for_spool(&mut self, id: SpoolId) {
        let spool = self.leader.spool(&id);
        let mut head = spool.head.sequence;
        let mut moved_at = Instant::now();
        while head < spool.tail.sequence && self.blocked_at.get(&id) != Some(&head) {
            sleep(RETRY_DELAY).await;
            let current = self.leader.spool(&id).head.sequence;
            if current != head {
                head = current;
                moved_at = Instant::now();
            } else if moved_at.elapsed() >= BACKLOG_TIMEOUT {
                self.blocked_at.insert(id.clone(), head);
            }
        }
    }

    fn render(&self, messages: Vec<Message>) -> Vec<SinkRecord> {
        let via: Arc<str> = format!("{}/{}", self.leader.node.config.cluster_id, self.name).into();
        let stream: Arc<str> = format!("retained-{:016x}", rand::random::<u64>()).into();
        let render = |(message, sequence): (Message, u64)| {
            let has_passed =
                message.properties.user.iter().any(|(name, value)| name == VIA_PROPERTY && **value == *via);
            let record = Record {
                id: MessageId::new(wall_clock().unix_ms(), rand::random(), rand::random()),
                client_id: ClientId::new(CLIENT_ID).ok()?,
                username: "".into(),
                address: "".into(),
                message: Arc::new(message),
            };

            let (topic, key, record) = self.settings.render(record).ok()?;
            (!has_passed && !self.excluded.contains(&topic)).then(|| SinkRecord {
                stream: stream.clone(),
                sequence,
                via: via.clone(),
                topic,
                key,
                record,
                request: None,
                may_report_disconnect: true,
                received_at: std::time::Instant::now(),
            })
        };

        messages.into_iter().zip(0..).filter_map(render).collect()
    }

    async fn send_page(&mut self, connection: u64, mut batch: Vec<SinkRecord>) -> Option<()> {
        let mut backoff = Backoff::default();
        let mut attempts = 0;
        let mut refused = 0;
        let mut reason = String::new();

        let client = self.client;
        let is_connected = || client.connection_number() == Some(connection);
        while !batch.is_empty() && attempts < ATTEMPTS_MAX {
            self.wait_for_backlog().await;
            self.leader.confirm().await;

            if !is_connected() {
                break;
            }

            let before = batch.len();
            let mut outcomes = self.sink.send(&batch).await.records.into_iter();
            batch.retain(|record| match outcomes.next().unwrap_or_default() {
                RecordOutcome::Delivered | RecordOutcome::Expired => false,
                RecordOutcome::Unsettled => true,
                RecordOutcome::Unavailable(why) | RecordOutcome::Congested(why) => {
                    reason = why;
                    true
                }
                RecordOutcome::Rejected(why) | RecordOutcome::Refused(why) => {
                    self.excluded.extend((!is_connected()).then(|| record.topic.clone()));
                    refused += 1;
                    reason = why;
                    false
                }
            });

            attempts = if batch.len() < before { 0 } else { attempts + 1 };
            if attempts > 0 {
                sleep(backoff.next(None)).await;
            }
        }

        let count: usize = refused + if is_connected() { batch.len() } else { 0 };
        if count > 0 {
            tracing::warn!(sink = &**self.name, count, ?reason, "cannot resend retained messages");
        }

        is_connected().then_some(())
    }
}
