//! The endpoint that removes the sessions of offline clients in bulk.
//!
//! One request is one step of bounded duration, and returns a cursor. The node keeps no state between the steps, so
//! any node can continue, and a removal can be repeated after an interruption.

use crate::{call::Call, json_body::import_body};
use actix_http::{Request, Response, StatusCode};
use bytes::Bytes;
use futures_util::future::try_join_all;
use rollcall_api_model::{GivenSessionRemoval, REMOVAL_EXAMPLES_MAX, RemovedSessions};
use rollcall_cluster::{AuditAction, ClusterState};
use rollcall_contracts::{OfflineSession, SessionCursor, StatusError};
use rollcall_expression::{ClientInfo, TextPattern};
use rollcall_http_gateway::{error_response::Problem, response::json};
use rollcall_types::{ClientId, ClusterTime, InboxGroup};
use std::time::Duration;
use tokio::time::Instant;

/// A step starts no further page after this time. It writes at most one audit record.
const STEP_DURATION: Duration = Duration::from_secs(5);

const BODY_ERROR: &str = "the body must be like {\"client_id\":\"till-*\",\"offline_for_s\":86400}, and may have \
                          username, all, dry_run, as_of and after";
const BAD_PATTERN: Problem =
    Problem::invalid("invalid_selection", "a pattern of client ids or user names must be 1 to 1024 bytes long");
const SELECTS_EVERYTHING: Problem = Problem::invalid(
    "invalid_selection",
    "this selects every offline session; give a narrower pattern or a time offline, or confirm it with `all` (--all)",
);
const INTERRUPTED_ERROR: &str =
    "the cluster did not confirm a removal in time; some sessions may be removed, and a retry is safe";

/// A session must match every criterion.
struct Selection {
    client_id: Option<TextPattern>,
    username: Option<TextPattern>,
    offline_for_s: u64,
}

impl Selection {
    fn parse(given: &GivenSessionRemoval) -> Result<Self, Problem> {
        let parse = |pattern: Option<&str>| pattern.map(TextPattern::glob).transpose().map_err(|_| BAD_PATTERN);
        let selection = Selection {
            client_id: parse(given.client_id.as_deref())?,
            username: parse(given.username.as_deref())?,
            offline_for_s: given.offline_for_s.unwrap_or(0).into(),
        };

        let is_narrow = |pattern: &String| !pattern.contains('*') || pattern.contains(|c| !matches!(c, '*' | '?'));
        let has_narrow_pattern = given.client_id.iter().chain(&given.username).any(is_narrow);
        if !has_narrow_pattern && selection.offline_for_s == 0 && !given.all {
            return Err(SELECTS_EVERYTHING);
        }

        Ok(selection)
    }

    /// Judges the time offline as of the start of the dry run, which was `elapsed` ago.
    fn matches(&self, session: &OfflineSession, elapsed: Duration) -> bool {
        let client_id = session.client_id.as_str();
        let client = ClientInfo { client_id, username: &session.username, certificate: None };

        Duration::from_millis(session.offline_ms) >= Duration::from_secs(self.offline_for_s) + elapsed
            && self.client_id.as_ref().is_none_or(|pattern| pattern.matches(client_id, client))
            && self.username.as_ref().is_none_or(|pattern| pattern.matches(&session.username, client))
    }
}

/// Removes the matching sessions of offline clients, with their subscriptions and queues. Repeat it while `next` is set.
#[utoipa::path(
    post,
    path = "/api/v1/session-removals",
    request_body = GivenSessionRemoval,
    responses((status = 200, description = "success", body = RemovedSessions)),
)]
pub(crate) async fn post(call: &Call<'_>, request: &mut Request) -> Result<Response<Bytes>, Problem> {
    // The cursor contains a client id, which can exceed the limit of an ordinary body.
    let given: GivenSessionRemoval = import_body(request, BODY_ERROR).await?;
    let selection = Selection::parse(&given)?;
    let start = match &given.after {
        Some(text) => decode_cursor(text).ok_or(Problem::BAD_CURSOR)?,
        None => SessionCursor { group: InboxGroup(0), after: None },
    };

    // A restore could bring back what was removed, and the counts would be incomplete.
    if call.read_state(ClusterState::is_restoring)? {
        return Err(StatusError::NotReady.into());
    }

    let _permit = call.worker.list_permits.try_acquire().ok_or(Problem::TOO_MANY_LISTS)?;
    Ok(json(StatusCode::OK, &run_step(call, &given, &selection, start).await?))
}

