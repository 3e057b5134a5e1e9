//! Copies one inbox group's routes into the routing table that this node uses for publishes.

use super::{
    progress::Progress,
    source::{self, Request},
    update::{Cursor, Followed, Update},
};
use crate::groups::Groups;
use rollcall_contracts::InboxRouteSink;
use rollcall_types::InboxGroup;

/// Applies the group's route changes to `sink`. Never returns.
pub(super) async fn follow(groups: &Groups, group: InboxGroup, progress: &Progress, sink: &dyn InboxRouteSink) {
    let mut followed = Followed::default();
    loop {
        let update = next(groups, group, progress, &mut followed.cursor).await;
        sink.set_inbox_routes(group, &followed.apply(update));
        if followed.cursor.loading.is_none() {
            progress.advance(followed.cursor.index);
        }
        // A local replica returns the next page immediately, so yield to other tasks.
        tokio::task::yield_now().await;
    }
}

/// Waits for the next route update. Meanwhile, advances the cursor over log entries that changed no route, if a caller
/// is waiting for them.
async fn next(groups: &Groups, group: InboxGroup, progress: &Progress, cursor: &mut Cursor) -> Update {
    let is_loaded = cursor.loading.is_none();
    // This long poll stays open during the short requests below, because a cancelled poll would keep waiting on the
    // leader.
    let change = source::read(groups, group, Request { cursor: cursor.clone(), until: None });
    let passing = async {
        loop {
            let until = Some(progress.wanted().await);
            let update = source::read(groups, group, Request { cursor: cursor.clone(), until }).await;
            if !update.is_empty() {
                return update;
            }
            cursor.index = update.changes.through;
            progress.advance(cursor.index);
        }
    };
    tokio::select! {
        biased;
        update = change => update,
        update = passing, if is_loaded => update,
    }
}
