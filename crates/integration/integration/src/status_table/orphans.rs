//! Sets the online rows offline that belong to no client, as after a restore.
//!
//! A key need not be spelled like its client id, as in a `uuid` column. So a row is an orphan only if the lookup of every
//! record has missed it, and it has not changed meanwhile.

use super::{CONFIRM_TIMEOUT, Comparison, PASS_DELAY, ROW_DELAY, decisions::is_online, next_page};
use rollcall_connectors::postgres::{ExpectedRows, OnlineRow, RowState, StatusTable};
use rollcall_presence::{ClientSelection, FeedEntry};
use rollcall_resources::integration::ConnectorError;
use rollcall_types::ClientId;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use tokio::time::{sleep, timeout};

/// The rows for which one lookup of all records is made.
const CANDIDATES_MAX: usize = 200_000;
const REPAIRED_ROWS_MAX: usize = 256;

type Candidates = BTreeMap<String, OnlineRow>;

impl Comparison<'_> {
    pub(super) async fn sweep_orphans(&self) {
        let mut table = self.table();
        let mut errors = 0;
        let mut after = None;
        loop {
            sleep(PASS_DELAY).await;
            if self.has_rule() {
                let result = self.sweep(&mut table, after).await;
                after = self.pause_after_error(result, &mut errors).await.flatten();
            }
        }
    }

    /// Returns the key after which the next call continues.
    async fn sweep(
        &self,
        table: &mut StatusTable<'_>,
        mut after: Option<String>,
    ) -> Result<Option<String>, ConnectorError> {
        let rules = self.leader.node.rules.load_full();
        let mut candidates = Candidates::new();
        loop {
            let page = table.online_rows(after.as_deref()).await?;
            for index in self.without_client(&page.rows).await {
                candidates.insert(page.rows[index].key.clone(), page.rows[index].clone());
            }

            after = page.next;
            if after.is_none() || candidates.len() >= CANDIDATES_MAX {
                break;
            }

            sleep(ROW_DELAY * page.scanned as u32).await;
        }

        self.remove_claimed(table, &mut candidates).await?;
        for orphans in Vec::from_iter(candidates.into_values()).chunks(REPAIRED_ROWS_MAX) {
            // No record has claimed its row while the rule was disabled.
            let has_same_rules = Arc::ptr_eq(&rules, &self.leader.node.rules.load_full());
            if !has_same_rules || table.other_writer(false).await?.is_some() {
                break;
            }

            let rows: Vec<_> = orphans.iter().map(|row| (row.clone(), self.row_of_unknown(&row.key))).collect();
            let current = async { timeout(CONFIRM_TIMEOUT, self.without_client(orphans)).await.unwrap_or_default() };
            self.report(table.set_offline(&rows, current).await?);
            sleep(ROW_DELAY * rows.len() as u32).await;
        }

        Ok(after)
    }

    /// Returns the indexes of the rows whose key is neither an online client nor one that the rules select.
    async fn without_client(&self, rows: &[OnlineRow]) -> BTreeSet<usize> {
        let ids = rows.iter().filter_map(|row| ClientId::new(&row.key).ok()).collect();
        let Some(records) = self.records_of(ids).await else { return BTreeSet::new() };
        let groups = self.leader.node.replication.groups();
        let has_row =
            |last: &FeedEntry| is_online(last) || self.row_of(groups.partition_of(&last.client_id), last).is_some();
        (0..rows.len()).filter(|index| !records.get(&rows[*index].key).is_some_and(|last| has_row(last))).collect()
    }

    async fn remove_claimed(
        &self,
        table: &mut StatusTable<'_>,
        candidates: &mut Candidates,
    ) -> Result<(), ConnectorError> {
        for partition in self.partitions() {
            let mut next = Some(ClientSelection::After(None));
            while let Some(selection) = next.filter(|_| !candidates.is_empty()) {
                let found = self.read_page(partition, selection).await;

                // A value that another column cannot hold must not hide the key.
                let rows = ExpectedRows { variants: Vec::new(), ..self.page_of(partition, &found).rows };
                for state in table.compare(&rows).await? {
                    if let RowState::Equal { key } | RowState::Different { key } = state {
                        candidates.remove(&key);
                    }
                }

                next = next_page(&found);
                sleep(ROW_DELAY * found.clients.len() as u32).await;
            }
        }

        Ok(())
    }
}
