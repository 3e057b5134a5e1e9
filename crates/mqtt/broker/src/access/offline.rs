//! Checks offline sessions against users and policies. The leader of an inbox group does this after each change to
//! users or policies, and when it becomes leader. It changes nothing until its copy of the users and policies is at
//! least as new as the sessions that it read.

use crate::{
    access::AccessEnforcer, client_session::SessionIdentity, inboxes::queries::sessions_if_leader,
    permissions::Permissions,
};
use futures_util::future::join_all;
use rollcall_contracts::InboxLog;
use rollcall_inbox::{InboxMaintenance, Operation, Outcome, SessionView, SuspensionChange};
use rollcall_types::{InboxGroup, Subscription, split_shared};
use std::{collections::BTreeMap, time::Duration};
use tokio::time::Instant;

/// Interval at which this node checks which groups it leads and counts their offline subscriptions.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Delay before the offline sessions are checked a second time. The second check is needed because a node may accept a
/// subscription just before it learns of a permission change.
const SECOND_PASS_DELAY: Duration = Duration::from_secs(15);
/// Number of sessions per read, and of concurrent proposals.
const BATCH_SIZE: u16 = 64;

/// Records a permission check of all sessions in an inbox group that left nothing to change.
struct CompletedPass {
    access_version: u64,
    second_pass_at: Option<Instant>,
}

impl AccessEnforcer {
    /// Checks the permissions of offline sessions until the future is dropped. `catch_up` must return true once this
    /// node has applied every change to users or policies that was acknowledged before the call.
    pub async fn watch_offline_sessions<F: Future<Output = bool>>(&self, catch_up: impl Fn() -> F) {
        let mut passes = BTreeMap::<InboxGroup, CompletedPass>::new();
        loop {
            let _woken = tokio::time::timeout(CHECK_INTERVAL, self.changed.notified()).await;
            let Some(log) = self.inboxes.log() else { continue };
            for group in log.groups() {
                let access_version = self.admission.access_version();
                let mut leads = false;
                log.inspect_if_leader(group, &mut |_, _| leads = true);

                let second_pass_at = match passes.get(&group).filter(|passed| passed.access_version == access_version) {
                    _ if !leads => {
                        passes.remove(&group);
                        continue;
                    }
                    None => Some(Instant::now() + SECOND_PASS_DELAY),
                    Some(passed) if passed.second_pass_at.is_some_and(|at| at <= Instant::now()) => None,
                    Some(_) => continue,
                };

                if self.recheck_group(&**log, group, &catch_up).await {
                    passes.insert(group, CompletedPass { access_version, second_pass_at });
                }
            }

            self.limits.refresh_offline_subscriptions();
        }
    }

    /// Checks the permissions of all sessions in an inbox group. Returns false if the check must be repeated.
    async fn recheck_group<F: Future<Output = bool>>(
        &self,
        log: &dyn InboxLog,
        group: InboxGroup,
        catch_up: &impl Fn() -> F,
    ) -> bool {
        let keeps_non_shared = self.filter_at_delivery;
        if keeps_non_shared && !self.require_read_checks(log, group).await {
            return false;
        }

        let changes = |(session, suspended): &(SessionView, Vec<String>)| {
            self.required_changes(session, suspended, keeps_non_shared)
        };
        let mut after = None;
        let mut is_done = true;
        loop {
            let Some(mut sessions) = sessions_if_leader(log, group, after, BATCH_SIZE.into()) else { return false };
            let Some((last, _)) = sessions.last() else { return is_done };
            after = Some(last.client_id.clone());
            sessions.retain(|session| !changes(session).is_empty());

            // A connected session's own node changes it. That node may die before it does, so this check is repeated.
            is_done &= sessions.iter().all(|(session, _)| session.expires_in_ms.is_some());
            sessions.retain(|(session, _)| session.expires_in_ms.is_some());

            if !sessions.is_empty() && !catch_up().await {
                return false;
            }

            let steps: Vec<_> = sessions.iter().flat_map(changes).collect();
            for some in steps.chunks(BATCH_SIZE.into()) {
                let proposed: Vec<_> = some.iter().map(|step| self.apply_change(log, group, step.clone())).collect();
                for outcome in join_all(proposed).await {
                    match outcome {
                        Some(Outcome::Ended(ended)) => self.session_events.report_ended_inboxes(ended),
                        Some(Outcome::Stale) | None => is_done = false,
                        Some(_) => {}
                    }
                }
            }

            tokio::task::yield_now().await;
        }
    }

    /// Makes every node check the messages of this group at delivery. Returns false if that must be retried.
    async fn require_read_checks(&self, log: &dyn InboxLog, group: InboxGroup) -> bool {
        let mut is_required = false;
        log.inspect_if_leader(group, &mut |state, _| is_required = state.requires_read_checks());
        let Some(incarnation) = self.lease.serving().filter(|_| !is_required) else { return is_required };
        matches!(log.propose(group, incarnation, Operation::RequireReadChecks).await, Ok(Outcome::Done))
    }

    /// Commits one change. Returns `None` if it must be retried.
    async fn apply_change(&self, log: &dyn InboxLog, group: InboxGroup, step: InboxMaintenance) -> Option<Outcome> {
        // Free the client id before deleting the inbox. If either write fails, the inbox still exists, so the next
        // check retries both.
        if let InboxMaintenance::Delete(client_id, epoch) = &step {
            self.store.record_session_expiry(client_id, *epoch, 0).ok()?.await.ok()?;
        }
        log.propose_maintenance(group, step).await.ok()
    }

    /// Returns the commands that delete the session, or suspend and resume its subscriptions, according to this node's
    /// copy of the users and policies.
    pub(super) fn required_changes(
        &self,
        session: &SessionView,
        suspended: &[String],
        keeps_non_shared: bool,
    ) -> Vec<InboxMaintenance> {
        let SessionView { client_id, epoch, username, identity, subscriptions, .. } = session;

        // A session whose identity cannot be decoded is checked when its client reconnects.
        let Some(identity) = SessionIdentity::from_bytes(username, identity) else { return Vec::new() };
        if !self.admission.account_exists(&identity.account) {
            return vec![InboxMaintenance::Delete(client_id.clone(), *epoch)];
        }

        let mut change = SuspensionChange::default();
        for one in subscriptions.iter().map(Subscription::from) {
            let is_allowed = (keeps_non_shared && split_shared(&one.filter).is_none())
                || self.admission.allows_offline(&identity, client_id, &one);
            match (is_allowed, suspended.binary_search(&one.filter).is_ok()) {
                (false, false) => change.suspend.push(one.filter),
                (true, true) => change.resume.push(one.filter),
                _ => {}
            }
        }

        if change.is_empty() {
            Vec::new()
        } else {
            vec![InboxMaintenance::ChangeSuspensions(client_id.clone(), *epoch, change)]
        }
    }
}
