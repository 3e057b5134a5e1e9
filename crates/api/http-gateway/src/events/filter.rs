//! Selects the events that a stream sends.

use crate::{error_response::Problem, request::visibility::Visibility};
use rollcall_contracts::{EventKind, FeedBatch, alert_change_of};
use rollcall_fleets::ClearReason;
use rollcall_presence::FeedEntry;
use rollcall_types::ClientId;

/// Other kinds must be requested, because existing readers may not be able to parse them.
pub(crate) const DEFAULT_KINDS: [EventKind; 2] = [EventKind::Connected, EventKind::Disconnected];

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct EventFilter {
    pub(crate) prefix: String,
    pub(crate) client_id: Option<ClientId>,
    pub(crate) kinds: Vec<EventKind>,
    pub(crate) fleet: Option<String>,
}

impl EventFilter {
    pub(super) fn matches(&self, entry: &FeedEntry) -> bool {
        let Some(change) = alert_change_of(entry) else {
            return EventKind::of(entry).is_some_and(|kind| self.kinds.contains(&kind))
                && self.matches_client(Some(&entry.client_id));
        };
        self.kinds.contains(&EventKind::of_alert(&change))
            && self.fleet.as_ref().is_none_or(|fleet| *fleet == change.alert.rule.fleet)
            && self.matches_client(change.alert.client_id())
    }

    /// Removes the entries that the reader must not see. The batch's end positions still cover them.
    pub(super) async fn remove_hidden(&self, visibility: Visibility<'_>, batch: &mut FeedBatch) -> Result<(), Problem> {
        if !visibility.is_limited() {
            return Ok(());
        }

        batch.entries.retain(|(_, entry)| self.matches(entry));

        let connections: Vec<_> = batch
            .entries
            .iter()
            .filter(|(_, entry)| alert_change_of(entry).is_none())
            .map(|(_, entry)| (&entry.client_id, entry.facts.as_ref().map(|facts| facts.username())))
            .collect();

        let mut visible = visibility.are_visible(&connections).await?.into_iter();
        batch.entries.retain(|(_, entry)| match alert_change_of(entry) {
            // An alert belongs to its rule's fleet, which must also learn that it cleared because the device left.
            Some(change) => {
                let at_ms = match change.cleared {
                    // A partition may clear a deleted fleet's alerts after its successor was created.
                    Some(ClearReason::RuleDeleted | ClearReason::RuleChanged | ClearReason::LeftFleet) => {
                        change.alert.id.raised_at_ms
                    }
                    _ => entry.at.0,
                };

                visibility.sees_fleet_at(&change.alert.rule.fleet, at_ms)
            }
            None => visible.next() == Some(true),
        });

        Ok(())
    }

    /// An alert about a whole fleet has no client.
    fn matches_client(&self, client_id: Option<&ClientId>) -> bool {
        self.client_id.as_ref().is_none_or(|wanted| Some(wanted) == client_id)
            && client_id.map_or("", ClientId::as_str).starts_with(&self.prefix)
    }
}
