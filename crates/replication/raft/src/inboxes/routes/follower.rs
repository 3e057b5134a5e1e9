//! Copies one inbox group's routes into the routing table that this node uses for publishes.

use super::{
    progress::Progress,
    source::{self, RouteRequest},
    update::{FollowedRoutes, RouteCursor, RouteUpdate},
};
use crate::groups::Groups;
use rollcall_contracts::InboxRouteSink;
use rollcall_types::InboxGroup;

/// Applies the group's route changes to `sink`. Never returns.
pub(super) async fn follow(groups: &Groups, group: InboxGroup, progress: &Progress, sink: &dyn InboxRouteSink) {
    let mut followed = FollowedRoutes::default();
    loop {
        let update = next_update(groups, group, progress, &mut followed.cursor).await;
        sink.set_inbox_routes(group, &followed.apply(update));

        // During a full reload the routing table is incomplete, so no progress is reported.
        if followed.cursor.reload_after.is_none() {
            sink.set_inbox_index(group, followed.cursor.index);
            progress.advance(followed.cursor.index);
        }

        // A local replica returns the next page immediately, so yield to other tasks.
        tokio::task::yield_now().await;
    }
}

/// Waits for the next route update. Meanwhile, advances the cursor over log entries that changed no route, if a caller
/// is waiting for them.
async fn next_update(groups: &Groups, group: InboxGroup, progress: &Progress, cursor: &mut RouteCursor) -> RouteUpdate {
    let is_loaded = cursor.reload_after.is_none();

    // This long poll stays open during the short requests below, because a cancelled poll would keep waiting on the
    // leader.
    let long_poll = source::read(groups, group, RouteRequest { cursor: cursor.clone(), until: None });
    let advance_cursor = async {
        loop {
            let until = Some(progress.next_target().await);
            let update = source::read(groups, group, RouteRequest { cursor: cursor.clone(), until }).await;
            if !update.is_empty() {
                return update;
            }

            cursor.index = update.changes.through;
            progress.advance(cursor.index);
        }
    };

    tokio::select! {
        biased;
        update = long_poll => update,
        update = advance_cursor, if is_loaded => update,
    }
}
