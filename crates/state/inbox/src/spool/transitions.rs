//! Applies the commands that change spools.

use std::sync::Arc;

use rollcall_types::EncodedRecord;

use super::retries::SinkSpools;
use super::{Advance, BLOCK_BYTES, BLOCK_DURATION_MS, Block, Export, Spool, SpoolAppend, SpoolChange, SpoolId, Spools};
use crate::loss_reason::LossReason;
use crate::losses::{Loss, LossSubject};

impl Spools {
    pub(crate) fn apply(&mut self, change: &SpoolChange, appends: &mut Vec<SpoolAppend>) -> Option<()> {
        match change {
            SpoolChange::Advance(advance) => self.advance(advance, appends)?,
            SpoolChange::Remove { spool: id, tail } => {
                self.by_id.get(id).filter(|spool| spool.tail == *tail)?;
                self.record_loss(LossReason::RecordsDeleted, id, self.undelivered(id));

                for id in id.counterpart().iter().chain([id]) {
                    self.by_id.remove(id);
                    self.blocks.remove(id);
                    self.pinned.spools.remove(id);
                }

                if let SpoolId::Source(name) = id {
                    self.sources.remove(name);
                }

                if let SpoolId::Sink(name) = id {
                    self.by_id.remove(&SpoolId::Retries(name.clone()));
                    self.by_id.remove(&SpoolId::RetryKeys(name.clone()));
                    self.resyncs.remove_sink(name);
                    self.rule_history.remove_sink(name);
                    self.placements.remove(name);
                    self.initial_loads.remove(name);
                }
            }
            SpoolChange::Report { spool, health, published, dropped } => {
                if matches!(spool, SpoolId::DeadLetters(_)) {
                    self.record_loss(LossReason::Expired, spool, *dropped);
                }

                let spool = self.get_or_create(spool);
                spool.health = health.clone();
                spool.moved += published;
                spool.dropped += dropped;
            }
            SpoolChange::Feed { partition, after, through, exports } => {
                (self.feed_offsets.get(partition) == after.as_ref()).then_some(())?;
                match through {
                    Some(through) => self.feed_offsets.insert(*partition, *through),
                    None => self.feed_offsets.remove(partition),
                };
                exports.iter().for_each(|export| self.export(export, appends));
            }
            SpoolChange::Resync { with, updates } => {
                let is_accepted = match with {
                    Some(change) => self.apply(change, appends).is_some(),
                    None => updates.iter().all(|update| self.resyncs.fits(update)),
                };
                is_accepted.then_some(())?;
                updates.iter().for_each(|update| self.resyncs.apply(update));
            }
            SpoolChange::RuleHistory { from, to } => {
                (self.rule_history == *from).then_some(())?;
                self.rule_history = to.clone();
            }
            SpoolChange::InitialLoad(sink, fingerprint) => self.set_initial_load(sink, *fingerprint)?,
            SpoolChange::Pinned(change) => self.change_pinned(change, appends)?,
            SpoolChange::Placement(sink, change) => self.change_placement(sink, *change)?,
            SpoolChange::SourceState(name, state) => {
                // The state is removed with this spool.
                self.get_or_create(&SpoolId::Source(name.clone()));
                self.sources.insert(name.clone(), state.clone());
            }
            SpoolChange::Coverage(change) => self.coverage.apply(*change),
            SpoolChange::AdvanceExpired(advance, expired) => {
                let dead_letters = advance.spool.counterpart()?;
                self.advance(advance, appends)?;
                self.get_or_create(&dead_letters).dropped += expired;
                self.record_loss(LossReason::Expired, &advance.spool, *expired);
            }
            SpoolChange::AdvanceExpanded(advance, additional) => {
                let sink = advance.spool.counterpart()?;
                self.advance(advance, appends)?;
                additional.iter().for_each(|record| self.append(&sink, record, 0, appends));
            }
            SpoolChange::Defer { advance, expired, deferred } => self.defer(advance, *expired, deferred, appends)?,
            SpoolChange::Append { spool, records, dropped } => {
                records.iter().for_each(|record| self.append(spool, record, 0, appends));
                self.get_or_create(spool).dropped += dropped;
                self.record_loss(LossReason::SourceDropped, spool, *dropped);
            }
            SpoolChange::Restore { spool, first, records } => {
                // Dead letters are removed with the spool of their sink or source.
                if let SpoolId::DeadLetters(_) | SpoolId::SourceDeadLetters(_) = spool {
                    self.get_or_create(&spool.counterpart()?);
                }

                if self.get_or_create(spool).tail.sequence.checked_sub(*first)? == 0 {
                    records.iter().for_each(|record| self.append(spool, record, 0, appends));
                }
            }
            SpoolChange::Delivered { sink, number, total } => {
                self.by_id.get(&SpoolId::Sink(sink.clone())).filter(|spool| spool.number == *number)?;
                let retries = self.get_or_create(&SpoolId::Retries(sink.clone()));
                retries.dropped = retries.dropped.max(*total);
                self.limit_delivered(sink);
            }
        }

        if let SpoolChange::Advance(advance)
        | SpoolChange::AdvanceExpired(advance, _)
        | SpoolChange::Defer { advance, .. } = change
            && let SpoolId::Sink(sink) | SpoolId::Retries(sink) = &advance.spool
        {
            self.limit_delivered(sink);
        }

        Some(())
    }

