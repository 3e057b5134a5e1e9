//! Makes the records that replace some dead letters of a sink in one log entry.

use crate::{Integration, group_spools::GroupSpools, retain_only, retried_records};
use rollcall_inbox::{Advance, SinkSpools, SpoolChange};
use rollcall_raft::run_blocking;
use rollcall_resources::integration::{DeadLetter, IntegrationError};
use rollcall_types::EncodedRecord;
use std::{collections::BTreeMap, time::Duration};
use tokio::time::{Instant, sleep};

/// A batch ends with the letter that takes it beyond this size, or beyond a fraction of the sink's limit.
const BATCH_BYTES: u64 = 256 << 10;
const BATCH_DIVISOR: u64 = 16;
const SPACE_CHECK_INTERVAL: Duration = Duration::from_millis(50);
const WARNINGS_MAX: usize = 20;
const OTHER_WARNINGS: &str = "with other warnings; list the dead letters for their reasons";

#[derive(Default)]
pub(super) struct RetryBatch {
    letters: usize,
    records: Vec<EncodedRecord>,
    bytes: u64,
    warnings: Vec<String>,
}

impl RetryBatch {
    /// Shortens `letters` to those in the batch. Returns `None` if the sink has no space for it before the deadline.
    pub(super) async fn plan(
        node: &Integration,
        sink: &str,
        letters: &mut Vec<EncodedRecord>,
        deadline: Instant,
    ) -> Result<Option<Self>, IntegrationError> {
        let exporter = node.broker.exporter.clone();
        let name = sink.to_owned();
        let limit = exporter.spool_limit(sink, node.sinks.load().get(sink).ok_or(IntegrationError::NotFound)?);
        let decoded: Vec<_> = letters.iter().map(DeadLetter::decode).collect();
        let evaluate = move || {
            let mut batch = RetryBatch::default();
            for letter in decoded {
                batch.letters += 1;
                let Some(letter) = letter else { continue };

                let mut retried = exporter.retry(&name, letter.record);
                retried.records.iter_mut().for_each(|record| retain_only::mark_retried(record, &letter.reason));
                batch.bytes += size(&retried.records);
                batch.records.extend(retried.records);
                batch.warnings.extend(retried.warning);

                if batch.bytes >= BATCH_BYTES.min(limit / BATCH_DIVISOR) || Instant::now() >= deadline {
                    break;
                }
            }

            batch
        };

        let batch = run_blocking(evaluate).await.map_err(|_| IntegrationError::Unavailable)?;
        letters.truncate(batch.letters);

        let growth = batch.bytes.saturating_sub(size(letters));
        while growth > 0 && !has_space(node, sink, growth, limit).await? {
            if Instant::now() >= deadline {
                return Ok(None);
            }
            sleep(SPACE_CHECK_INTERVAL).await;
        }

        Ok(Some(batch))
    }

    /// Moves the records into the change that also removes their letters, so that no failure repeats or loses one.
    pub(super) async fn change(
        &mut self,
        node: &Integration,
        sink: &str,
        advance: Advance,
    ) -> Result<SpoolChange, IntegrationError> {
        let mut moved = retried_records::prepare(node, sink, std::mem::take(&mut self.records)).await?;

        // Only a record of format 8 has a provenance, and so more than one output.
        let additional = moved.split_off(self.letters.min(moved.len()));
        let advance = Advance { moved, ..advance };
        Ok(if additional.is_empty() {
            SpoolChange::Advance(advance)
        } else {
            SpoolChange::AdvanceExpanded(advance, additional)
        })
    }

    pub(super) fn add_warnings(self, counts: &mut BTreeMap<String, u64>) {
        for warning in self.warnings {
            let fits = counts.len() < WARNINGS_MAX || counts.contains_key(&warning);
            *counts.entry(if fits { warning } else { OTHER_WARNINGS.to_owned() }).or_default() += 1;
        }
    }
}

fn size(records: &[EncodedRecord]) -> u64 {
    records.iter().map(EncodedRecord::spool_bytes).sum()
}

/// Outputs can be much larger than their letters, and must leave space for publishers. A spool that is full of dead
/// letters drains only through a retry, so it accepts a batch whenever the previous one is delivered.
async fn has_space(node: &Integration, sink: &str, growth: u64, limit: u64) -> Result<bool, IntegrationError> {
    let mut used = 0;
    let mut backlog = 0;
    for group in GroupSpools::of_all(node).await? {
        let spools = SinkSpools::of(&group.spools, sink);
        used += spools.bytes();
        backlog += spools.main.pending_bytes() + spools.retries.pending_bytes();
    }

    Ok(used + growth <= limit / 2 || (backlog <= limit / BATCH_DIVISOR && used / 2 <= limit))
}
