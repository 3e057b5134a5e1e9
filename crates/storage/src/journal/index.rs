//! Which durable records of the journal are live, and where they are. In memory only: recovery builds it from the
//! commits just as the writer does.

use crate::{
    journal::{record::Key, segment::Location},
    log::record::Mark,
};
use rollcall_types::GroupId;
use std::collections::BTreeMap;

/// The live records of all groups.
#[derive(Default)]
pub(crate) struct Index {
    groups: BTreeMap<GroupId, Records>,
    live: LiveBytes,
}

/// The live records of one group, by log index.
#[derive(Default)]
struct Records {
    log: BTreeMap<u64, Location>,
    /// Purged entries, and excerpts.
    archive: BTreeMap<u64, Location>,
    /// One past the last purged entry.
    purged_end: u64,
}

/// Bytes of live records, of each segment that has any.
#[derive(Default)]
struct LiveBytes(BTreeMap<u64, u64>);

impl LiveBytes {
    fn add(&mut self, location: &Location) {
        *self.0.entry(location.segment.number).or_default() += location.bytes();
    }

    fn subtract(&mut self, dead: impl IntoIterator<Item = Location>) {
        for location in dead {
            let bytes = self.0.entry(location.segment.number).or_default();
            *bytes -= location.bytes();
            if *bytes == 0 {
                self.0.remove(&location.segment.number);
            }
        }
    }
}

impl Index {
    /// Takes in one durable write.
    pub(crate) fn commit(&mut self, values: Vec<(Key, Location)>, marks: &[(GroupId, Mark)]) {
        for (key, location) in values {
            let records = self.groups.entry(key.group).or_default();
            let target = if key.is_excerpt { &mut records.archive } else { &mut records.log };
            self.live.add(&location);
            self.live.subtract(target.insert(key.index, location));
        }
        for (group, Mark { extent, .. }) in marks {
            let records = self.groups.entry(*group).or_default();
            while let Some(truncated) = records.log.last_entry().filter(|last| *last.key() >= extent.end()) {
                self.live.subtract([truncated.remove()]);
            }
            let purged_end = extent.purged.map_or(0, |purged| purged.index.saturating_add(1));
            // Only erasing a log moves this back.
            if std::mem::replace(&mut records.purged_end, purged_end) > purged_end {
                self.live.subtract(std::mem::take(&mut records.archive).into_values());
            }
            while let Some(purged) = records.log.first_entry().filter(|first| *first.key() < records.purged_end) {
                let (index, location) = purged.remove_entry();
                // An excerpt wins: an entry that a leader's snapshot purged may never have been committed.
                let has_excerpt = records.archive.get(&index).is_some_and(|kept| kept.is_excerpt);
                self.live.subtract(if has_excerpt { Some(location) } else { records.archive.insert(index, location) });
            }
        }
    }

    pub(crate) fn get(&self, key: Key) -> Option<&Location> {
        let records = self.groups.get(&key.group)?;
        let mut found = [&records.log, &records.archive].into_iter().filter_map(|part| part.get(&key.index));
        found.find(|location| location.is_excerpt == key.is_excerpt)
    }

    /// Index and bytes of what is kept of purged entries, from an index on.
    pub(crate) fn archived(&self, group: GroupId, from: u64, most: usize) -> Vec<(u64, u64)> {
        let Some(records) = self.groups.get(&group) else { return Vec::new() };
        let purged = records.archive.range(from.min(records.purged_end)..records.purged_end);
        purged.take(most).map(|(index, location)| (*index, location.bytes())).collect()
    }

    pub(crate) fn release(&mut self, group: GroupId, indexes: &[u64]) {
        if let Some(records) = self.groups.get_mut(&group) {
            self.live.subtract(indexes.iter().filter_map(|index| records.archive.remove(index)));
        }
    }

    /// Releases the whole archive of a group, with the excerpts of a snapshot that was never installed.
    pub(crate) fn release_all(&mut self, group: GroupId) {
        if let Some(records) = self.groups.get_mut(&group) {
            self.live.subtract(std::mem::take(&mut records.archive).into_values());
        }
    }

    pub(crate) fn has_archive(&self, group: GroupId) -> bool {
        self.groups.get(&group).is_some_and(|records| !records.archive.is_empty())
    }

    pub(crate) fn live_bytes(&self) -> u64 {
        self.live.0.values().sum()
    }

    pub(crate) fn is_live(&self, segment: u64) -> bool {
        self.live.0.contains_key(&segment)
    }

    /// The live records of a segment, with their offsets. Looks at all records.
    pub(crate) fn keys_in(&self, segment: u64) -> Vec<(u64, Key)> {
        let mut keys = Vec::new();
        for (&group, records) in &self.groups {
            let within = records.log.iter().chain(&records.archive).filter(|(_, at)| at.segment.number == segment);
            keys.extend(within.map(|(&index, at)| (at.offset, Key { group, index, is_excerpt: at.is_excerpt })));
        }
        keys
    }
}
