//! Queries the state of the spools of an inbox group, from any node.

use crate::{Integration, compaction_mark};
use futures_util::future::try_join_all;
use rollcall_contracts::InboxLog as _;
use rollcall_inbox::{InboxQueryResponse, Query, Spool, SpoolId};
use rollcall_raft::SpoolRead;
use rollcall_resources::integration::IntegrationError;
use rollcall_types::{InboxGroup, LogIndex};
use std::collections::BTreeMap;

/// The spools of one group, as a linearizable query saw them.
pub(crate) struct GroupSpools {
    pub(crate) group: InboxGroup,
    index: LogIndex,
    pub(crate) spools: BTreeMap<SpoolId, Spool>,
}

impl GroupSpools {
    pub(crate) async fn of(node: &Integration, group: InboxGroup) -> Result<Self, IntegrationError> {
        match node.replication.inboxes().query(group, Query::Spools).await {
            Ok((index, InboxQueryResponse::Spools(spools))) => {
                Ok(GroupSpools { group, index, spools: spools.into_iter().collect() })
            }
            _ => Err(IntegrationError::Unavailable),
        }
    }

    pub(crate) async fn of_all(node: &Integration) -> Result<Vec<Self>, IntegrationError> {
        try_join_all(node.replication.groups().inbox_groups().map(|group| GroupSpools::of(node, group))).await
    }

    pub(crate) fn get(&self, id: &SpoolId) -> Spool {
        self.spools.get(id).cloned().unwrap_or_default()
    }

    /// Returns a request for the pending records of a spool.
    pub(crate) fn pending(&self, id: &SpoolId, bytes_max: usize) -> SpoolRead {
        let Spool { number, head, tail, .. } = self.get(id);
        SpoolRead { group: self.group, at_least: self.index, number, offsets: head.offset..tail.offset, bytes_max }
    }

    /// Returns a request for the oldest pending record of a spool.
    pub(crate) fn oldest(&self, id: &SpoolId) -> SpoolRead {
        let mut read = self.pending(id, 0);
        if matches!(id, SpoolId::Retries(_))
            && let Some(offset) = compaction_mark::moved_oldest(&self.get(id))
        {
            read.offsets.start = offset;
        }
        read
    }
}
