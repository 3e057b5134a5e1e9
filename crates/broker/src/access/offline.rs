//! The leader of an inbox group holds its sessions against users and policies: after each change, and when it begins to
//! lead. It takes nothing away before it knows that its accounts are as new as the sessions that it has read.

use crate::{
    access::AccessEnforcer, client_session::SessionIdentity, inboxes::queries::answer_if_leader,
    permissions::Permissions,
};
use futures_util::future::join_all;
use rollcall_contracts::InboxLog;
use rollcall_inbox::{Answer, Housekeeping, Outcome, Query, SessionView};
use rollcall_types::InboxGroup;
use std::{collections::BTreeMap, time::Duration};
use tokio::time::Instant;

/// How often the groups that this node leads are looked for and counted.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// A node may grant a subscription just before it hears of a change, so a second pass follows the first.
const SECOND_PASS_AFTER: Duration = Duration::from_secs(15);
/// Sessions that are read, and steps that are proposed, at once.
const AT_ONCE: u16 = 64;

/// A pass over a group that left nothing to do.
struct Passed {
    access_version: u64,
    again_at: Option<Instant>,
}

impl AccessEnforcer {
    /// Looks after the sessions that are away, for ever. `catch_up` gives true once every change of access that was
    /// acknowledged before its call is in force here.
    pub async fn watch_away_sessions<F: Future<Output = bool>>(&self, catch_up: impl Fn() -> F) {
        let mut passes = BTreeMap::<InboxGroup, Passed>::new();
        loop {
            let _woken = tokio::time::timeout(LOOK_EVERY, self.changed.notified()).await;
            let Some(log) = self.inboxes.inbox_log() else { continue };
            for group in log.groups() {
                let (access_version, mut leads) = (self.admission.access_version(), false);
                log.look_if_leader(group, &mut |_, _| leads = true);
                let again_at = match passes.get(&group).filter(|passed| passed.access_version == access_version) {
                    _ if !leads => {
                        passes.remove(&group);
                        continue;
                    }
                    None => Some(Instant::now() + SECOND_PASS_AFTER),
                    Some(passed) if passed.again_at.is_some_and(|at| at <= Instant::now()) => None,
                    Some(_) => continue,
                };
                if self.recheck_group(&**log, group, &catch_up).await {
                    passes.insert(group, Passed { access_version, again_at });
                }
            }
            self.limits.count_away();
        }
    }

    /// False when something may be left to do.
    async fn recheck_group<F: Future<Output = bool>>(
        &self,
        log: &dyn InboxLog,
        group: InboxGroup,
        catch_up: &impl Fn() -> F,
    ) -> bool {
        let (mut after, mut is_done) = (None, true);
        loop {
            let page = answer_if_leader(log, group, &Query::Sessions(after, AT_ONCE.into()));
            let Some(Answer::Sessions(mut sessions)) = page else { return false };
            let Some(last) = sessions.last() else { return is_done };
            after = Some(last.client_id.clone());
            sessions.retain(|session| !self.steps_against(session).is_empty());
            // A connected one is left to its node, which may die before it acts.
            is_done &= sessions.iter().all(|session| session.expires_in_ms.is_some());
            sessions.retain(|session| session.expires_in_ms.is_some());
            if !sessions.is_empty() && !catch_up().await {
                return false;
            }
            let steps: Vec<_> = sessions.iter().flat_map(|session| self.steps_against(session)).collect();
            for some in steps.chunks(AT_ONCE.into()) {
                let proposed: Vec<_> = some.iter().map(|step| self.apply_step(log, group, step.clone())).collect();
                for outcome in join_all(proposed).await {
                    match outcome {
                        Some(Outcome::Ended(ended)) => self.session_events.sessions_ended(ended),
                        Some(Outcome::Stale) | None => is_done = false,
                        Some(_) => {}
                    }
                }
            }
            tokio::task::yield_now().await;
        }
    }

    /// `None` if the step must be tried again.
    async fn apply_step(&self, log: &dyn InboxLog, group: InboxGroup, step: Housekeeping) -> Option<Outcome> {
        // The client id is freed first: after a failure, only the inbox shows that this is still to do.
        if let Housekeeping::Delete(client_id, epoch) = &step {
            self.store.record_session_expiry(client_id, *epoch, 0).ok()?.await.ok()?;
        }
        log.housekeep(group, step).await.ok()
    }

    /// What the session loses by the accounts as they are known here.
    fn steps_against(&self, session: &SessionView) -> Vec<Housekeeping> {
        let SessionView { client_id, epoch, username, identity, subscriptions, .. } = session;
        // One that cannot be read is checked when its client returns.
        let Some(SessionIdentity { account, source }) = SessionIdentity::from_bytes(username, identity) else {
            return Vec::new();
        };
        if !self.admission.is_known(&account) {
            return vec![Housekeeping::Delete(client_id.clone(), *epoch)];
        }
        let forbidden = subscriptions
            .iter()
            .filter(|one| !self.admission.may_read(&account, client_id, &one.filter, one.qos, source));
        forbidden.map(|one| Housekeeping::Revoke(client_id.clone(), *epoch, one.filter.clone())).collect()
    }
}
