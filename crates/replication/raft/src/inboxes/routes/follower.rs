//! Copies one inbox group's routes into the routing table that this node uses for publishes.

use super::{
    progress::Progress,
    source::{self, RouteRequest},
    update::{FollowedRoutes, RouteCursor, RouteUpdate},
};
use crate::groups::Groups;
use parking_lot::Mutex;
use rollcall_contracts::InboxRouteSink;
use rollcall_types::InboxGroup;

/// Applies the group's route changes to `sink`. Never returns.
pub(super) async fn follow(
    groups: &Groups,
    group: InboxGroup,
    (followed, progress): (&Mutex<FollowedRoutes>, &Progress),
    sink: &dyn InboxRouteSink,
) {
    let mut cursor = RouteCursor::default();
    loop {
        let update = next_update(groups, group, progress, &mut cursor).await;
        let routes = {
            let mut followed = followed.lock();
            followed.cursor = cursor;
            let routes = followed.apply(update);
            cursor = followed.cursor.clone();
            routes
        };
        sink.set_inbox_routes(group, &routes);

        // During a full reload the routing table is incomplete, so no progress is reported.
        let is_reloading = cursor.reload_after.is_some();
        if !is_reloading {
            sink.set_inbox_index(group, cursor.index);
            progress.advance(cursor.index);
        }

        // A local replica returns the next page immediately, so yield to other tasks.
        tokio::task::yield_now().await;
    }
}

/// Waits for the next update that contains routes, or for the long poll to time out. Meanwhile, a caller may wait on
/// `progress` for a log index. If no route changed up to that index, this function advances `cursor` and `progress`.
async fn next_update(groups: &Groups, group: InboxGroup, progress: &Progress, cursor: &mut RouteCursor) -> RouteUpdate {
    let is_reloading = cursor.reload_after.is_some();

    // The long poll stays open while `advance_cursor` makes its own requests. Cancelling and repeating the poll would
    // leave abandoned requests waiting on the leader.
    let long_poll = source::read(groups, group, RouteRequest { cursor: cursor.clone(), until: None });
    let advance_cursor = async {
        loop {
            // Wait until a caller needs a higher log index, then request the route changes up to that index.
            let until = Some(progress.next_target().await);
            let update = source::read(groups, group, RouteRequest { cursor: cursor.clone(), until }).await;
            if !update.is_empty() {
                return update;
            }

            cursor.index = update.changes.through;
            progress.advance(cursor.index);
        }
    };

    // Either future can return the update. During a full reload the routing table is incomplete, so `advance_cursor`
    // does not run: it must not report progress.
    tokio::select! {
        biased;
        update = long_poll => update,
        update = advance_cursor, if !is_reloading => update,
    }
}
