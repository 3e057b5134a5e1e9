//! Queries how far one replica has applied a partition's log. This needs no quorum, and is not linearizable.

use crate::groups::Groups;
use bytes::Bytes;
use prost::Message as _;
use rollcall_contracts::CallError;
use rollcall_proto::{Kind, ReadFeedReply, ReadFeedRequest};
use rollcall_types::{GroupId, LogIndex, NodeId, PartitionId};
use std::time::Duration;

const REQUEST_TIMEOUT: Duration = Duration::from_millis(500);

/// Returns `None` if the node has no readable replica.
pub(crate) async fn applied_index(
    groups: &Groups,
    partition: PartitionId,
    node: NodeId,
) -> Result<Option<LogIndex>, CallError> {
    if node == groups.me() {
        return Ok(groups.readable_replica_of(partition).map(|hosted| hosted.replica().read().index()));
    }

    let request = Bytes::from(ReadFeedRequest { from_now: true, ..ReadFeedRequest::default() }.encode_to_vec());
    let group = GroupId::partition(partition);
    match groups.mesh().call(node, Kind::ReadFeed as u32, group.0, 0, request, REQUEST_TIMEOUT).await {
        Ok(reply) => Ok(ReadFeedReply::decode(reply).ok().map(|reply| LogIndex(reply.last_index))),
        Err(CallError::Refused(why)) if why != CallError::OVERLOADED => Ok(None),
        Err(error) => Err(error),
    }
}