async fn run_step(
    call: &Call<'_>,
    given: &GivenSessionRemoval,
    selection: &Selection,
    mut cursor: SessionCursor,
) -> Result<RemovedSessions, Problem> {
    let clients = &call.deps.clients;
    let interrupted = Problem::not_applied(true).with_detail(INTERRUPTED_ERROR);
    let started = Instant::now();
    let as_of = given.as_of.map_or_else(|| call.deps.access.now(), ClusterTime);
    let mut result = RemovedSessions { as_of: as_of.0, ..RemovedSessions::default() };
    let mut is_audited = false;

    loop {
        let elapsed = Duration::from_millis(call.deps.access.now().since(as_of));
        let page = match call.in_runtime(clients.offline_sessions(cursor)).await {
            Ok(page) => page,
            Err(_) if is_audited => return Err(interrupted),
            Err(error) => return Err(error.into()),
        };

        let mut selected = page.sessions;
        selected.retain(|session| selection.matches(session, elapsed));

        let mut outcomes = vec![true; selected.len()];
        if !given.dry_run && !selected.is_empty() {
            if !is_audited {
                let object = given.client_id.as_deref().unwrap_or("*");
                call.record_audit(AuditAction::DeleteSession, object, &audit_detail(given)).await?;
                is_audited = true;
            }

            let removals = selected.iter().map(|one| clients.remove_offline_session(&one.client_id, one.epoch));
            outcomes = call.in_runtime(try_join_all(removals)).await.map_err(|_| interrupted)?;
        }

        for (session, is_removed) in selected.iter().zip(outcomes) {
            count(&mut result, session, is_removed);
        }

        let Some(next) = page.next else { return Ok(result) };
        if started.elapsed() >= STEP_DURATION {
            return Ok(RemovedSessions { next: Some(encode_cursor(&next)), ..result });
        }

        // A local replica can respond without waiting, and this thread serves other requests too.
        tokio::task::yield_now().await;
        cursor = next;
    }
}

fn count(result: &mut RemovedSessions, session: &OfflineSession, is_removed: bool) {
    if !is_removed {
        result.skipped += 1;
        return;
    }

    result.sessions += 1;
    result.queued_messages += u64::from(session.queued_messages);
    result.queued_bytes += session.queued_bytes;
    if result.examples.len() < REMOVAL_EXAMPLES_MAX {
        result.examples.push(session.client_id.as_str().to_owned());
    }
}

fn audit_detail(given: &GivenSessionRemoval) -> String {
    let step = if given.after.is_some() { "bulk removal, continued" } else { "bulk removal" };
    let offline_for_s = given.offline_for_s.unwrap_or(0);
    let username = given.username.as_deref().unwrap_or("*");
    format!("{step}: offline_for_s={offline_for_s} username={username}")
}

fn encode_cursor(cursor: &SessionCursor) -> String {
    format!("{}/{}", cursor.group.0, cursor.after.as_ref().map_or("", ClientId::as_str))
}

fn decode_cursor(text: &str) -> Option<SessionCursor> {
    let (group, after) = text.split_once('/')?;
    let after = if after.is_empty() { None } else { Some(ClientId::new(after).ok()?) };
    Some(SessionCursor { group: InboxGroup(group.parse().ok()?), after })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use rollcall_types::Epoch;

    fn select(body: &str) -> Result<Selection, Problem> {
        Selection::parse(&serde_json::from_str(body).unwrap())
    }

    #[test]
    fn a_selection_of_everything_needs_all() {
        for body in ["{}", r#"{"client_id":"*"}"#, r#"{"client_id":"?*","username":"**","offline_for_s":0}"#] {
            assert_eq!(select(body).err(), Some(SELECTS_EVERYTHING), "{body}");
        }

        for body in [r#"{"all":true}"#, r#"{"offline_for_s":1}"#, r#"{"username":"a*"}"#, r#"{"client_id":"??"}"#] {
            assert!(select(body).is_ok(), "{body}");
        }

        // An unset shell variable gives an empty pattern.
        assert_eq!(select(r#"{"client_id":"","offline_for_s":60}"#).err(), Some(BAD_PATTERN));
    }

    #[test]
    fn a_session_must_match_every_criterion_as_of_the_start_of_the_request() {
        let selection = select(r#"{"client_id":"till-?","username":"shop*","offline_for_s":60}"#).unwrap();
        let matches = |client_id: &str, username: &str, offline_ms, elapsed_s| {
            let session = OfflineSession {
                client_id: ClientId::new(client_id).unwrap(),
                username: username.into(),
                epoch: Epoch(1),
                offline_ms,
                queued_messages: 0,
                queued_bytes: 0,
            };
            selection.matches(&session, Duration::from_secs(elapsed_s))
        };

        assert!(matches("till-1", "shop-a", 60_000, 0));
        assert!(!matches("till-1", "shop-a", 59_999, 0));
        assert!(!matches("till-1", "shop-a", 62_000, 3));
        assert!(!matches("till-10", "shop-a", 60_000, 0));
        assert!(!matches("till-1", "", 60_000, 0));
    }

    #[test]
    fn a_cursor_keeps_a_client_id_with_slashes() {
        for text in ["0/", "5/a/b"] {
            assert_eq!(encode_cursor(&decode_cursor(text).unwrap()), text);
        }

        for invalid in ["", "a", "-1/a"] {
            assert_eq!(decode_cursor(invalid), None, "{invalid}");
        }
    }
}
