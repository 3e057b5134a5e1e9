//! Compares a status table with the client records continuously, and repairs it, whatever has made it wrong.
//!
//! The leader of each inbox group looks up the row of every record in its partitions. That of the first group also scans
//! the table for online rows without a record (`orphans`), and watches for a second writer. No progress is stored.

mod decisions;
mod expected;
mod in_flight;
mod orphans;

use crate::{
    findings::{Finding, Findings},
    leader::GroupLeader,
    resync::{initial_load::is_group_loading, status_sinks},
};
use decisions::{Circumstances, is_running, is_unchanged};
use rollcall_connectors::postgres::{Repairs, RowState, StatusTable};
use rollcall_inbox::{Health, SpoolId};
use rollcall_presence::{ClientSelection, FeedEntry, LastTransitions};
use rollcall_resources::integration::{CompiledSink, ConnectorError, PostgresSinkSettings};
use rollcall_types::{ClientId, InboxGroup, PartitionId};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::time::{sleep, timeout};

/// The pause for each record or row, which limits a pass to 5 000 a second in the whole cluster.
const ROW_DELAY: Duration = Duration::from_micros(200);
/// The pause before each pass, and after an error. It lets a second writer send a heartbeat after a common outage.
const PASS_DELAY: Duration = Duration::from_secs(8);
/// The further pause after a pass with rejected rows, each of which the database logs.
const REJECTION_DELAY: Duration = Duration::from_secs(20);
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(3);
/// How long rows stay locked while their records are read again.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(1);
/// After this many errors in a row, the comparison counts as failing.
const ERRORS_MAX: u32 = 3;
const REPAIRED: &str = "rows of the status table differed from the client records, and were repaired";
const SECOND_WRITER: &str = "another cluster also writes the status table, so only the rows of clients that are \
                             connected here are repaired; give each cluster its own table";

pub(crate) struct Comparison<'a> {
    pub(crate) leader: &'a GroupLeader,
    pub(crate) name: &'a Arc<str>,
    pub(crate) sink: &'a CompiledSink,
    pub(crate) settings: &'a PostgresSinkSettings,
    pub(crate) findings: &'a Findings,
}