    fn set_initial_load(&mut self, sink: &Arc<str>, fingerprint: Option<u64>) -> Option<()> {
        let Some(fingerprint) = fingerprint else { return self.initial_loads.remove(sink).map(drop) };
        // The fingerprint is removed with this spool.
        self.get_or_create(&SpoolId::Sink(sink.clone()));
        (self.initial_loads.insert(sink.clone(), fingerprint) != Some(fingerprint)).then_some(())
    }

    pub(super) fn get_or_create(&mut self, id: &SpoolId) -> &mut Spool {
        self.by_id.entry(id.clone()).or_insert_with(|| {
            self.last_number += 1;
            Spool { number: self.last_number, ..Spool::default() }
        })
    }

    pub(crate) fn export(
        &mut self,
        Export { record, unix_ms, spools, dropped }: &Export,
        appends: &mut Vec<SpoolAppend>,
    ) {
        spools.iter().for_each(|id| self.append(id, record, *unix_ms, appends));
        for id in dropped {
            self.get_or_create(id).dropped += 1;
            self.record_loss(LossReason::SpoolFull, id, 1);
        }
    }

    fn record_loss(&mut self, reason: LossReason, id: &SpoolId, count: u64) {
        let subject = match id {
            SpoolId::Sink(name) | SpoolId::DeadLetters(name) | SpoolId::Retries(name) => {
                LossSubject::Sink(name.clone())
            }
            SpoolId::Source(name) | SpoolId::SourceDeadLetters(name) => LossSubject::Source(name.clone()),
            SpoolId::RetryKeys(_) | SpoolId::MessageHistory | SpoolId::ConnectionHistory => return,
        };
        self.losses.add(Loss::new(reason, subject), count);
    }

    /// Counts the pending records and the dead letters that are removed with a spool.
    fn undelivered(&self, id: &SpoolId) -> u64 {
        let stored = |id: &SpoolId| self.by_id.get(id).map_or(0, Spool::pending_records);
        let pending =
            if let SpoolId::Sink(name) = id { SinkSpools::of(&self.by_id, name).pending() } else { stored(id) };
        pending + id.counterpart().as_ref().map_or(0, stored)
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

    /// Keeps the counters adding up if a delivered record fails or expires when the next leader repeats it.
    fn limit_delivered(&mut self, sink: &Arc<str>) {
        let deliverable = SinkSpools::of(&self.by_id, sink).deliverable();
        if let Some(retries) = self.by_id.get_mut(&SpoolId::Retries(sink.clone())) {
            retries.dropped = retries.dropped.min(deliverable);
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
            self.record_loss(LossReason::Expired, &advance.spool, expired);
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

        if matches!(id, SpoolId::DeadLetters(_) | SpoolId::SourceDeadLetters(_)) {
            self.record_loss(LossReason::RecordsDeleted, id, to.sequence - from.sequence - moved.len() as u64);
        }

        if let Some(target) = id.counterpart() {
            moved.iter().for_each(|record| self.append(&target, record, 0, appends));
        }

        Some(())
    }
}
