//! The due wills that the shared subscriptions or the retained store have yet to get, and the one node that sends them.
//!
//! This is those recipients' offset in the feed. It is a set of entries, so that a will whose recipient is unavailable
//! holds back no other, and so that it outlasts the feed's limits. These types are stored. Since format version 11.

use crate::{FeedEntry, SenderReport, WillRecipient};
use rollcall_search::SortedMap;
use rollcall_types::{ClientId, FeedPosition, LogIndex, Owner, QoS};
use serde::{Deserialize, Serialize};
use std::{ops::Bound, sync::Arc};

/// A further will of one client replaces its oldest one for the same recipient.
pub const OWED_WILLS_PER_CLIENT_MAX: usize = 256;

/// Selects the owed wills that a caller waits for.
#[derive(Clone, Debug)]
pub enum OwedSelection {
    Through(WillRecipient, FeedPosition),
    /// The client's wills that the shared subscriptions are owed.
    OfClient(ClientId),
}

/// The owed wills of one partition.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct OwedWills {
    /// Only the wills of later log entries are owed.
    begins_after: Option<LogIndex>,
    /// It changes only once the previous sender has ended its work or is fenced, so no late copy follows a confirmation.
    sender: Option<Owner>,
    by_position: SortedMap<(WillRecipient, FeedPosition), Arc<FeedEntry>>,
    by_client: SortedMap<(ClientId, WillRecipient, FeedPosition), ()>,
}

impl OwedWills {
    #[must_use]
    pub fn is_active(&self) -> bool {
        self.begins_after.is_some()
    }

    /// Returns true if the partition has a sender deliver the will at this position.
    #[must_use]
    pub fn covers(&self, position: FeedPosition) -> bool {
        self.begins_after.is_some_and(|index| position.index > index)
    }

    #[must_use]
    pub fn sender(&self) -> Option<Owner> {
        self.sender
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.by_position.is_empty()
    }

    /// Returns up to `limit` wills that the recipient is owed after `cursor`, oldest first.
    #[must_use]
    pub fn after(&self, recipient: WillRecipient, cursor: FeedPosition, limit: usize) -> Vec<Arc<FeedEntry>> {
        let start = (recipient, cursor);
        let later = self.by_position.iter_from(Bound::Excluded(&start));

        later
            .take_while(|((owed_to, _), _)| *owed_to == recipient)
            .take(limit)
            .map(|(_, entry)| entry.clone())
            .collect()
    }

    #[must_use]
    pub fn has_any(&self, selection: &OwedSelection) -> bool {
        match selection {
            OwedSelection::Through(recipient, through) => {
                self.after(*recipient, FeedPosition::default(), 1).pop().is_some_and(|first| first.position <= *through)
            }
            OwedSelection::OfClient(client_id) => !self.of_client(client_id, WillRecipient::Shares).is_empty(),
        }
    }

    pub(crate) fn get(&self, recipient: WillRecipient, position: FeedPosition) -> Option<&Arc<FeedEntry>> {
        self.by_position.get(&(recipient, position))
    }

    /// Returns the client's newest will that any recipient is owed.
    pub(crate) fn newest_of(&self, client_id: &ClientId) -> Option<&Arc<FeedEntry>> {
        let newest = |recipient| self.get(recipient, self.of_client(client_id, recipient).pop()?);
        let all = [WillRecipient::Shares, WillRecipient::RetainedStore].into_iter().filter_map(newest);
        all.max_by_key(|entry| entry.position)
    }

    fn of_client(&self, client_id: &ClientId, recipient: WillRecipient) -> Vec<FeedPosition> {
        let first = (client_id.clone(), recipient, FeedPosition::default());
        let keys = self.by_client.iter_from(Bound::Included(&first)).map(|(key, ())| key);
        let own = keys.take_while(|(owner, owed_to, _)| owner == client_id && *owed_to == recipient);

        own.map(|(_, _, position)| *position).collect()
    }

    pub(crate) fn activate(&mut self, after: LogIndex) {
        self.begins_after.get_or_insert(after);
    }

    /// Call it for each new entry of the feed that is a will.
    pub(crate) fn add(&mut self, entry: &Arc<FeedEntry>) {
        let Some(will) = entry.transition.will().filter(|_| self.covers(entry.position)) else { return };
        let shares = (will.message.qos > QoS::AtMostOnce).then_some(WillRecipient::Shares);
        let store = will.message.retain.then_some(WillRecipient::RetainedStore);

        for recipient in shares.into_iter().chain(store) {
            let earlier = self.of_client(&entry.client_id, recipient);
            if earlier.len() >= OWED_WILLS_PER_CLIENT_MAX {
                self.remove(recipient, earlier[0]);
            }

            self.by_position.insert((recipient, entry.position), entry.clone());
            self.by_client.insert((entry.client_id.clone(), recipient, entry.position), ());
        }
    }

    /// Leaves the will that `next` has triggered, if any, to the new connection's node. If that node fails, the will is
    /// reissued, except at QoS 0. The retained store is therefore still owed that one.
    pub(crate) fn leave_to_successor(&mut self, next: &FeedEntry) {
        let position = next.position.previous();
        if self.get(WillRecipient::Shares, position).is_some_and(|will| next.triggered_will(will)) {
            self.remove(WillRecipient::Shares, position);
            self.remove(WillRecipient::RetainedStore, position);
        }
    }

    /// Returns false if another incarnation is the sender.
    pub(crate) fn apply(&mut self, from: Owner, report: SenderReport) -> bool {
        match report {
            SenderReport::Begin if self.is_active() => return *self.sender.get_or_insert(from) == from,
            _ if self.sender != Some(from) => return false,
            SenderReport::Begin | SenderReport::End => self.sender = None,
            SenderReport::Sent(wills) => {
                wills.into_iter().for_each(|(recipient, position)| self.remove(recipient, position));
            }
        }

        true
    }

    pub(crate) fn fence(&mut self, is_fenced: impl Fn(Owner) -> bool) {
        self.sender.take_if(|sender| is_fenced(*sender));
    }

    fn remove(&mut self, recipient: WillRecipient, position: FeedPosition) {
        if let Some(entry) = self.by_position.remove(&(recipient, position)) {
            self.by_client.remove(&(entry.client_id.clone(), recipient, position));
        }
    }
}
