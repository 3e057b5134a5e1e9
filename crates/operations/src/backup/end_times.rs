//! Keeps the remaining time of block rules, tokens and mutes that were written before the wall clock jumped.

use rollcall_cluster::{ClusterState, EndTime, MUTE_KIND, ResourceBody, RestoredItem};
use rollcall_types::WallTime;
use serde_json::Value;

/// Expresses the item's end by the wall clock at the time of the backup.
pub(super) fn correct(state: &ClusterState, item: &mut RestoredItem) {
    let offset_ms = state.real_time().offset_ms();
    move_end(item, |end| Some(WallTime::from_unix_ms(state.deadline(end)?.shifted(offset_ms).0)));
}

fn move_end(item: &mut RestoredItem, corrected: impl Fn(Option<EndTime>) -> Option<WallTime>) {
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
    fn the_end_of_a_mute_moves_by_the_offset_of_its_tag() {
        let body = serde_json::json!({"fleet": "cars", "expires_at": 1_000});
        let content = DynResourceKind::of::<AlertMuteKind>().validate(&body).unwrap();
        let mut item =
            RestoredItem::Resource(ResourceKey::new(MUTE_KIND, "m"), StoredResource { content, tag: 7, revision: 1 });
        move_end(&mut item, |end| end.map(|end| WallTime::from_unix_ms(end.tag + end.at.unix_ms())));
        assert!(matches!(item, RestoredItem::Resource(_, mute) if mute.content.body.0.contains(":1007")));
    }
}
