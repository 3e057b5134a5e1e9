//! The progress of the incremental scan for expired client records.

use rollcall_types::{ClientId, ClusterTime};
use serde::{Deserialize, Serialize};

/// The cursor of the scan for expired client records, and a timestamp that shows when the next scan can find something
/// to delete.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct ExpiryScan {
    /// The last client scanned in the current pass.
    pub(crate) cursor: Option<ClientId>,
    /// No record can be deleted before this time plus the retention period.
    pub(crate) oldest: Option<ClusterTime>,
    /// Like `oldest`, but only for the records that the current scan has visited and the clients that went offline
    /// during it.
    oldest_in_pass: Option<ClusterTime>,
}

impl ExpiryScan {
    /// Records that a client whose record can expire went offline. The next scan determines whether its session keeps
    /// the record beyond the retention period.
    pub(crate) fn record_offline(&mut self, at: ClusterTime) {
        self.oldest = earlier(self.oldest, at);
        self.update_pass_oldest(at);
    }

    pub(crate) fn start_pass(&mut self) {
        self.oldest_in_pass = None;
    }

    pub(crate) fn update_pass_oldest(&mut self, at: ClusterTime) {
        self.oldest_in_pass = earlier(self.oldest_in_pass, at);
    }

    pub(crate) fn stop_at(&mut self, cursor: ClientId) {
        self.cursor = Some(cursor);
    }

    pub(crate) fn finish_pass(&mut self) {
        self.cursor = None;
        self.oldest = self.oldest_in_pass.take();
    }
}

fn earlier(known: Option<ClusterTime>, at: ClusterTime) -> Option<ClusterTime> {
    Some(known.map_or(at, |known| known.min(at)))
}
