//! The end times of mutes. An expired mute is deleted by the next write that it could block, so no timer is needed.

use crate::{
    access::block_rules::{resolve_expiry, shown_end},
    call::Call,
};
use rollcall_cluster::{Condition, EndTime, ManagedChange, ResourceBatch, ResourceChange, ResourceKey};
use rollcall_http_gateway::error_response::Problem;
use rollcall_resources::{AlertMuteKind, ResourceKind as _};
use rollcall_types::WallTime;
use serde_json::{Map, Value};

const EXPIRES_AT: &str = "expires_at";

/// Replaces `expires_in_s` with `expires_at`, and rejects an end in the past.
pub(crate) fn resolve(call: &Call<'_>, body: &mut Value) -> Result<(), Problem> {
    let Some(fields) = body.as_object_mut() else { return Ok(()) };

    // 0 is invalid in both fields, so it stands for any value of the wrong type.
    let [at, in_s] = [EXPIRES_AT, "expires_in_s"]
        .map(|name| fields.remove(name).filter(|value| !value.is_null()).map(|value| value.as_u64().unwrap_or(0)));
    if let Some(end) = resolve_expiry(call, at, in_s)? {
        fields.insert(EXPIRES_AT.to_owned(), Value::from(end.unix_ms()));
    }

    Ok(())
}

fn end_of(mute: &Map<String, Value>, tag: u64) -> Option<EndTime> {
    mute.get(EXPIRES_AT).and_then(Value::as_u64).map(|at| EndTime { at: WallTime::from_unix_ms(at), tag })
}

pub(crate) fn show_end(call: &Call<'_>, mute: &mut Map<String, Value>, tag: u64) {
    let end = end_of(mute, tag);
    if let Ok(Some(at)) = call.read_state(|state| shown_end(state, end)) {
        mute.insert(EXPIRES_AT.to_owned(), at.into());
    }
}

pub(crate) fn is_expired(call: &Call<'_>, mute: &Map<String, Value>, tag: u64) -> bool {
    let end = end_of(mute, tag);
    let now = call.deps.access.now();
    call.read_state(|state| state.has_ended(end, now)).unwrap_or(false)
}

/// Deletes the expired mutes, which would count toward the limit, and keep their fleet and rule in use.
pub(crate) async fn delete_expired(call: &Call<'_>) -> Result<(), Problem> {
    let mutes = call.read_state(|state| state.resources().of_kind(AlertMuteKind::PATH).cloned())?.unwrap_or_default();
    let mut deletions = Vec::new();
    for (name, stored) in mutes.by_name() {
        let fields: Map<String, Value> = serde_json::from_str(&stored.content.body.0).unwrap_or_default();
        if is_expired(call, &fields, stored.tag) {
            let key = ResourceKey::new(AlertMuteKind::PATH, name);
            deletions.push((Condition::Tagged(vec![stored.tag]), ResourceChange::Delete(key)));
        }
    }

    if deletions.is_empty() {
        return Ok(());
    }

    let request = call.change_request(Condition::Always, ManagedChange::ChangeResources(ResourceBatch(deletions)));

    // A refusal means that a concurrent write has deleted or renewed them.
    call.review.commit_maintenance(request).await.map(drop).map_err(|_| Problem::NO_QUORUM)
}
