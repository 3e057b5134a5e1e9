//! Stores all records of a sink with a single connection in one inbox group, whose log gives them one order.

use super::Exporter;
use crate::planned::PlannedExports;
use futures_util::future::join_all;
use rollcall_contracts::PendingOutcome;
use rollcall_inbox::{Export, Operation, Outcome, RecordSequence, Republish, RepublishAction, SpoolId};
use rollcall_types::{ClientId, Epoch, InboxGroup, Incarnation};
use std::{collections::BTreeSet, iter::once, sync::Arc};

impl Exporter {
    /// Returns the group that stores all records of the spool, or `None` if they stay in their publishers' groups.
    #[must_use]
    pub fn pinned_group(&self, spool: &SpoolId) -> Option<InboxGroup> {
        let SpoolId::Sink(name) = spool else { return None };
        let owner = self.sinks.load().get(name)?.pinned_to(name)?;
        Some(self.log.as_ref()?.group_of(&owner))
    }

    /// Returns the groups that may have receipts of a client in the group `own`.
    pub fn receipt_groups(&self, own: InboxGroup) -> Vec<InboxGroup> {
        let sinks = self.sinks.load();
        let groups = sinks.keys().filter_map(|name| self.pinned_group(&SpoolId::Sink(name.clone())));
        let uses_own = !sinks.is_empty();
        let distinct: BTreeSet<_> = groups.filter(|group| *group != own).chain(uses_own.then_some(own)).collect();
        Vec::from_iter(distinct)
    }

    /// Returns the group for each record and spool.
    #[inline]
    pub fn groups_of(&self, planned: &PlannedExports) -> impl Iterator<Item = InboxGroup> {
        let spools = planned.exports.iter().flat_map(|export| &export.spools);
        spools.map(move |spool| self.pinned_group(spool).unwrap_or(planned.group))
    }

    /// Returns the records that stay in the planned group, and those for other groups. `None` if all of them stay.
    #[must_use]
    pub fn split(&self, planned: &PlannedExports) -> Option<(PlannedExports, Vec<PlannedExports>)> {
        self.groups_of(planned).find(|group| *group != planned.group)?;

        let mut exports = planned.exports.clone();
        let mut others = Vec::<PlannedExports>::new();
        for Export { record, unix_ms, spools, .. } in &mut exports {
            spools.retain(|spool| {
                let Some(group) = self.pinned_group(spool).filter(|group| *group != planned.group) else { return true };
                let moved = Export {
                    record: record.clone(),
                    unix_ms: *unix_ms,
                    spools: vec![spool.clone()],
                    dropped: Vec::new(),
                };

                match others.iter_mut().find(|other| other.group == group) {
                    Some(other) => push_shared(&mut other.exports, moved),
                    None => others.push(PlannedExports { group, exports: vec![moved] }),
                }

                false
            });

            if spools.is_empty() {
                *record = self.no_record.clone();
            }
        }

        exports.retain(|export| !export.spools.is_empty() || !export.dropped.is_empty());
        Some((PlannedExports { group: planned.group, exports }, others))
    }

    /// Like [`Self::split`], but no records stay if they cannot share a proposal with an operation of this size.
    pub fn split_for_receipts(
        &self,
        planned: &PlannedExports,
        operation_bytes: usize,
    ) -> Option<(PlannedExports, Vec<PlannedExports>)> {
        let split = self.split(planned);
        let group = planned.group;
        if split.as_ref().map_or(planned, |(own, _)| own).fits_with(operation_bytes) {
            return split;
        }

        let (exports, mut others) =
            split.map_or_else(|| (planned.exports.clone(), Vec::new()), |(own, others)| (own.exports, others));
        others.push(PlannedExports { group, exports });
        Some((PlannedExports { group, exports: Vec::new() }, others))
    }

    /// Proposes each record to its group.
    pub fn propose(
        &self,
        planned: &PlannedExports,
        incarnation: Incarnation,
        publisher: Option<(ClientId, Epoch)>,
    ) -> Option<PendingOutcome> {
        match self.split(planned) {
            None => self.propose_to_group(planned, incarnation, publisher),
            Some((own, others)) => Some(propose_parts(once(&own).chain(&others), |part| {
                self.propose_to_group(part, incarnation, publisher.clone())
            })),
        }
    }

    /// Like [`Self::propose`], but a spool ignores the records if an earlier attempt to republish has stored them.
    pub fn propose_republished(
        &self,
        planned: &PlannedExports,
        incarnation: Incarnation,
        record: &RecordSequence,
    ) -> PendingOutcome {
        let propose = |part: &PlannedExports| {
            let log = self.log_for(part)?;
            self.charge(part);
            let republish = Republish { record: record.clone(), action: RepublishAction::Export(part.exports.clone()) };
            Some(log.propose(part.group, incarnation, Operation::Republish(Box::new(republish))))
        };

        match self.split(planned) {
            None => propose_parts(once(planned), propose),
            Some((own, others)) => propose_parts(once(&own).chain(&others), propose),
        }
    }

    /// The outcome follows those of all records that this node has proposed to the group.
    pub fn propose_empty(&self, group: InboxGroup, incarnation: Incarnation) -> Option<PendingOutcome> {
        let operation = self.operation(&PlannedExports { group, exports: Vec::new() }, None, None);
        Some(self.log.as_ref()?.propose(group, incarnation, operation))
    }
}

/// The outcome is `Done` once every sink has its records.
fn propose_parts<'a>(
    parts: impl Iterator<Item = &'a PlannedExports>,
    propose: impl Fn(&PlannedExports) -> Option<PendingOutcome>,
) -> PendingOutcome {
    let propose = |part: &PlannedExports| propose(part).filter(|_| part.is_required());
    let outcomes = join_all(parts.filter(|part| !part.exports.is_empty()).filter_map(propose));
    Box::pin(async move {
        outcomes.await.into_iter().find(|outcome| !matches!(outcome, Ok(Outcome::Done))).unwrap_or(Ok(Outcome::Done))
    })
}

/// Sinks share a record, because a copy for each could exceed the size of a proposal.
fn push_shared(exports: &mut Vec<Export>, export: Export) {
    match exports.last_mut() {
        Some(last) if Arc::ptr_eq(&last.record, &export.record) => last.spools.extend(export.spools),
        _ => exports.push(export),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rollcall_types::EncodedRecord;

    #[test]
    fn sinks_in_one_group_share_a_record() {
        let [first, second] = [1, 2].map(|byte| Arc::new(EncodedRecord(vec![byte])));
        let mut exports = Vec::new();
        for (record, sink) in [(first.clone(), "a"), (first, "b"), (second, "a")] {
            let spools = vec![SpoolId::Sink(sink.into())];
            push_shared(&mut exports, Export { record, unix_ms: 0, spools, dropped: Vec::new() });
        }
        assert_eq!(exports.iter().map(|export| export.spools.len()).collect::<Vec<_>>(), [2, 1]);
    }
}
