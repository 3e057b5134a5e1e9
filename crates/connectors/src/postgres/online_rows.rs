//! Reads the client ids that a status table shows as online.
//!
//! It returns none while another cluster writes the table, because that cluster's clients are unknown here.

use super::{
    catalog, database::Database, failure::Failure, position_table::PositionTable, timeout_of, transaction::Transaction,
};
use crate::context::Context;
use rollcall_postgres::{Rows, Statement, quote_identifier};
use rollcall_resources::integration::{ConnectorError, PostgresSinkSettings};
use std::{sync::Arc, time::Duration};
use tokio::time::Instant;

/// Includes the offline rows, so that the work of one query does not depend on the size of the table.
const PAGE_ROWS_MAX: usize = 1_000;
/// A cluster that has not checked the table for this long has stopped, like the one that a restored cluster replaces.
const SILENCE_MIN: Duration = Duration::from_secs(8);
/// The same for a cluster that was seen running.
const SILENCE_AFTER_ACTIVITY: Duration = Duration::from_secs(600);
const SHARED: &str = "another cluster also writes this table, so the rows of unknown clients are not set offline";

/// The latest check by another cluster.
struct ForeignCheck {
    time: String,
    unchanged_since: Instant,
    has_changed: bool,
}

/// One pass over the table, in the order of its key. It holds no connection between pages.
pub struct OnlineRows<'a> {
    database: Arc<Database>,
    settings: &'a PostgresSinkSettings,
    after: Option<String>,
    cluster_id: Arc<str>,
    foreign: Option<ForeignCheck>,
}

impl<'a> OnlineRows<'a> {
    #[must_use]
    pub fn new(settings: &'a PostgresSinkSettings, context: Context) -> Self {
        let cluster_id = context.cluster_id.clone();
        OnlineRows { database: Database::shared(settings, context), settings, after: None, cluster_id, foreign: None }
    }

    /// Returns `None` at the end of the table. After an error, the next call reads the same page.
    pub async fn next_page(&mut self) -> Result<Option<Vec<String>>, ConnectorError> {
        let read = async {
            let mut transaction = self.database.transaction(timeout_of(self.settings)).await?;
            let result = self.select(&mut transaction).await;
            transaction.finish(result).await
        };
        let result = read.await;
        // The other cluster may have the same outage.
        self.foreign.iter_mut().filter(|_| result.is_err()).for_each(|one| one.unchanged_since = Instant::now());
        let (page, foreign) = result?;
        if let Some(time) = foreign.get(0, "time")
            && !self.has_other_stopped(time)?
        {
            tokio::time::sleep(SILENCE_MIN / 8).await;
            return Ok(Some(Vec::new()));
        }
        let Some(last) = page.rows.len().checked_sub(1).and_then(|row| page.get(row, "id")) else { return Ok(None) };
        self.after = Some(last.to_owned());
        let online = (0..page.rows.len()).filter(|row| page.get(*row, "online") == Some("t"));
        Ok(Some(online.filter_map(|row| page.get(row, "id")).map(str::to_owned).collect()))
    }

    /// Fails if the other cluster was seen running.
    fn has_other_stopped(&mut self, time: &str) -> Result<bool, ConnectorError> {
        let seen = |has_changed| ForeignCheck { time: time.to_owned(), unchanged_since: Instant::now(), has_changed };
        let last = self.foreign.get_or_insert_with(|| seen(false));
        if last.time != time {
            *last = seen(true);
        }
        let silence = last.unchanged_since.elapsed();
        if last.has_changed && silence < SILENCE_AFTER_ACTIVITY {
            return Err(ConnectorError::new(SHARED));
        }
        Ok(silence >= SILENCE_MIN)
    }

    async fn select(&self, transaction: &mut Transaction<'_>) -> Result<(Rows, Rows), Failure> {
        let ([key], Some(online)) = (self.settings.upsert_key.as_slice(), &self.settings.online_column) else {
            return Ok(Default::default());
        };
        let table = catalog::find_or_create(transaction, self.settings).await?;
        let [key, online] = [table.column(key)?, table.column(online)?].map(|column| quote_identifier(&column.name));
        let (name, condition) = (&table.name, if self.after.is_some() { "> $1" } else { "IS NOT NULL" });
        let sql = format!(
            "SELECT {key} AS id, {online}::text::boolean AS online FROM {name} WHERE {key} {condition} \
             ORDER BY 1 LIMIT {PAGE_ROWS_MAX}"
        );
        let parameters = self.after.iter().cloned().map(Some).collect();
        let foreign =
            PositionTable::find_or_create(transaction, self.settings).await?.foreign_check(&self.cluster_id, name);
        let mut results = transaction.query(&[Statement::new(sql, parameters), foreign]).await?;
        Ok((results.remove(0), results.remove(0)))
    }
}
