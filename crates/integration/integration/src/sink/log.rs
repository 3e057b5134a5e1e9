//! What the sink loop needs from its inbox group, and the implementation on Raft.

use crate::{leader::GroupLeader, placement, resync::ResyncHold, retried_records};
use async_trait::async_trait;
use rollcall_export::ViaKey;
use rollcall_inbox::{Advance, Health, Placement, SinkSpools, Spool, SpoolChange, SpoolId, SpoolPosition};
use rollcall_raft::AppliedPosition;
use rollcall_resources::integration::CompiledSink;
use rollcall_types::{EncodedRecord, InboxGroup};
use std::{
    collections::BTreeSet,
    io,
    sync::{Arc, PoisonError},
    time::Duration,
};
use tokio::{sync::watch, time::Instant};

/// After this time without a commit, the leadership is confirmed before a send. A node that was paused or cut off thus
/// does not send old records after its successor's newer ones.
const CONFIRMATION_VALIDITY: Duration = Duration::from_secs(1);

/// One sink's spool in one inbox group, during one term of its leader. After the term, a call may never return.
#[async_trait]
pub trait SinkLog: Send {
    /// Returns the cluster id and the group.
    fn origin(&self) -> (&str, InboxGroup);

    fn via_key(&self) -> ViaKey {
        ViaKey::default()
    }

    /// Returns the current state of the spool.
    fn observe(&mut self) -> Spool;

    /// Returns when the state may differ from the one last observed. Safe to cancel.
    async fn changed(&mut self);

    /// Reads at least one record from an offset before the tail, unless the records were removed meanwhile.
    async fn read(&mut self, spool: &Spool, offset: u64, bytes_max: usize) -> io::Result<Vec<EncodedRecord>>;

    /// Returns the position from which records must wait for older ones in other groups.
    fn read_limit(&self) -> Option<SpoolPosition> {
        None
    }

    /// Returns the sequence number before which the newer records of another group may have overtaken a record.
    fn overtaken_end(&self) -> u64 {
        0
    }

    /// Counts the newer records that another loop has delivered on the same connection.
    fn delivered_elsewhere(&self) -> u64 {
        0
    }

    /// Like [`Self::read`] for records that the loop has seen, so it also returns after the settings have changed.
    async fn reread(&mut self, spool: &Spool, offset: u64, bytes_max: usize) -> io::Result<Vec<EncodedRecord>> {
        self.read(spool, offset, bytes_max).await
    }

    /// Returns for each record whether a newer retained message may have replaced it. By default none has.
    async fn find_replaced(&mut self, records: &[EncodedRecord]) -> io::Result<Vec<bool>> {
        Ok(vec![false; records.len()])
    }

    /// Keeps the sequence numbers of delivered records for the stream's next loop on this leader. Returns those kept before.
    fn swap_delivered_ahead(&self, _stream: Arc<str>, _sequences: BTreeSet<u64>) -> BTreeSet<u64> {
        BTreeSet::new()
    }

    /// Returns only if this node still leads the group.
    async fn confirm(&mut self);

    /// Returns the current state of the sink's retry spool.
    fn retry_spool(&self) -> Spool;

    /// Returns the current state of any spool of the group.
    fn spool_of(&self, id: &SpoolId) -> Spool;

    /// Returns the current state of the sink's spools, all from the same moment.
    fn sink_spools(&self) -> SinkSpools;

    /// Returns when the change is applied, possibly more than once. An advance has no effect if the head has moved,
    /// and may first wait for a resync.
    async fn change(&mut self, change: SpoolChange);

    /// Returns true if the log has a retry spool.
    fn can_defer(&self) -> bool;

    /// Stores the health if it has changed.
    async fn report(&mut self, health: Health);
}

pub(crate) struct ReplicatedLog {
    leader: GroupLeader,
    name: Arc<str>,
    id: SpoolId,
    retries: SpoolId,
    settings: Arc<CompiledSink>,
    changes: watch::Receiver<AppliedPosition>,
    confirmed_at: Instant,
    hold: ResyncHold,
    pinned: Option<InboxGroup>,
}