impl Comparison<'_> {
    /// Returns at once if the sink has no status table.
    pub(crate) async fn run(&self) {
        if self.settings.online_column.is_none() {
            return;
        }

        if self.leader.group == InboxGroup(0) {
            tokio::join!(self.compare_records(), self.sweep_orphans(), self.watch_writers());
        } else {
            self.compare_records().await;
        }
    }

    fn table(&self) -> StatusTable<'_> {
        StatusTable::new(self.settings, self.leader.context(self.name, self.leader.group.0))
    }

    fn has_rule(&self) -> bool {
        status_sinks(&self.leader.node).contains(self.name)
    }

    fn partitions(&self) -> Vec<PartitionId> {
        (0..self.leader.node.replication.groups().topology().partitions).map(PartitionId).collect()
    }

    async fn watch_writers(&self) {
        let mut table = self.table();
        let mut before = None::<String>;
        loop {
            if self.has_rule()
                && let Ok(now) = table.other_writer(true).await
            {
                if is_running(before.as_deref(), now.as_deref()) {
                    self.findings.note(Finding::SecondWriter, 0, SECOND_WRITER.to_owned());
                }
                before = now;
            }

            sleep(HEARTBEAT_INTERVAL).await;
        }
    }

    async fn compare_records(&self) {
        let mut own = self.partitions();
        own.retain(|partition| InboxGroup::for_partition(*partition) == self.leader.group);

        let row_delay = ROW_DELAY * self.leader.node.replication.groups().inbox_groups().count() as u32;
        let mut table = self.table();
        let mut errors = 0;
        let mut failure = None::<String>;
        loop {
            sleep(if failure.is_some() { PASS_DELAY + REJECTION_DELAY } else { PASS_DELAY }).await;

            // It stays reported throughout a long pass.
            let last_failure = failure.take();
            for &partition in &own {
                let mut next = Some(ClientSelection::After(None));
                while let Some(selection) = next.clone().filter(|_| self.is_settled()) {
                    let found = self.read_page(partition, selection).await;
                    let result = self.compare_page(&mut table, partition, &found).await;
                    let Some(repairs) = self.pause_after_error(result, &mut errors).await else { continue };

                    failure = repairs.failure.or(failure);
                    self.report(Repairs { rows: repairs.rows, failure: failure.clone().or(last_failure.clone()) });
                    next = next_page(&found);
                    sleep(row_delay * found.clients.len() as u32).await;
                }
            }
        }
    }

    /// Returns true if the table should have the last event of every client, unless it is in flight.
    fn is_settled(&self) -> bool {
        self.has_rule() && !is_group_loading(self.leader, self.name, self.sink)
    }

    async fn compare_page(
        &self,
        table: &mut StatusTable<'_>,
        partition: PartitionId,
        found: &LastTransitions,
    ) -> Result<Repairs, ConnectorError> {
        let page = self.page_of(partition, found);
        let states = table.compare(&page.rows).await?;
        let wrong = |given: &Circumstances| -> Vec<usize> {
            (0..states.len()).filter(|index| given.is_wrong(&page.clients[*index], &states[*index])).collect()
        };

        let mut given = Circumstances { first_event_ms: self.first_event_ms(), ..Circumstances::default() };
        if wrong(&given).is_empty() || !self.is_settled() {
            return Ok(Repairs::default());
        }

        match in_flight::clients(self.leader, self.name, partition, found.feed_end).await {
            Some(clients) => given.in_flight = clients,
            None => return Ok(Repairs::default()),
        }

        given.has_second_writer = table.other_writer(false).await?.is_some();

        let mut suspects = Vec::new();
        let mut invalid = None;
        for index in wrong(&given) {
            match &states[index] {
                RowState::Invalid(reason) => invalid = Some(reason.clone()),
                _ => suspects.push(index),
            }
        }

        if suspects.is_empty() {
            return Ok(Repairs { rows: 0, failure: invalid });
        }

        let ids = suspects.iter().map(|index| page.clients[*index].client_id.clone()).collect();
        let current = async {
            let now = timeout(CONFIRM_TIMEOUT, self.records_of(ids)).await.ok().flatten().unwrap_or_default();
            let is_current =
                |last: &FeedEntry| now.get(last.client_id.as_str()).is_some_and(|now| is_unchanged(last, now));
            suspects.iter().copied().filter(|index| is_current(&page.clients[*index])).collect()
        };
        let repairs = table.repair(&page.rows, &states, &suspects, current).await?;
        Ok(Repairs { rows: repairs.rows, failure: repairs.failure.or(invalid) })
    }

    fn first_event_ms(&self) -> u64 {
        let spool = self.leader.spool(&SpoolId::Sink(self.name.clone()));
        match self.sink.load_destination {
            Some(_) => 0,
            None if spool.tail.sequence == 0 => u64::MAX,
            None => spool.created_ms,
        }
    }

    /// Waits while the partition is unavailable, which has an alarm of its own.
    async fn read_page(&self, partition: PartitionId, selection: ClientSelection) -> LastTransitions {
        loop {
            match self.leader.node.replication.queries().last_transitions(partition, selection.clone()).await {
                Ok(found) => return found,
                Err(_) => sleep(PASS_DELAY).await,
            }
        }
    }

    /// Reads the last events of the clients that have a record. Returns `None` if a partition is unavailable.
    async fn records_of(&self, client_ids: Vec<ClientId>) -> Option<BTreeMap<String, Arc<FeedEntry>>> {
        let replication = &self.leader.node.replication;
        let mut records = BTreeMap::new();
        let mut by_partition: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for client_id in client_ids {
            by_partition.entry(replication.groups().partition_of(&client_id)).or_default().push(client_id);
        }

        for (partition, mut ids) in by_partition {
            while !ids.is_empty() {
                let selection = ClientSelection::Listed(ids.clone());
                let found = replication.queries().last_transitions(partition, selection).await.ok()?.clients;
                ids = ids.get(found.len()..)?.to_vec();
                records.extend(found.into_iter().filter_map(|(id, last)| Some((id.as_str().to_owned(), last?))));
            }
        }

        Some(records)
    }

    fn report(&self, Repairs { rows, failure }: Repairs) {
        if rows > 0 {
            self.findings.note(Finding::Repaired, rows, REPAIRED.to_owned());
        }

        if let Some(cause) = failure {
            self.findings.note(
                Finding::NotRepaired,
                0,
                format!("rows of the status table cannot be repaired: {cause}"),
            );
        }
    }

    /// Reports lasting errors, unless the delivery reports an outage.
    async fn pause_after_error<T>(&self, result: Result<T, ConnectorError>, errors: &mut u32) -> Option<T> {
        let is_connected = self.leader.spool(&SpoolId::Sink(self.name.clone())).health == Health::Connected;
        *errors = if result.is_err() && is_connected { errors.saturating_add(1) } else { 0 };

        if let Err(error) = &result {
            if *errors >= ERRORS_MAX {
                self.findings.note(Finding::NotRepaired, 0, format!("the status table cannot be compared: {error}"));
            }
            sleep(PASS_DELAY).await;
        }

        result.ok()
    }
}

fn next_page(found: &LastTransitions) -> Option<ClientSelection> {
    found.clients.last().filter(|_| !found.is_complete).map(|(id, _)| ClientSelection::After(Some(id.clone())))
}
