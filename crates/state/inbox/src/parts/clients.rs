//! An index that finds a group's inboxes by client id, in sorted order. It reads the ids from the inboxes, so that no
//! id is stored twice.

use rollcall_search::{Position, SortedList};
use rollcall_types::ClientId;

use super::inbox::{Slot, Slots};

#[derive(Clone, Debug, Default)]
pub(crate) struct ClientIndex(SortedList<Slot>);

impl ClientIndex {
    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn get(&self, client_id: &ClientId, inboxes: &Slots) -> Option<Slot> {
        self.search(client_id, inboxes).ok().map(|at| self.0[at])
    }

    pub(crate) fn iter_after(&self, client_id: Option<&ClientId>, inboxes: &Slots) -> impl Iterator<Item = Slot> {
        let (at, passed) = match client_id.map(|client_id| self.search(client_id, inboxes)) {
            Some(Ok(at)) => (at, 1),
            Some(Err(at)) => (at, 0),
            None => (Position::default(), 0),
        };
        self.0.iter_from(at).skip(passed).copied()
    }

    /// Adds an inbox to the index. The inbox must already be stored in `inboxes`.
    pub(crate) fn insert(&mut self, slot: Slot, inboxes: &Slots) {
        if let Some(Err(at)) = inboxes.get(slot).map(|inbox| self.search(&inbox.client_id, inboxes)) {
            self.0.insert_at(at, slot);
        }
    }

    /// Removes an inbox from the index. The inbox must still be stored in `inboxes`.
    pub(crate) fn remove(&mut self, slot: Slot, inboxes: &Slots) {
        if let Some(Ok(at)) = inboxes.get(slot).map(|inbox| self.search(&inbox.client_id, inboxes)) {
            self.0.remove_at(at);
        }
    }

    fn search(&self, client_id: &ClientId, inboxes: &Slots) -> Result<Position, Position> {
        self.0.search_by(|slot| inboxes.get(*slot).map(|inbox| &inbox.client_id).cmp(&Some(client_id)))
    }
}
