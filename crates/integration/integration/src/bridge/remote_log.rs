//! Lets the leader that has a sink's connection deliver that sink's spool in another inbox group.

use crate::{
    failing_node,
    group_spools::GroupSpools,
    leader::{GroupLeader, RETRY_DELAY},
    placement, retried_records,
    sink::SinkLog,
};
use async_trait::async_trait;
use rollcall_contracts::InboxLog as _;
use rollcall_export::ViaKey;
use rollcall_inbox::{Health, InboxMaintenance, Placement, SinkSpools, Spool, SpoolChange, SpoolId, SpoolPosition};
use rollcall_raft::{SpoolPage, read_spool};
use rollcall_resources::integration::CompiledSink;
use rollcall_types::{EncodedRecord, InboxGroup};
use std::{io, sync::Arc, time::Duration};
use tokio::time::sleep;

const REFRESH_INTERVAL: Duration = Duration::from_millis(500);

pub(super) struct RemoteLog {
    leader: GroupLeader,
    name: Arc<str>,
    settings: Arc<CompiledSink>,
    /// Includes all changes made through this log.
    state: GroupSpools,
    placement: Placement,
}

async fn current_state(leader: &GroupLeader, group: InboxGroup, name: &str) -> (GroupSpools, Placement) {
    loop {
        if let Ok(state) = GroupSpools::of(&leader.node, group).await
            && let Some(placement) = placement::in_group(&leader.node, group, name).await
        {
            return (state, placement);
        }
        sleep(REFRESH_INTERVAL).await;
    }
}

impl RemoteLog {
    pub(super) async fn open(
        leader: &GroupLeader,
        group: InboxGroup,
        name: Arc<str>,
        settings: Arc<CompiledSink>,
    ) -> Self {
        let (state, placement) = current_state(leader, group, &name).await;
        RemoteLog { leader: leader.clone(), name, settings, state, placement }
    }

    async fn refresh(&mut self) {
        (self.state, self.placement) = current_state(&self.leader, self.state.group, &self.name).await;
    }
}

#[async_trait]
impl SinkLog for RemoteLog {
    fn origin(&self) -> (&str, InboxGroup) {
        (&self.leader.node.config.cluster_id, self.state.group)
    }

    fn via_key(&self) -> ViaKey {
        self.leader.node.broker.exporter.via_key()
    }

    fn observe(&mut self) -> Spool {
        self.state.get(&SpoolId::Sink(self.name.clone()))
    }

    async fn changed(&mut self) {
        sleep(REFRESH_INTERVAL).await;
        self.refresh().await;
    }

    async fn read(&mut self, spool: &Spool, offset: u64, bytes_max: usize) -> io::Result<Vec<EncodedRecord>> {
        let mut read = self.state.pending(&SpoolId::Sink(self.name.clone()), bytes_max);
        read.number = spool.number;
        read.offsets = offset..spool.tail.offset;

        let page = read_spool(self.leader.node.replication.groups(), &read).await?;
        if let SpoolPage::Records(records) = page {
            placement::stop_if_changed(&self.leader.node, &self.name, &self.settings, self.state.group).await;
            return Ok(records);
        }

        self.refresh().await;
        Ok(Vec::new())
    }

    fn read_limit(&self) -> Option<SpoolPosition> {
        self.placement.read_limit(Some(self.leader.group))
    }

    fn overtaken_end(&self) -> u64 {
        // The leader's own group may release a move first. After the last one, only retried dead letters arrive here.
        let waiting_for = self.leader.inspect(|spools| {
            let own = spools.placement(&self.name)?;
            own.read_limit(Some(self.leader.group)).map(|_| own.released)
        });
        waiting_for.map_or(u64::MAX, |released| self.placement.end_before(released).sequence)
    }

    fn delivered_elsewhere(&self) -> u64 {
        self.leader.inspect(|spools| SinkSpools::of(spools.all(), &self.name)).delivered()
    }

    async fn find_replaced(&mut self, records: &[EncodedRecord]) -> io::Result<Vec<bool>> {
        retried_records::find_replaced(&self.leader.node, &self.name, records).await
    }

    async fn confirm(&mut self) {
        self.leader.confirm().await;
    }

    fn retry_spool(&self) -> Spool {
        self.state.get(&SpoolId::Retries(self.name.clone()))
    }

    fn spool_of(&self, id: &SpoolId) -> Spool {
        self.state.get(id)
    }

    fn sink_spools(&self) -> SinkSpools {
        SinkSpools::of(&self.state.spools, &self.name)
    }

    async fn change(&mut self, change: SpoolChange) {
        loop {
            self.leader.stop_if_deposed().await;
            let step = InboxMaintenance::Spool(Box::new(change.clone()));
            if self.leader.node.replication.inboxes().propose_maintenance(self.state.group, step).await.is_ok() {
                break;
            }
            sleep(RETRY_DELAY).await;
        }

        self.refresh().await;
    }

    fn can_defer(&self) -> bool {
        true
    }

    async fn report(&mut self, health: Health) {
        let health = failing_node::to_stored(&self.leader.node, health);
        let spool = SpoolId::Sink(self.name.clone());
        if self.state.get(&spool).health != health {
            self.change(SpoolChange::Report { spool, health, published: 0, dropped: 0 }).await;
        }
    }
}
