//! A page of statuses, wills or alerts that was read from a partition, and waits until the feed's reader has reached it.

use rollcall_contracts::alert_change_of;
use rollcall_inbox::{ResyncAction, ResyncKind};
use rollcall_presence::{ClientSelection, FeedEntry, LastTransitions, Transition};
use rollcall_types::FeedPosition;
use std::sync::Arc;

pub struct ResyncPage {
    pub kind: ResyncKind,
    pub selection: ClientSelection,
    /// Ordered by client id.
    pub found: LastTransitions,
}

impl ResyncPage {
    /// Returns true if no event that is older than the page follows the cursor.
    #[must_use]
    pub fn is_due(&self, cursor: FeedPosition) -> bool {
        self.found.feed_end <= Some(cursor)
    }

    /// Applies an event that is exported before the page.
    pub fn observe(&mut self, entry: &Arc<FeedEntry>) {
        if Some(entry.position) <= self.found.feed_end {
            return;
        }

        let alert_id = |entry: &FeedEntry| alert_change_of(entry).map(|change| change.alert.id);
        let first = self.found.clients.partition_point(|(id, _)| *id < entry.client_id);

        // The row of an alert about a group has a suffix after the client id of its events.
        let rows = self.found.clients[first..].iter_mut();
        for (id, last) in rows.take_while(|(id, _)| id.as_str().starts_with(entry.client_id.as_str())) {
            match (self.kind, &entry.transition) {
                (ResyncKind::Statuses, Transition::Connected | Transition::Disconnected(_))
                    if *id == entry.client_id =>
                {
                    *last = Some(entry.clone())
                }
                // A will would contradict the messages of the new connection.
                (ResyncKind::Wills, Transition::Connected) if *id == entry.client_id => *last = None,
                // The only later event of an open alert is its clear.
                (ResyncKind::Alerts, Transition::Alert(_)) => {
                    _ = last.take_if(|open| alert_id(open) == alert_id(entry))
                }
                _ => {}
            }
        }
    }

    /// Returns the progress after the first `count` items were exported, if there is any.
    #[must_use]
    pub fn progress(&self, count: usize) -> Option<ResyncAction> {
        let exported = self.found.clients.get(..count)?;
        let is_last = self.found.is_complete && count == self.found.clients.len();
        (count > 0 || is_last).then(|| match &self.selection {
            ClientSelection::Listed(_) => ResyncAction::Exported(exported.iter().map(|(id, _)| id.clone()).collect()),
            ClientSelection::After(after) => {
                let next = exported.last().filter(|_| !is_last).map(|(id, _)| id.clone());
                ResyncAction::Scanned { after: after.clone(), next }
            }
        })
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use rollcall_contracts::encode_alert_change;
    use rollcall_fleets::{Alert, AlertChange, AlertCondition, AlertId, AlertRule, AlertSubject, ClearReason};
    use rollcall_types::{ClientId, ClusterTime, Epoch, Incarnation, LogIndex, NodeId, Owner, PartitionId};

    fn position(index: u64) -> FeedPosition {
        FeedPosition { index: LogIndex(index), ordinal: 0 }
    }

    fn connect(client_id: &str, index: u64) -> Arc<FeedEntry> {
        Arc::new(FeedEntry {
            position: position(index),
            at: ClusterTime(index),
            client_id: ClientId::new(client_id).unwrap(),
            epoch: Epoch(index),
            owner: Owner { node: NodeId(1), incarnation: Incarnation(1) },
            transition: Transition::Connected,
            facts: None,
        })
    }

    fn page_at_10() -> ResyncPage {
        let clients = ["a", "b"].map(|id| (ClientId::new(id).unwrap(), None)).to_vec();
        let found = LastTransitions { clients, is_complete: true, feed_end: Some(position(10)) };
        ResyncPage { kind: ResyncKind::Statuses, selection: ClientSelection::After(None), found }
    }

    #[test]
    fn a_page_neither_precedes_an_older_event_nor_reverts_a_newer_one() {
        let mut page = page_at_10();
        assert!(!page.is_due(position(9)) && page.is_due(position(10)));
        for entry in [connect("a", 9), connect("b", 11), connect("c", 12)] {
            page.observe(&entry);
        }
        let statuses: Vec<_> = page.found.clients.into_iter().map(|(_, last)| last).collect();
        assert_eq!(statuses, [None, Some(connect("b", 11))]);
    }

    #[test]
    fn a_will_is_not_repeated_after_its_client_has_returned() {
        let mut page = ResyncPage { kind: ResyncKind::Wills, ..page_at_10() };
        page.found.clients.iter_mut().for_each(|(id, will)| *will = Some(connect(id.as_str(), 1)));

        page.observe(&connect("b", 11));

        assert_eq!(Vec::from_iter(page.found.clients.iter().map(|(_, will)| will.is_some())), [true, false]);
    }

    fn alert(number: u64, cleared: Option<ClearReason>) -> Arc<FeedEntry> {
        let entry = connect("a", 11);
        let condition = AlertCondition::Offline { for_s: 1 };
        let alert = Alert {
            id: AlertId { raised_at_ms: 1, partition: PartitionId(0), number },
            rule: Arc::new(AlertRule {
                name: "down".into(),
                fleet: "all".into(),
                condition,
                group: false,
                options: Default::default(),
            }),
            subject: AlertSubject::Device(entry.client_id.clone()),
            since_ms: 0,
            muted: false,
            details: None,
        };

        let transition = Transition::Alert(encode_alert_change(&AlertChange { alert, cleared }));
        Arc::new(FeedEntry { transition, ..FeedEntry::clone(&entry) })
    }

    #[test]
    fn an_alert_is_not_repeated_after_its_clear_and_is_never_a_status() {
        let mut statuses = page_at_10();
        let mut alerts = ResyncPage { kind: ResyncKind::Alerts, ..page_at_10() };
        alerts.found.clients = [1, 2].map(|number| (ClientId::new("a").unwrap(), Some(alert(number, None)))).to_vec();

        for entry in [connect("a", 11), alert(2, Some(ClearReason::Resolved)), alert(3, None)] {
            statuses.observe(&entry);
            alerts.observe(&entry);
        }

        let entries = |page: ResyncPage| Vec::from_iter(page.found.clients.into_iter().map(|(_, last)| last));
        assert_eq!(entries(alerts), [Some(alert(1, None)), None]);
        assert_eq!(entries(statuses), [Some(connect("a", 11)), None]);
    }

    #[test]
    fn a_row_with_a_suffix_gets_its_clear_but_not_the_status_of_another_client() {
        let rows = vec![(ClientId::new("a/1").unwrap(), Some(alert(1, None)))];
        for (kind, expected) in [(ResyncKind::Alerts, None), (ResyncKind::Statuses, Some(alert(1, None)))] {
            let mut page = ResyncPage { kind, ..page_at_10() };
            page.found.clients.clone_from(&rows);

            page.observe(&connect("a", 11));
            page.observe(&alert(1, Some(ClearReason::Resolved)));
            assert_eq!(page.found.clients[0].1, expected);
        }
    }

    #[test]
    fn a_scan_continues_after_the_last_exported_client() {
        let scanned = |next| Some(ResyncAction::Scanned { after: None, next });
        let progress = [0, 1, 2].map(|count| page_at_10().progress(count));
        assert_eq!(progress, [None, scanned(ClientId::new("a").ok()), scanned(None)]);
    }
}
