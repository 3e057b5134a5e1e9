//! Before a client is called offline whose claim was ended by others, its owner is asked: it may not have heard of it, and
//! serve the client on. Its answer says that from now on it sends nothing but the close.

use crate::{config::READ_TRY, groups::Groups};
use bytes::Bytes;
use futures_util::future::join_all;
use parking_lot::Mutex;
use prost::Message as _;
use rollcall_contracts::{ConnectionEnding, EndingKind};
use rollcall_presence::EndedByOther;
use rollcall_proto::{ClaimEnded, Kind};
use rollcall_types::{ClientId, Epoch, PartitionId};
use std::{
    collections::{BTreeSet, VecDeque},
    sync::{Arc, OnceLock},
};

/// Endings that owners are known to have heard of; beyond it the oldest are asked about again.
const HEARD_MAX: usize = 10_000;
/// How the wire calls the end by a newer connection, and by a kick.
const TAKEOVER: u32 = 1;
const KICKED: u32 = 2;

/// What owners have heard of.
#[derive(Default)]
pub(crate) struct HeardEndings {
    here: OnceLock<Arc<dyn ConnectionEnding>>,
    heard: Mutex<Heard>,
}

#[derive(Default)]
struct Heard {
    endings: BTreeSet<(PartitionId, Epoch)>,
    /// The oldest first.
    order: VecDeque<(PartitionId, Epoch)>,
}

/// A claim that was ended by others.
pub(crate) type Displaced = (ClientId, EndedByOther);

impl HeardEndings {
    /// The connections of this node.
    pub(crate) fn set_here(&self, here: Arc<dyn ConnectionEnding>) {
        let _ = self.here.set(here);
    }

    pub(crate) fn is_heard(&self, partition: PartitionId, epoch: Epoch) -> bool {
        self.heard.lock().endings.contains(&(partition, epoch))
    }

    fn note(&self, partition: PartitionId, epoch: Epoch) {
        let Heard { endings, order } = &mut *self.heard.lock();
        if endings.insert((partition, epoch)) {
            order.push_back((partition, epoch));
        }
        if order.len() > HEARD_MAX
            && let Some(oldest) = order.pop_front()
        {
            endings.remove(&oldest);
        }
    }
}

/// Whether all owners have heard of the end of these claims, now that they are asked.
pub(crate) async fn have_ended(groups: &Groups, partition: PartitionId, displaced: &[Displaced]) -> bool {
    let ask = |(client_id, claim): &Displaced| {
        let (client_id, EndedByOther { epoch, owner, kicked }) = (client_id.clone(), *claim);
        async move {
            if owner.node == groups.me() {
                if let Some(here) = groups.endings().here.get() {
                    let how = if kicked { EndingKind::Kicked } else { EndingKind::Takeover };
                    here.claim_ended(&client_id, epoch, how);
                }
            } else {
                let kind = if kicked { KICKED } else { TAKEOVER };
                let ended = ClaimEnded { client_id: client_id.as_str().to_owned(), epoch: epoch.0, kind };
                let payload = Bytes::from(ended.encode_to_vec());
                let call = groups.mesh().call(owner.node, Kind::ClaimEnded as u32, 0, 0, payload, READ_TRY);
                if call.await.is_err() {
                    return false;
                }
            }
            groups.endings().note(partition, epoch);
            true
        }
    };
    join_all(displaced.iter().map(ask)).await.into_iter().all(|heard| heard)
}
