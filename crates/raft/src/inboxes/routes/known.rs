//! Finds out that all registered nodes have followed a group's routes up to an entry, in one round for all who wait.

use super::{progress::Progress, source::read_point};
use crate::{
    config::UNANSWERED_PAUSE,
    groups::Groups,
    payload::{self, INBOX_FORMAT_VERSION},
    reads::read_point::ReadPoints,
};
use bytes::Bytes;
use futures_util::future::join_all;
use rollcall_proto::Kind;
use rollcall_types::{GroupId, InboxGroup, Incarnation, LogIndex, Owner};
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// One question to a node ends after this, and is asked again.
const KNOWN_TRY: Duration = Duration::from_secs(1);

pub(super) struct Known<'a> {
    pub(super) groups: &'a Groups,
    pub(super) points: &'a ReadPoints,
    pub(super) group: InboxGroup,
    pub(super) followed: &'a Progress,
}

impl Known<'_> {
    /// Never ends.
    pub(super) async fn run(&self, known: &Progress) {
        loop {
            let index = known.wanted().await;
            let registered = self.others();
            let newcomers = async {
                // The replica here may lack a registration. A node that registers behind this point catches up by itself.
                let point = read_point(self.groups, self.points, GroupId::CLUSTER).await;
                let _ = self.groups.cluster().replica().watch().wait_for(|applied| applied.index >= point.0).await;
                let mut newcomers = self.others();
                newcomers.retain(|owner| !registered.contains(owner));
                self.wait_for_all(&newcomers, index).await;
            };
            tokio::join!(self.followed.reach(index), self.wait_for_all(&registered, index), newcomers);
            known.advance(index);
        }
    }

    fn others(&self) -> Vec<Owner> {
        let applied = self.groups.cluster().replica().read();
        let others = applied.state.alive_incarnations().filter(|(node, _)| *node != self.groups.me());
        others.map(|(node, incarnation)| Owner { node, incarnation }).collect()
    }

    async fn wait_for_all(&self, owners: &[Owner], index: LogIndex) {
        join_all(owners.iter().map(|owner| self.wait_for(*owner, index))).await;
    }

    /// Until it has followed, or is retired.
    async fn wait_for(&self, owner: Owner, index: LogIndex) {
        let cluster = self.groups.cluster().replica();
        let retired = async {
            let mut position = cluster.watch();
            while cluster.read().state.is_alive(owner) {
                let _ = position.changed().await;
            }
        };
        let followed = async {
            while !self.ask(owner, index).await {
                sleep(UNANSWERED_PAUSE).await;
            }
        };
        tokio::select! {
            biased;
            () = retired => {}
            () = followed => {}
        }
    }

    async fn ask(&self, owner: Owner, index: LogIndex) -> bool {
        let Ok(request) = payload::encode_as(INBOX_FORMAT_VERSION, &(owner.incarnation, index)) else { return false };
        let (kind, group) = (Kind::InboxRoutesKnown as u32, GroupId::inboxes(self.group));
        self.groups.mesh().call(owner.node, kind, group.0, 0, request.into(), KNOWN_TRY).await.is_ok()
    }
}

/// Answers once this node has followed far enough. `begun` is the last incarnation of this process.
pub(super) async fn answer_peer(followed: &Progress, begun: Incarnation, request: &[u8]) -> Result<Bytes, String> {
    let (incarnation, index): (Incarnation, LogIndex) =
        payload::decode_up_to(INBOX_FORMAT_VERSION, request).map_err(|e| e.to_string())?;
    if begun < incarnation {
        // Another process of this node may still hold that lease.
        return Err(format!("incarnation {incarnation} has not begun here"));
    }
    match timeout(KNOWN_TRY, followed.reach(index)).await {
        Ok(true) => Ok(Bytes::new()),
        Ok(false) | Err(_) => Err(format!("routes are not followed up to entry {index} yet")),
    }
}
