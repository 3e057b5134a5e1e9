//! Follows one group's routes into the table that publishers ask.

use super::{
    progress::Progress,
    source::{self, Request},
    update::{Cursor, Followed, Update},
};
use crate::groups::Groups;
use rollcall_contracts::InboxRouteSink;
use rollcall_types::InboxGroup;

/// Never ends.
pub(super) async fn follow(groups: &Groups, group: InboxGroup, progress: &Progress, sink: &dyn InboxRouteSink) {
    let mut followed = Followed::default();
    loop {
        let update = next(groups, group, progress, &mut followed.cursor).await;
        sink.set_inbox_routes(group, &followed.apply(update));
        if followed.cursor.loading.is_none() {
            progress.advance(followed.cursor.index);
        }
        // A replica here has the next page at once.
        tokio::task::yield_now().await;
    }
}

/// Waits for a change. Meanwhile the cursor passes entries that somebody waits for and that changed no route.
async fn next(groups: &Groups, group: InboxGroup, progress: &Progress, cursor: &mut Cursor) -> Update {
    let is_loaded = cursor.loading.is_none();
    // This poll stays open beside the short questions: one that is given up would go on waiting at the leader.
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
