//! Converts the end times of block rules, API tokens and mutes to deadlines in cluster time.
//!
//! Users give and see an end as wall-clock time. It is converted with the offset that the wall clock had when the object
//! was written, so a later jump, or a leader with another clock, neither shortens nor extends it.

use crate::{ApiToken, BlockRule, PreviousPassword, access::tags};
use rollcall_types::{ClusterTime, RealTime, WallTime};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The only kind of resource that has an end.
pub const MUTE_KIND: &str = "alert-mutes";

/// The end of an object, with the tag of its version.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct EndTime {
    pub at: WallTime,
    pub tag: u64,
}

impl BlockRule {
    #[must_use]
    pub fn end(&self) -> Option<EndTime> {
        self.expires_at.map(|at| EndTime { at, tag: self.tag() })
    }
}

impl ApiToken {
    #[must_use]
    pub fn end(&self) -> Option<EndTime> {
        self.expires_at.map(|at| EndTime { at, tag: self.tag() })
    }
}

impl PreviousPassword {
    #[must_use]
    pub fn end(&self) -> EndTime {
        EndTime { at: self.ends_at, tag: tags::of_overlap(self.ends_at) }
    }
}

/// By tag, the offsets of the objects that were written before the wall clock last jumped. This type is stored.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
pub struct WrittenOffsets(BTreeMap<u64, i64>);

impl WrittenOffsets {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Call it before the offset changes, with all objects that exist. It forgets the others.
    pub(crate) fn keep(&mut self, tags: impl Iterator<Item = u64>, real_time: &RealTime) {
        self.0 = tags.map(|tag| (tag, self.offset_ms(tag, real_time))).collect();
    }

    pub(crate) fn deadline(&self, end: EndTime, real_time: &RealTime) -> ClusterTime {
        ClusterTime(end.at.unix_ms()).shifted(self.offset_ms(end.tag, real_time).saturating_neg())
    }

    fn offset_ms(&self, tag: u64, real_time: &RealTime) -> i64 {
        self.0.get(&tag).copied().unwrap_or_else(|| real_time.offset_ms())
    }
}
