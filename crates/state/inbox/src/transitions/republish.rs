//! Applies the effects of a republished record once, however often its sink repeats it.

use std::collections::BTreeSet;

use crate::command::{Republish, RepublishAction};
use crate::outcome::{EnqueueResult, Outcome};
use crate::query::LogPosition;
use crate::sequences::RecordSequence;
use crate::state::InboxState;

impl InboxState {
    /// Returns true if this group has committed the record's [`RepublishAction::Publish`].
    #[must_use]
    pub fn has_republished(&self, record: &RecordSequence) -> bool {
        self.stored.republished.contains(record, None)
    }

    pub(crate) fn republish(&mut self, Republish { record, action }: &Republish, place: LogPosition) -> Outcome {
        let applied = &mut self.stored.republished;
        match action {
            RepublishAction::Export(exports) => {
                // A message can have several records for one spool.
                let mut spools: BTreeSet<_> = exports.iter().flat_map(|export| &export.spools).collect();
                spools.retain(|spool| applied.insert(record, Some(spool), place.index));
                for mut export in exports.iter().cloned() {
                    export.spools.retain(|spool| spools.contains(spool));
                    self.stored.spools.export(&export, &mut self.spool_appends);
                }
                Outcome::Done
            }
            RepublishAction::Publish { publish, other_groups } => {
                let is_new = applied.insert(record, None, place.index);
                Outcome::Queued(match publish.as_ref().filter(|_| is_new) {
                    Some(publish) => self.fan_out_and_relay(publish, other_groups, place),
                    None => EnqueueResult::default(),
                })
            }
        }
    }
}
