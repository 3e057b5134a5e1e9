//! Orders a sink's records across inbox groups when its settings change the groups that store them.
//!
//! Each move cuts the spool of every group in two. No group sends a record after the cut until all groups have
//! delivered those before it. These types are stored since format 8.

use rollcall_types::InboxGroup;
use serde::{Deserialize, Serialize};

use super::{SpoolId, SpoolPosition, Spools, retries::SinkSpools};
use std::sync::Arc;

/// Beyond this many unfinished moves of one sink, the oldest is forgotten.
const CUTS_MAX: usize = 1_024;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PlacementChange {
    /// Tells `group` that all nodes have applied this revision of the sink's settings.
    Move { group: InboxGroup, pinned: Option<InboxGroup>, revision: u64 },
    /// Releases the records after the cut with this revision.
    Release(u64),
}

/// Where a sink stores its records, as one group knows it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Placement {
    /// The group that stores all new records, or `None` if each stays in its publisher's group.
    pub pinned: Option<InboxGroup>,
    revision: u64,
    /// The revision of the last move that holds no records back.
    pub released: u64,
    /// The revision of each move and its position in the spool, oldest first.
    cuts: Vec<(u64, SpoolPosition)>,
}

impl Placement {
    /// Returns the revision and the position of the first cut that holds records back.
    #[must_use]
    pub fn barrier(&self) -> Option<(u64, SpoolPosition)> {
        self.cuts.iter().copied().find(|(revision, _)| !self.has_released(*revision))
    }

    #[must_use]
    pub fn has_released(&self, revision: u64) -> bool {
        revision <= self.released
    }

    /// Returns the end of the records that precede the move with this revision.
    #[must_use]
    pub fn end_before(&self, revision: u64) -> SpoolPosition {
        self.cuts.iter().rfind(|cut| cut.0 <= revision).map(|cut| cut.1).unwrap_or_default()
    }

    /// Returns the sequence number before which another group's newer records may have overtaken a pending one.
    #[must_use]
    pub fn overtaken_end(&self) -> u64 {
        self.end_before(self.released).sequence
    }

    /// Returns how far a task whose settings pin the sink to `pinned` may read, or `None` if it has no limit.
    #[must_use]
    pub fn read_limit(&self, pinned: Option<InboxGroup>) -> Option<SpoolPosition> {
        if self.pinned == pinned { self.barrier().map(|cut| cut.1) } else { Some(SpoolPosition::default()) }
    }

    fn cut(&mut self, group: InboxGroup, pinned: Option<InboxGroup>, revision: u64, spools: &SinkSpools) {
        // Nodes apply a move at different times, so old and new records mix. A group that loses publishers counts all
        // of them as old, and one that gains publishers counts all as new. Either keeps the order of each publisher.
        let loses_publishers = self.pinned == Some(group) || pinned.is_some_and(|other| other != group);
        let position = if loses_publishers { spools.main.tail } else { self.end_before(revision) };
        let released = self.released;
        let has_retries = spools.retries.pending_records() > 0;
        self.cuts.retain(|cut| cut.0 > released || cut.1.sequence > spools.main.head.sequence || has_retries);

        if self.cuts.len() == CUTS_MAX {
            self.cuts.remove(0);
        }

        self.cuts.push((revision, position));
        self.pinned = pinned;
        self.revision = revision;
    }
}

impl Spools {
    #[must_use]
    pub fn placement(&self, sink: &str) -> Option<&Placement> {
        self.placements.get(sink)
    }

    pub(super) fn change_placement(&mut self, sink: &Arc<str>, change: PlacementChange) -> Option<()> {
        match change {
            PlacementChange::Move { group, pinned, revision } => {
                // The placement is removed with this spool.
                self.get_or_create(&SpoolId::Sink(sink.clone()));
                let first = Placement { pinned, revision, ..Placement::default() };
                let placement = self.placements.entry(sink.clone()).or_insert(first);
                if revision > placement.revision && pinned != placement.pinned {
                    placement.cut(group, pinned, revision, &SinkSpools::of(&self.by_id, sink));
                }
            }
            PlacementChange::Release(revision) => {
                let placement = self.placements.get_mut(sink)?;
                placement.released = placement.released.max(revision);
            }
        }

        Some(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GROUPS: u16 = 3;

    /// Tries every series of four moves. Each group has one publisher, which sends before and after each cut.
    #[test]
    fn a_publisher_changes_its_group_only_across_a_cut() {
        let sink: Arc<str> = "out".into();
        for series in 0..4_u16.pow(5) {
            let mut groups = vec![Spools::default(); GROUPS.into()];
            let mut sent = vec![Vec::new(); GROUPS.into()];
            for revision in 0..5_u8 {
                let pinned = Some(series >> (2 * revision) & 3).filter(|group| *group < GROUPS).map(InboxGroup);

                // The second round also repeats the command, as a retry does.
                for _ in 0..2 {
                    for (publisher, records) in sent.iter_mut().enumerate() {
                        let group = pinned.map_or(publisher, |group| group.0.into());
                        let tail = &mut groups[group].get_or_create(&SpoolId::Sink(sink.clone())).tail;
                        records.push((group, tail.sequence));
                        tail.sequence += 1;
                    }

                    for (group, spools) in (0..GROUPS).map(InboxGroup).zip(&mut groups) {
                        let change = PlacementChange::Move { group, pinned, revision: revision.into() };
                        spools.change_placement(&sink, change).unwrap();
                    }
                }
            }

            let cuts_before = |(group, sequence): (usize, u64)| {
                groups[group].placements[&sink].cuts.iter().filter(|cut| cut.1.sequence <= sequence).count()
            };
            for pair in sent.iter().flat_map(|records| records.windows(2)) {
                assert!(pair[0].0 == pair[1].0 || cuts_before(pair[0]) < cuts_before(pair[1]), "series {series}");
            }
        }
    }
}
