//! Loads a group's log from sled at startup and rejects it unless it matches what was acknowledged.
//!
//! Recovery checks that:
//! * the stored revision is not behind the witness;
//! * the entries cover the range given in the log metadata without gaps;
//! * each entry has a valid checksum, matches its key, and names the previous entry's term;
//! * the last entry has the last log id given in the log metadata.
//!
//! By Raft's Log Matching property, these checks also detect an outdated version of an entry if sled resurrects one.

use crate::{
    error::{CorruptLog, StoreError},
    log::{
        entry_cache::EntryCache,
        group::GroupLog,
        record::{EntryDecoder, LogMetadata, METADATA_KEY, RETIRED_KEY, StoredEntry, parse_entry_key},
    },
    raft_types::LogId,
};
use rollcall_types::GroupId;
use std::path::Path;

/// Loads and verifies a group's log. `witnessed` is the sequence number of the group's last acknowledged batch
/// according to the witness, or 0 if none is known.
pub(crate) fn recover(
    id: GroupId,
    tree: sled::Tree,
    witnessed: u64,
    cache_bytes: usize,
    path: &Path,
) -> Result<GroupLog, StoreError> {
    let database = |error: sled::Error| StoreError::Database { path: path.to_owned(), reason: error.to_string() };
    let damaged = |index: Option<u64>, reason: String| CorruptLog { group: id, index, reason };
    let mark = match tree.get(METADATA_KEY).map_err(database)? {
        Some(value) => Some(LogMetadata::decode(id, &value)?),
        None => None,
    };

    let revision = mark.as_ref().map_or(0, |mark| mark.revision);
    if revision < witnessed {
        let reason = format!("write {witnessed} was acknowledged, but the database ends with write {revision}");
        return Err(damaged(None, reason).into());
    }

    let mark = mark.unwrap_or_default();
    let extent = mark.extent;
    let mut chain = ChainValidator { group: id, next_index: extent.first, last: None, last_purged: extent.purged };
    let mut decoder = EntryDecoder::new(id);
    let mut cache = EntryCache::new(cache_bytes);

    let mut leftover = None;
    for item in tree.iter() {
        let (key, value) = item.map_err(database)?;
        if key.as_ref() == METADATA_KEY || key.as_ref() == RETIRED_KEY {
            continue;
        }

        let Some((index, part)) = parse_entry_key(&key) else {
            return Err(damaged(None, format!("there is an unknown record {:02x?}", key.as_ref())).into());
        };
        if extent.purged.is_some_and(|purged| index <= purged.index) {
            leftover.get_or_insert(index);
            continue;
        }

        if let Some(stored) = decoder.push_part(index, part, &value)? {
            chain.check_entry(&stored)?;
            cache.push(index, stored.entry, stored.bytes);
            cache.mark_durable(index + 1);
        }
    }

    if decoder.has_partial_entry() {
        return Err(damaged(Some(chain.next_index), "the last part of the entry is missing".to_owned()).into());
    }

    chain.check_last_entry(extent.last)?;
    cache.finish_recovery(extent.end());

    let leftover = leftover.zip(extent.purged).map(|(from, purged)| from..purged.index.saturating_add(1));
    Ok(GroupLog::new(id, Some(tree), mark, leftover, cache))
}

/// Verifies that log entries are consecutive and that the previous term stored with each entry matches its predecessor.
struct ChainValidator {
    group: GroupId,
    next_index: u64,
    last: Option<LogId>,
    /// The last purged entry, which precedes the first stored one.
    last_purged: Option<LogId>,
}

impl ChainValidator {
    fn check_entry(&mut self, stored: &StoredEntry) -> Result<(), CorruptLog> {
        let log_id = stored.entry.log_id;
        if log_id.index != self.next_index {
            return Err(self
                .corruption_error(self.next_index, format!("the entry is missing, the next one is {}", log_id.index)));
        }

        let before = match self.last {
            Some(last) => Some(last.leader_id.term),
            // The first entry ever appended is stored without a previous term. That stays valid even if a purge of
            // earlier indexes was recorded afterwards.
            None if stored.previous_term.is_none() => None,
            None => self.last_purged.map(|before| before.leader_id.term),
        };

        if stored.previous_term != before {
            let named = stored.previous_term.map_or_else(|| "none".to_owned(), |term| term.to_string());
            let found = before.map_or_else(|| "none".to_owned(), |term| term.to_string());
            let reason =
                format!("the entry expects a predecessor with term {named}, but the previous entry has term {found}");
            return Err(self.corruption_error(log_id.index, reason));
        }

        self.last = Some(log_id);
        self.next_index += 1;
        Ok(())
    }

    fn check_last_entry(self, last: Option<LogId>) -> Result<(), CorruptLog> {
        let found = self.last.or(self.last_purged);
        if found == last {
            return Ok(());
        }

        let show = |log_id: Option<LogId>| log_id.map_or_else(|| "nothing".to_owned(), |log_id| log_id.to_string());
        let index = last.map_or(self.next_index, |last| last.index);
        Err(self
            .corruption_error(index, format!("the log ends with {}, it should end with {}", show(found), show(last))))
    }

    fn corruption_error(&self, index: u64, reason: String) -> CorruptLog {
        CorruptLog { group: self.group, index: Some(index), reason }
    }
}
