//! Applies the commands that export records or change spools.

use crate::command::{Exports, Operation};
use crate::outcome::Outcome;
use crate::query::LogPosition;
use crate::spool::{SpoolAppend, SpoolChange, Spools, pinned::ReceiptChange};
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
        self.stored.spools.apply(change, &mut self.spool_appends)?;
        Some(Outcome::Done)
    }

    pub(crate) fn change_receipts(&mut self, change: &ReceiptChange) -> Option<Outcome> {
        (self.stored.epochs.insert_max(&change.client_id, change.epoch) == change.epoch).then_some(())?;
        self.stored.spools.change_receipts(change, &mut self.spool_appends);
        Some(Outcome::Done)
    }
}
