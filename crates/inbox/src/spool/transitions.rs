//! Applies the commands that change spools.

use std::sync::Arc;

use rollcall_types::EncodedRecord;

use super::{
    Advance, BLOCK_BYTES, BLOCK_DURATION_MS, Block, Export, Exports, Spool, SpoolAppend, SpoolChange, SpoolId, Spools,
};
use crate::command::Operation;
use crate::outcome::Outcome;
use crate::query::LogPosition;
use crate::state::InboxState;

impl InboxState {
    #[must_use]
    pub fn spools(&self) -> &Spools {
        &self.stored.spools
    }

    /// Returns the records that the last applied entry added to the spools.
    #[must_use]
    pub fn spool_appends(&self) -> &[SpoolAppend] {
        &self.spool_appends
    }

    pub(crate) fn export(
        &mut self,
        Exports { exports, publisher, accept }: &Exports,
        place: LogPosition,
    ) -> Option<Outcome> {
        if let Some((client_id, epoch)) = publisher
            && self.stored.epochs.insert_max(client_id, *epoch) > *epoch
        {
            return None;
        }
        let (outcome, is_new) = match accept {
            None => (Outcome::Done, true),
            Some(Operation::Accept { attachment, packet_id, publish, other_groups }) => {
                let slot = self.attachments.get(attachment).copied()?;
                let is_new = !self.stored.inboxes.get(slot)?.awaiting_pubrel.iter().any(|id| id == *packet_id);
                (self.accept(slot, *packet_id, publish.as_ref(), other_groups, place)?, is_new)
            }
            Some(_) => return None,
        };
        if is_new {
            exports.iter().for_each(|export| self.stored.spools.export(export, &mut self.spool_appends));
        }
        Some(outcome)
    }

    pub(crate) fn change_spool(&mut self, change: &SpoolChange) -> Option<Outcome> {
        let (spools, appends) = (&mut self.stored.spools, &mut self.spool_appends);
        match change {
            SpoolChange::Advance(advance) => spools.advance(advance, appends)?,
            SpoolChange::Remove { spool: id, tail } => {
                spools.by_id.get(id).filter(|spool| spool.tail == *tail)?;
                for id in id.counterpart().iter().chain([id]) {
                    spools.by_id.remove(id);
                    spools.blocks.remove(id);
                    spools.pinned.spools.remove(id);
                }
                if let SpoolId::Source(name) = id {
                    spools.sources.remove(name);
                }
                if let SpoolId::Sink(name) = id {
                    spools.by_id.remove(&SpoolId::Retries(name.clone()));
                    spools.resyncs.remove_sink(name);
                }
            }
            SpoolChange::Report { spool, health, published, dropped } => {
                let spool = spools.get_or_create(spool);
                spool.health = health.clone();
                spool.moved += published;
                spool.dropped += dropped;
            }
            SpoolChange::Feed { partition, after, through, exports } => {
                (spools.feed_offsets.get(partition) == after.as_ref()).then_some(())?;
                match through {
                    Some(through) => spools.feed_offsets.insert(*partition, *through),
                    None => spools.feed_offsets.remove(partition),
                };
                exports.iter().for_each(|export| spools.export(export, appends));
            }
            SpoolChange::Resync { with, updates } => {
                let is_accepted = match with {
                    Some(change) => self.change_spool(change).is_some(),
                    None => updates.iter().all(|update| spools.resyncs.fits(update)),
                };
                is_accepted.then_some(())?;
                updates.iter().for_each(|update| self.stored.spools.resyncs.apply(update));
            }
            SpoolChange::Pinned(change) => self.change_pinned(change)?,
            SpoolChange::SourceState(name, state) => {
                // The state is removed with this spool.
                spools.get_or_create(&SpoolId::Source(name.clone()));
                spools.sources.insert(name.clone(), state.clone());
            }
            SpoolChange::Coverage(change) => spools.coverage.apply(*change),
            SpoolChange::AdvanceExpired(advance, expired) => {
                let dead_letters = advance.spool.counterpart()?;
                spools.advance(advance, appends)?;
                spools.get_or_create(&dead_letters).dropped += expired;
            }
            SpoolChange::Defer { advance, expired, deferred } => spools.defer(advance, *expired, deferred, appends)?,
            SpoolChange::Append { spool, records, dropped } => {
                records.iter().for_each(|record| spools.append(spool, record, 0, appends));
                spools.get_or_create(spool).dropped += dropped;
            }
        }
        Some(Outcome::Done)
    }
}

