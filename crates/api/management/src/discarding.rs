//! Rejects a deletion that would discard undelivered messages, unless the caller confirms it.

use crate::{
    call::Call,
    check::{
        NOT_CHECKED,
        resources::{self, RECORDS_DISCARDED},
    },
};
use actix_http::StatusCode;
use rollcall_api_model::ChangeFinding;
use rollcall_cluster::ManagedChange;
use rollcall_http_gateway::error_response::Problem;
use std::time::Duration;
use tokio::time::{Instant, sleep};

pub(crate) const RECORDS_PENDING: Problem =
    Problem::new(StatusCode::CONFLICT, "records_pending", "the change would discard undelivered messages");

const CONFIRMATION: &str = "discard_records=true";
/// How long a healthy sink gets to deliver the last records of a rule that has just been deleted.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(3);
const DRAIN_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Call this before the deletion of a user, a sink or a source. The error is the detail of [`RECORDS_PENDING`].
pub(crate) async fn ensure_confirmed(call: &Call<'_>, change: &ManagedChange) -> Result<(), String> {
    if call.review.is_dry_run()
        || call.query.as_deref().is_some_and(|all| all.split('&').any(|one| one == CONFIRMATION))
    {
        return Ok(());
    }

    if let ManagedChange::DeleteResource(key) = change {
        let deadline = Instant::now() + DRAIN_TIMEOUT;
        let backlog = || call.in_runtime(resources::backlog(&*call.deps.integration, &key.kind, &key.name));
        while Instant::now() < deadline && backlog().await.is_ok_and(|left| left.records > 0 && left.is_draining) {
            sleep(DRAIN_CHECK_INTERVAL).await;
        }
    }

    call.review.prepare_thoroughly(change, call.caller.name()).await;
    let may_discard = |finding: &&ChangeFinding| [RECORDS_DISCARDED, NOT_CHECKED].contains(&finding.code.as_str());
    let Some(finding) = call.review.findings().iter().find(may_discard) else { return Ok(()) };

    let advice = "To delete them too, use `remove` with --discard-records (in the API, ?discard_records=true)";
    Err(format!("nothing was deleted: {}. {advice}", finding.message.replace("are discarded", "would be discarded")))
}
