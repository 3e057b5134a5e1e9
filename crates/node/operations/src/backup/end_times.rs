//! Keeps the remaining time of block rules, tokens and mutes that were written before the wall clock jumped.

use rollcall_cluster::{ClusterState, EndTime, MUTE_KIND, ResourceBody, RestoreStep, RestoredItem};
use rollcall_types::WallTime;
use serde_json::Value;

/// Expresses the item's end by the wall clock at the time of the backup.
pub(super) fn correct(state: &ClusterState, item: &mut RestoredItem) {
    move_end(item, |end| state.wall_time_of(end));
}

/// Returns the number of items that have ended since the backup. A backup from the future counts as taken now.
pub(super) fn age(steps: &mut [RestoreStep], taken_at: WallTime, now: WallTime) -> usize {
    let ahead_ms = taken_at.unix_ms().saturating_sub(now.unix_ms());
    let mut ended = 0;
    for step in steps {
        let RestoreStep::Accounts { items, .. } = step else { continue };
        for item in items {
            move_end(item, |end| {
                let at = end?.at;
                ended += usize::from(taken_at < at && at <= now);
                Some(WallTime::from_unix_ms(at.unix_ms().saturating_sub(ahead_ms)))
            });
        }
    }

    ended
}

fn move_end(item: &mut RestoredItem, corrected: impl FnOnce(Option<EndTime>) -> Option<WallTime>) {
    match item {
        RestoredItem::BlockRule(rule) => rule.expires_at = corrected(rule.end()),
        RestoredItem::Token(token) => token.expires_at = corrected(token.end()),
        RestoredItem::Resource(key, mute) if key.kind == MUTE_KIND => {
            let mut body: Value = serde_json::from_str(&mute.content.body.0).unwrap_or_default();
            let written = body["expires_at"].as_u64().map(WallTime::from_unix_ms);
            if let Some(at) =
                corrected(written.map(|at| EndTime { at, tag: mute.tag })).filter(|at| Some(*at) != written)
            {
                body["expires_at"] = at.unix_ms().into();
                mute.content.body = ResourceBody(body.to_string().into());
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rollcall_cluster::{ResourceKey, StoredResource};
    use rollcall_resources::{AlertMuteKind, DynResourceKind};

    #[test]
    fn the_end_of_a_mute_moves_by_the_offset_of_its_tag_and_by_a_backup_from_the_future() {
        let body = serde_json::json!({"fleet": "cars", "expires_at": 1_000});
        let content = DynResourceKind::of::<AlertMuteKind>().validate(&body).unwrap();
        let mut item =
            RestoredItem::Resource(ResourceKey::new(MUTE_KIND, "m"), StoredResource { content, tag: 7, revision: 1 });
        move_end(&mut item, |end| end.map(|end| WallTime::from_unix_ms(end.tag + end.at.unix_ms())));

        let mut steps =
            [RestoreStep::Accounts { backup: rollcall_types::BackupId([0; 16]), number: 0, items: vec![item] }];
        let ended = [(0, 1_006), (0, 1_007), (900, 0), (0, 106), (0, 107)]
            .map(|(taken_at, now)| age(&mut steps, WallTime::from_unix_ms(taken_at), WallTime::from_unix_ms(now)));
        assert_eq!(ended, [0, 1, 0, 0, 1]);
    }
}