impl Spools {
    fn get_or_create(&mut self, id: &SpoolId) -> &mut Spool {
        self.by_id.entry(id.clone()).or_insert_with(|| {
            self.last_number += 1;
            Spool { number: self.last_number, ..Spool::default() }
        })
    }

    pub(super) fn export(
        &mut self,
        Export { record, unix_ms, spools, dropped }: &Export,
        appends: &mut Vec<SpoolAppend>,
    ) {
        spools.iter().for_each(|id| self.append(id, record, *unix_ms, appends));
        dropped.iter().for_each(|id| self.get_or_create(id).dropped += 1);
    }

    fn append(&mut self, id: &SpoolId, record: &Arc<EncodedRecord>, unix_ms: u64, appends: &mut Vec<SpoolAppend>) {
        let spool = self.get_or_create(id);
        let start = spool.tail;
        if start.sequence == 0 {
            spool.created_ms = unix_ms;
        }
        spool.tail = start.after(record);
        appends.push(SpoolAppend { number: spool.number, offset: start.offset, record: record.clone() });
        if !id.is_history() {
            return;
        }
        let blocks = self.blocks.entry(id.clone()).or_default();
        let is_open = |block: &&mut Block| {
            start.offset - block.start.offset < BLOCK_BYTES
                && unix_ms.saturating_sub(block.earliest_ms) < BLOCK_DURATION_MS
        };
        match blocks.back_mut().filter(is_open) {
            Some(block) => {
                (block.earliest_ms, block.latest_ms) = (block.earliest_ms.min(unix_ms), block.latest_ms.max(unix_ms))
            }
            None => blocks.push_back(Block { start, earliest_ms: unix_ms, latest_ms: unix_ms }),
        }
    }

    fn defer(
        &mut self,
        advance: &Advance,
        expired: u64,
        deferred: &[Arc<EncodedRecord>],
        appends: &mut Vec<SpoolAppend>,
    ) -> Option<()> {
        let (SpoolId::Sink(name) | SpoolId::Retries(name)) = &advance.spool else { return None };
        let removed = advance.to.sequence.checked_sub(advance.from.sequence)?;
        (expired.saturating_add((advance.moved.len() + deferred.len()) as u64) <= removed).then_some(())?;
        self.advance(advance, appends)?;
        if expired > 0 {
            self.get_or_create(&SpoolId::DeadLetters(name.clone())).dropped += expired;
        }
        let retries = SpoolId::Retries(name.clone());
        deferred.iter().for_each(|record| self.append(&retries, record, 0, appends));
        Some(())
    }

    fn advance(
        &mut self,
        Advance { spool: id, number, from, to, moved }: &Advance,
        appends: &mut Vec<SpoolAppend>,
    ) -> Option<()> {
        let spool = self.by_id.get_mut(id).filter(|spool| spool.number == *number && spool.head == *from)?;
        let is_within = (from.offset..=spool.tail.offset).contains(&to.offset)
            && (from.sequence + moved.len() as u64..=spool.tail.sequence).contains(&to.sequence);
        is_within.then_some(())?;
        spool.head = *to;
        spool.moved += moved.len() as u64;
        let is_empty = spool.tail == *to;
        if let Some(blocks) = self.blocks.get_mut(id) {
            // The block that contains the head stays, because it may have grown since the command was proposed.
            while blocks.get(1).is_some_and(|next| next.start.offset <= to.offset) || (is_empty && !blocks.is_empty()) {
                blocks.pop_front();
            }
            blocks.front_mut().into_iter().for_each(|first| first.start = *to);
        }
        if let Some(target) = id.counterpart() {
            moved.iter().for_each(|record| self.append(&target, record, 0, appends));
        }
        Some(())
    }
}
