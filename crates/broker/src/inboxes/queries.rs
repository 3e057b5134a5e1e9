//! Queries and changes the sessions in the inbox groups, mainly for operators. These calls work from any node.

use crate::inboxes::Inboxes;
use futures_util::future::try_join_all;
use rollcall_contracts::{ControlError, InboxLog, PersistentSession, SessionPage, StatusError};
use rollcall_inbox::{Answer, Housekeeping, Outcome, Query, SessionView};
use rollcall_types::{ClientId, Epoch, InboxGroup};

impl Inboxes {
    /// Reads the client's session from its inbox group.
    pub(crate) async fn session_in_inbox(&self, client_id: &ClientId) -> Result<Option<SessionView>, ControlError> {
        let Some(log) = self.inbox_log() else { return Ok(None) };
        let found = sessions(&**log, log.group_of(client_id), Query::Session(client_id.clone())).await?;
        Ok(found.into_iter().next())
    }

    /// Returns the client's session in the form shown to operators.
    pub(crate) async fn describe_session(&self, client_id: &ClientId) -> Result<PersistentSession, ControlError> {
        let (view, log) =
            self.session_in_inbox(client_id).await?.zip(self.inbox_log()).ok_or(ControlError::NoSession)?;
        with_drops(&**log, log.group_of(client_id), vec![view]).await?.pop().ok_or(ControlError::NoSession)
    }

    pub(crate) async fn sessions_in_inboxes(
        &self,
        after: Option<ClientId>,
        limit: usize,
    ) -> Result<SessionPage, ControlError> {
        let Some(log) = self.inbox_log() else { return Ok(SessionPage::default()) };
        let asked = log.groups().into_iter().map(|group| first_sessions(&**log, group, after.clone(), limit + 1));
        let mut sessions: Vec<_> = try_join_all(asked).await?.into_iter().flatten().collect();
        sessions.sort_unstable_by(|one, other| one.client_id.cmp(&other.client_id));
        let more = sessions.len() > limit;
        sessions.truncate(limit);
        let next = sessions.last().filter(|_| more).map(|last| last.client_id.clone());
        Ok(SessionPage { sessions, next })
    }

    /// Removes a subscription from an offline session whose last connection had this epoch. Returns false if there is
    /// no such session or subscription.
    pub(crate) async fn revoke_in_inbox(
        &self,
        client_id: &ClientId,
        epoch: Epoch,
        filter: &str,
    ) -> Result<bool, ControlError> {
        let step = Housekeeping::Revoke(client_id.clone(), epoch, filter.to_owned());
        Ok(self.change_inbox(client_id, step).await? != Outcome::Stale)
    }

    /// Ends the session, unless it was attached under a later epoch. Returns the epoch of its last connection.
    pub(crate) async fn delete_in_inbox(
        &self,
        client_id: &ClientId,
        up_to: Epoch,
    ) -> Result<Option<Epoch>, ControlError> {
        let outcome = self.change_inbox(client_id, Housekeeping::Delete(client_id.clone(), up_to)).await?;
        let Outcome::Ended(ended) = outcome else { return Ok(None) };
        let epoch = ended.first().map(|session| session.epoch);
        self.session_events.sessions_ended(ended);
        Ok(epoch)
    }

    async fn change_inbox(&self, client_id: &ClientId, step: Housekeeping) -> Result<Outcome, ControlError> {
        let Some(log) = self.inbox_log() else { return Ok(Outcome::Stale) };
        let outcome = log.housekeep(log.group_of(client_id), step).await;
        outcome.map_err(|_| ControlError::Unavailable { may_have_happened: true })
    }
}

/// Runs the query on the local replica if this node leads the group.
pub(crate) fn answer_if_leader(log: &dyn InboxLog, group: InboxGroup, query: &Query) -> Option<Answer> {
    let mut answer = None;
    log.look_if_leader(group, &mut |state, now| answer = Some(state.answer(query, now)));
    answer
}

async fn sessions(log: &dyn InboxLog, group: InboxGroup, query: Query) -> Result<Vec<SessionView>, ControlError> {
    match log.query(group, query).await {
        Ok((_, Answer::Sessions(sessions))) => Ok(sessions),
        _ => Err(StatusError::NoQuorum.into()),
    }
}

/// Adds each session's count of dropped messages.
async fn with_drops(
    log: &dyn InboxLog,
    group: InboxGroup,
    views: Vec<SessionView>,
) -> Result<Vec<PersistentSession>, ControlError> {
    let mut dropped = vec![0; views.len()];
    if log.has_format_7() {
        let query = Query::Dropped(views.iter().map(|view| view.client_id.clone()).collect());
        let Ok((_, Answer::Dropped(counts))) = log.query(group, query).await else {
            return Err(StatusError::NoQuorum.into());
        };
        dropped = counts;
    }
    Ok(views.into_iter().zip(dropped).map(|(view, dropped)| PersistentSession::new(view, dropped)).collect())
}

/// Reads sessions from one group, page by page, until the limit is reached or none remain.
async fn first_sessions(
    log: &dyn InboxLog,
    group: InboxGroup,
    mut after: Option<ClientId>,
    most: usize,
) -> Result<Vec<PersistentSession>, ControlError> {
    let mut found = Vec::new();
    while found.len() < most {
        let missing = u32::try_from(most - found.len()).unwrap_or(u32::MAX);
        let page = sessions(log, group, Query::Sessions(after, missing)).await?;
        let Some(last) = page.last() else { break };
        after = Some(last.client_id.clone());
        found.extend(with_drops(log, group, page).await?);
    }
    Ok(found)
}
