//! One inbox group with a sink, whose leader can change at any moment, and the invariants of its deliveries.

use super::{memory_log::MemoryLog, target::Target};
use async_trait::async_trait;
use rollcall_inbox::{Health, SinkSpools, Spool, SpoolChange, SpoolId};
use rollcall_integration::{Clock, Connectors, SinkLog, deliver};
use rollcall_resources::{
    ResourceKind as _, SinkKind,
    integration::{Sink, decode_record},
};
use rollcall_types::{ClientId, EncodedRecord, InboxGroup, Message, MessageId, MessageProperties, QoS, Record};
use std::{
    collections::{BTreeSet, HashMap},
    io,
    sync::Arc,
    time::Duration,
};
use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};

pub(super) const SINK: &str = "out";
const REPLICATION_DELAY: Duration = Duration::from_millis(10);
const PROPOSAL_BYTES_MAX: u64 = 1 << 20;

/// Its commits take time, so that a leader can fail before or after one is applied. The duration is that of a read
/// from the retry spool.
struct DelayedLog(MemoryLog, Option<Duration>);

#[async_trait]
impl SinkLog for DelayedLog {
    fn origin(&self) -> (&str, InboxGroup) {
        self.0.origin()
    }

    fn observe(&mut self) -> Spool {
        self.0.observe()
    }

    async fn changed(&mut self) {
        self.0.changed().await;
    }

    async fn read(&mut self, spool: &Spool, offset: u64, bytes_max: usize) -> io::Result<Vec<EncodedRecord>> {
        if let Some(time) = self.1.filter(|_| spool.number == self.0.retry_spool().number) {
            sleep(time).await;
        }
        self.0.read(spool, offset, bytes_max).await
    }

    async fn confirm(&mut self) {}

    fn retry_spool(&self) -> Spool {
        self.0.retry_spool()
    }

    fn spool_of(&self, id: &SpoolId) -> Spool {
        self.0.spool_of(id)
    }

    fn sink_spools(&self) -> SinkSpools {
        self.0.sink_spools()
    }

    async fn change(&mut self, change: SpoolChange) {
        let (advance, deferred) = match &change {
            SpoolChange::Advance(advance) if matches!(advance.spool, SpoolId::Sink(_)) => (advance, &[][..]),
            SpoolChange::Defer { advance, deferred, .. } => (advance, &deferred[..]),
            _ => return self.0.change(change).await,
        };
        assert!(advance.moved.iter().chain(deferred).map(|one| one.spool_bytes()).sum::<u64>() <= PROPOSAL_BYTES_MAX);

        sleep(REPLICATION_DELAY).await;
        self.0.change(change).await;
        sleep(REPLICATION_DELAY).await;
    }

    fn can_defer(&self) -> bool {
        self.0.can_defer()
    }

    async fn report(&mut self, health: Health) {
        self.0.report(health).await;
    }
}

pub(super) struct Group {
    pub(super) log: MemoryLog,
    pub(super) target: Target,
    /// Applies from the next leader on.
    pub(super) retry_read_time: Option<Duration>,
    /// Apply from the next leader on.
    pub(super) settings: serde_json::Value,
    has_retry_connector: bool,
    clock: Clock,
    leader: JoinSet<()>,
}

impl Group {
    /// With an even seed, retries have their own connector.
    pub(super) fn start(target: Target, seed: u64) -> Self {
        Self::on(MemoryLog::new(SINK, true), target, seed)
    }

    /// As during a rolling upgrade.
    pub(super) fn without_retry_spool() -> Self {
        Self::on(MemoryLog::new(SINK, false), Target::default(), 1)
    }

    fn on(log: MemoryLog, target: Target, seed: u64) -> Self {
        let mut group = Group {
            log,
            target,
            retry_read_time: None,
            settings: SinkKind::example(),
            has_retry_connector: seed & 1 == 0,
            clock: Clock::simulated(seed),
            leader: JoinSet::new(),
        };

        group.change_leader();
        group
    }

    pub(super) fn change_leader(&mut self) {
        let connect = || -> Box<dyn Sink> { Box::new(self.target.clone()) };
        let (main, stragglers) = self.target.with_stragglers();
        let connectors =
            Connectors { main, stragglers: Some(stragglers), retries: self.has_retry_connector.then(connect) };
        self.start_leader(connectors);
    }

    pub(super) fn start_leader(&mut self, connectors: Connectors) {
        assert!(self.leader.try_join_next().is_none(), "the sink loop has panicked");
        let sinks = vec![(SINK.to_owned(), serde_json::from_value(self.settings.clone()).unwrap())];
        let (name, settings) = SinkKind::compile(sinks).pop_first().unwrap();
        self.leader = JoinSet::new();
        let log = DelayedLog(self.log.clone(), self.retry_read_time);
        self.leader.spawn(deliver(log, connectors, self.clock.clone(), name, settings));
    }

    /// Appends a record whose MQTT topic is its sequence number.
    pub(super) fn publish(&self, key: u64, bytes: usize) {
        self.publish_with(key, bytes, false);
    }

    pub(super) fn publish_with(&self, key: u64, bytes: usize, retain: bool) {
        let sequence = self.log.spool().tail.sequence;
        let topic = sequence.to_string();
        let payload = vec![0; bytes];
        let properties = MessageProperties::default();
        self.log.append(&Record {
            id: MessageId::new(self.clock.unix_ms(), 1, sequence),
            client_id: ClientId::new(key.to_string().as_str()).unwrap(),
            username: "".into(),
            address: "".into(),
            message: Arc::new(Message { topic, payload, qos: QoS::AtLeastOnce, retain, properties }),
        });
    }

    /// Publishes one record a second for each key.
    pub(super) async fn publish_for(&self, seconds: u64, keys: u64) {
        for _ in 0..seconds {
            (0..keys).for_each(|key| self.publish(key, 10));
            sleep(Duration::from_secs(1)).await;
        }
    }

    pub(super) async fn drain(&self, seconds: u64) -> Result<(), String> {
        let drained = timeout(Duration::from_secs(seconds), self.log.drained()).await;
        drained.map_err(|_| format!("not drained: {:?}", self.log.spool()))
    }

    /// Returns the sequence numbers of the dead letters, sorted.
    pub(super) fn dead(&self) -> Vec<u64> {
        let letters = self.log.dead_letters();
        let mut dead: Vec<u64> = letters
            .iter()
            .map(|letter| decode_record(&letter.record).unwrap().message.topic.parse().unwrap())
            .collect();
        dead.sort_unstable();
        dead
    }

    /// Checks that no record is lost, and that each key's records first arrive in order and end with the newest one.
    /// Returns the number of duplicates.
    pub(super) fn check(&self) -> Result<usize, String> {
        let stored = self.target.script.lock().stored.clone();
        let mut seen = BTreeSet::new();
        let mut newest = HashMap::new();
        let mut last = HashMap::new();
        for (key, sequence) in &stored {
            last.insert(key, *sequence);
            if seen.insert(*sequence) && newest.insert(key, *sequence) > Some(*sequence) {
                return Err(format!("out of order: {sequence}"));
            }
        }

        let duplicates = stored.len() - seen.len();
        seen.extend(self.dead());
        match (0..self.log.spool().tail.sequence).find(|sequence| !seen.contains(sequence)) {
            Some(sequence) => Err(format!("lost: {sequence}")),
            None if last != newest => Err("a key ends with an old record".to_owned()),
            None => Ok(duplicates),
        }
    }
}
