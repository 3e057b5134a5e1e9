//! Carries out the machine's actions: reads, sends and connection checks.

use super::{Delivery, read_error};
use crate::sink::{
    log::SinkLog,
    machine::{Action, Event, Page, READ_TIME_MAX},
    progress::Removal,
    sender::{SendKind, Sent},
};
use rollcall_contracts::mutants::Mutant;
use rollcall_inbox::{Spool, SpoolId, SpoolPosition};
use rollcall_resources::integration::{BatchOutcome, SinkRecord};
use std::{io, sync::Arc};
use tokio::time::Instant;

impl<L: SinkLog> Delivery<L> {
    /// Runs the actions up to the next send or check. If none is due, returns when one will be.
    pub(super) async fn attempt(&mut self) -> Option<Instant> {
        let tail = self.log.read_limit().unwrap_or(self.spool.tail).sequence;
        let deadline = Instant::now() + READ_TIME_MAX;
        let mut error = None;
        let mut has_read = false;
        while !self.machine.is_stale {
            let now = Instant::now();
            let may_read = now < deadline && error.is_none();
            match (self.machine.next_action(if may_read { tail } else { 0 }, now), error.take()) {
                (Action::Send { batch, is_retry }, _) => self.send(batch, is_retry).await,
                (_, Some(error)) => self.handle(Event::Checked(Err(read_error(error)))),
                (Action::Read { from, bytes_max }, None) => {
                    match self.read(from, bytes_max).await.transpose()? {
                        Ok(page) => {
                            self.handle(Event::Read { page, renderer: &self.renderer(), unix_ms: self.clock.unix_ms() })
                        }
                        Err(failure) => error = Some(failure),
                    }

                    has_read = true;
                    if may_read {
                        continue;
                    }
                }
                (Action::Check, None) => {
                    self.report_removed();
                    let result = self.sender.connectors.main.check().await;
                    self.handle(Event::Checked(result));
                }
                // A read may have made dead letters, which the caller must store first.
                (Action::Wait(until), None) => return (may_read && !has_read).then_some(until),
            }

            break;
        }

        None
    }

    /// Returns `None` if records were removed meanwhile, or the loop must stop.
    async fn read(&mut self, from: SpoolPosition, bytes_max: usize) -> io::Result<Option<Page>> {
        let head = self.machine.progress.head;
        if from.sequence < head.sequence {
            return self.retry_spool.read(&mut self.log, from.sequence, head).await;
        }

        let limit = self.log.read_limit().filter(|_| from == self.machine.read_position);
        let readable = Spool { tail: limit.unwrap_or(self.spool.tail), ..self.spool.clone() };
        if from.offset >= readable.tail.offset {
            return Ok(None);
        }

        // A read never returns once the settings have changed.
        let stored = tokio::select! {
            biased;
            () = self.stop.cancelled() => return Ok(None),
            stored = self.log.read(&readable, from.offset, bytes_max) => stored?,
        };
        let page = Page::new(from, stored);
        Ok((page.end != from).then_some(page))
    }

    /// Keeps the records that were overtaken in another group from replacing a retained message.
    async fn clear_replaced_retain(&mut self, batch: &mut [SinkRecord]) -> io::Result<()> {
        let (indexes, stored) = self.machine.retained_before(batch, self.log.overtaken_end());
        let replaced = self.log.find_replaced(&stored).await?;
        for (index, is_replaced) in indexes.into_iter().zip(replaced) {
            if is_replaced {
                Arc::make_mut(&mut batch[index].record.message).retain = false;
            }
        }

        Ok(())
    }

    fn report_removed(&mut self) {
        let deferred = if self.retry_spool.is_empty() { u64::MAX } else { self.retry_spool.removed_before };
        let stream = self.renderer().stream;
        self.sender.connectors.main.set_removed_before(&stream, self.spool.head.sequence.min(deferred));
    }

    async fn send(&mut self, mut batch: Vec<SinkRecord>, is_retry: bool) {
        if let Err(error) = self.clear_replaced_retain(&mut batch).await {
            let kind = if is_retry { SendKind::Retry } else { SendKind::Batch };
            return self.finish_send(Sent::new(kind, batch, BatchOutcome::failed(read_error(error)), Instant::now()));
        }

        self.log.confirm().await;
        if Mutant::CursorBeforeSinkAcknowledges.is_on() {
            let removal = Removal::up_to(self.machine.read_position);
            self.propose(SpoolId::Sink(self.name.clone()), &self.spool.clone(), &removal).await;
        }

        self.report_removed();
        if let Some(sent) = self.sender.send(batch, is_retry).await {
            self.finish_send(sent);
        }
    }
}
