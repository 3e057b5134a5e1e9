//! A sink's spool in memory, on the inbox state machine.

use async_trait::async_trait;
use rollcall_inbox::{
    Command, Export, Health, InboxMaintenance, InboxState, SinkSpools, Spool, SpoolChange, SpoolId, Step,
};
use rollcall_integration::SinkLog;
use rollcall_resources::integration::{DeadLetter, encode_record};
use rollcall_types::{ClusterTime, EncodedRecord, InboxGroup, LogIndex, PartitionId, Record};
use std::{collections::BTreeMap, io, sync::Arc};
use tokio::sync::watch;

#[derive(Default)]
struct Replica {
    state: InboxState,
    index: u64,
    /// By spool number and offset.
    records: BTreeMap<(u64, u64), Arc<EncodedRecord>>,
}

impl Replica {
    fn spool(&self, id: &SpoolId) -> Spool {
        self.state.spools().all().get(id).cloned().unwrap_or_default()
    }

    fn read(&self, spool: &Spool, offset: u64, bytes_max: usize) -> Vec<EncodedRecord> {
        let end = spool.tail.offset.min(offset.saturating_add(bytes_max.max(1) as u64));
        let records = self.records.range((spool.number, offset)..(spool.number, end));
        records.map(|(_, record)| EncodedRecord::clone(record)).collect()
    }
}

/// Clones share the spool.
#[derive(Clone)]
pub(super) struct MemoryLog {
    name: Arc<str>,
    can_defer: bool,
    replica: watch::Sender<Replica>,
    changes: watch::Receiver<Replica>,
}

impl MemoryLog {
    pub(super) fn new(name: &str, can_defer: bool) -> Self {
        let (replica, changes) = watch::channel(Replica::default());
        MemoryLog { name: name.into(), can_defer, replica, changes }
    }

    pub(super) fn append(&self, record: &Record) {
        let unix_ms = record.id.time().unix_ms();
        let record = Arc::new(encode_record(record));
        let exports = vec![Export { record, unix_ms, spools: vec![self.id()], dropped: Vec::new() }];
        self.apply(SpoolChange::Feed { partition: PartitionId(0), after: None, through: None, exports });
    }

    pub(super) fn spool(&self) -> Spool {
        self.replica.borrow().spool(&self.id())
    }

    pub(super) fn dead_letters(&self) -> Vec<DeadLetter> {
        let replica = self.replica.borrow();
        let spool = replica.spool(&SpoolId::DeadLetters(self.name.clone()));
        replica.read(&spool, spool.head.offset, usize::MAX).iter().filter_map(DeadLetter::decode).collect()
    }

    pub(super) fn expired(&self) -> u64 {
        self.replica.borrow().spool(&SpoolId::DeadLetters(self.name.clone())).dropped
    }

    pub(super) fn pending(&self) -> u64 {
        self.spool().pending_records() + self.retry_spool().pending_records()
    }

    /// Returns when no record is pending.
    pub(super) async fn drained(&self) {
        let mut log = self.clone();
        while log.observe().pending_records() + log.retry_spool().pending_records() > 0 {
            log.changed().await;
        }
    }

    fn id(&self) -> SpoolId {
        SpoolId::Sink(self.name.clone())
    }

    fn apply(&self, change: SpoolChange) {
        let steps = vec![Step::Maintenance(InboxMaintenance::Spool(Box::new(change)))];
        self.replica.send_modify(|Replica { state, index, records }| {
            *index += 1;
            drop(state.apply(LogIndex(*index), &Command { now: ClusterTime::default(), steps }));
            records.extend(state.spool_appends().iter().map(|one| ((one.number, one.offset), one.record.clone())));
        });
    }
}

#[async_trait]
impl SinkLog for MemoryLog {
    fn origin(&self) -> (&str, InboxGroup) {
        ("cluster", InboxGroup(0))
    }

    fn observe(&mut self) -> Spool {
        self.changes.mark_unchanged();
        self.spool()
    }

    async fn changed(&mut self) {
        // It cannot fail, because `self` holds a sender.
        let _ = self.changes.changed().await;
    }

    async fn read(&mut self, spool: &Spool, offset: u64, bytes_max: usize) -> io::Result<Vec<EncodedRecord>> {
        Ok(self.replica.borrow().read(spool, offset, bytes_max))
    }

    async fn confirm(&mut self) {}

    fn retry_spool(&self) -> Spool {
        self.replica.borrow().spool(&SpoolId::Retries(self.name.clone()))
    }

    fn spool_of(&self, id: &SpoolId) -> Spool {
        self.replica.borrow().spool(id)
    }

    fn sink_spools(&self) -> SinkSpools {
        SinkSpools::of(self.replica.borrow().state.spools().all(), &self.name)
    }

    async fn change(&mut self, change: SpoolChange) {
        self.apply(change);
    }

    fn can_defer(&self) -> bool {
        self.can_defer
    }

    async fn report(&mut self, health: Health) {
        if self.spool().health != health {
            self.apply(SpoolChange::Report { spool: self.id(), health, published: 0, dropped: 0 });
        }
    }
}