impl ReplicatedLog {
    pub(crate) fn new(leader: GroupLeader, name: Arc<str>, settings: Arc<CompiledSink>) -> Self {
        let id = SpoolId::Sink(name.clone());
        let retries = SpoolId::Retries(name.clone());
        ReplicatedLog {
            changes: leader.watch(),
            pinned: placement::pinned_group(&leader.node, &name, &settings),
            leader,
            name,
            id,
            retries,
            settings,
            confirmed_at: Instant::now(),
            hold: ResyncHold::default(),
        }
    }

    async fn advance(&mut self, advance: Advance) {
        let advance = self.hold.wait(&self.leader, advance).await;
        let began = Instant::now();
        self.leader.change(SpoolChange::Advance(advance)).await;
        self.confirmed_at = began;
    }
}

#[async_trait]
impl SinkLog for ReplicatedLog {
    fn origin(&self) -> (&str, InboxGroup) {
        (&self.leader.node.config.cluster_id, self.leader.group)
    }

    fn via_key(&self) -> ViaKey {
        self.leader.node.broker.exporter.via_key()
    }

    fn observe(&mut self) -> Spool {
        self.changes.mark_unchanged();
        self.leader.spool(&self.id)
    }

    async fn changed(&mut self) {
        if self.changes.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    async fn read(&mut self, spool: &Spool, offset: u64, bytes_max: usize) -> io::Result<Vec<EncodedRecord>> {
        let records = self.reread(spool, offset, bytes_max).await?;
        // An edited republish sink still cleans its retry spool, whose records precede the edit.
        if !self.settings.is_republish() || spool.number == self.leader.spool(&self.id).number {
            placement::stop_if_changed(&self.leader.node, &self.name, &self.settings, self.leader.group).await;
        }
        Ok(records)
    }

    async fn reread(&mut self, spool: &Spool, offset: u64, bytes_max: usize) -> io::Result<Vec<EncodedRecord>> {
        let mut records = self.leader.read(spool, offset, bytes_max).await?;
        retried_records::check_again(&self.leader, &self.name, spool, offset, &mut records).await?;
        Ok(records)
    }

    async fn find_replaced(&mut self, records: &[EncodedRecord]) -> io::Result<Vec<bool>> {
        retried_records::find_replaced(&self.leader.node, &self.name, records).await
    }

    fn read_limit(&self) -> Option<SpoolPosition> {
        self.leader.inspect(|spools| spools.placement(&self.name)?.read_limit(self.pinned))
    }

    fn overtaken_end(&self) -> u64 {
        self.leader.inspect(|spools| spools.placement(&self.name).map_or(0, Placement::overtaken_end))
    }

    fn swap_delivered_ahead(&self, stream: Arc<str>, sequences: BTreeSet<u64>) -> BTreeSet<u64> {
        let mut kept = self.leader.delivered_ahead.lock().unwrap_or_else(PoisonError::into_inner);
        if sequences.is_empty() { kept.remove(&stream) } else { kept.insert(stream, sequences) }.unwrap_or_default()
    }

    async fn confirm(&mut self) {
        if self.confirmed_at.elapsed() > CONFIRMATION_VALIDITY {
            let began = Instant::now();
            self.leader.confirm().await;
            self.confirmed_at = began;
        }
        self.leader.stop_if_deposed().await;
    }

    fn retry_spool(&self) -> Spool {
        self.leader.spool(&self.retries)
    }

    fn spool_of(&self, id: &SpoolId) -> Spool {
        self.leader.spool(id)
    }

    fn sink_spools(&self) -> SinkSpools {
        self.leader.inspect(|spools| SinkSpools::of(spools.all(), &self.name))
    }

    async fn change(&mut self, change: SpoolChange) {
        let change = match change {
            SpoolChange::Advance(advance) => return self.advance(advance).await,
            SpoolChange::AdvanceExpired(advance, expired) => {
                SpoolChange::AdvanceExpired(self.hold.wait(&self.leader, advance).await, expired)
            }
            SpoolChange::Defer { advance, expired, deferred } if deferred.is_empty() => {
                SpoolChange::Defer { advance: self.hold.wait(&self.leader, advance).await, expired, deferred }
            }
            other => other,
        };
        self.leader.change(change).await;
    }

    fn can_defer(&self) -> bool {
        true
    }

    async fn report(&mut self, health: Health) {
        self.leader.report(&self.id, health).await;
    }
}
