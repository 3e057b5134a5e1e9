//! A page of statuses that was read from a partition, and waits until the export of the feed has reached it.

use rollcall_inbox::ResyncAction;
use rollcall_presence::{ClientSelection, FeedEntry, LastTransitions};
use rollcall_types::FeedPosition;
use std::sync::Arc;

pub(super) struct StatusPage {
    pub(super) sink: Arc<str>,
    pub(super) selection: ClientSelection,
    /// Ordered by client id.
    pub(super) found: LastTransitions,
}

impl StatusPage {
    /// Returns true if no event that is older than the page follows the cursor.
    pub(super) fn is_due(&self, cursor: FeedPosition) -> bool {
        self.found.feed_end <= Some(cursor)
    }

    /// Applies a connect or disconnect that is exported before the page.
    pub(super) fn observe(&mut self, entry: &Arc<FeedEntry>) {
        if Some(entry.position) > self.found.feed_end
            && let Ok(index) = self.found.clients.binary_search_by(|(id, _)| id.cmp(&entry.client_id))
        {
            self.found.clients[index].1 = Some(entry.clone());
        }
    }

    /// Returns the progress after the first `count` clients were exported, if there is any.
    pub(super) fn progress(&self, count: usize) -> Option<ResyncAction> {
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
    use super::*;
    use rollcall_presence::Transition;
    use rollcall_types::{ClientId, ClusterTime, Epoch, Incarnation, LogIndex, NodeId, Owner};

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

    fn page_at_10() -> StatusPage {
        let clients = ["a", "b"].map(|id| (ClientId::new(id).unwrap(), None)).to_vec();
        let found = LastTransitions { clients, is_complete: true, feed_end: Some(position(10)) };
        StatusPage { sink: "out".into(), selection: ClientSelection::After(None), found }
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
    fn a_scan_continues_after_the_last_exported_client() {
        let scanned = |next| Some(ResyncAction::Scanned { after: None, next });
        let progress = [0, 1, 2].map(|count| page_at_10().progress(count));
        assert_eq!(progress, [None, scanned(ClientId::new("a").ok()), scanned(None)]);
    }
}
