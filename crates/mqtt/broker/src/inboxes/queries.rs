//! Queries and changes the sessions in the inbox groups, mainly for operators. These calls work from any node.

use crate::inboxes::{Inboxes, with_remaining_expiry};
use futures_util::future::try_join_all;
use rollcall_contracts::{ControlError, InboxLog, PersistentSession, QueuedMessages, SessionPage, StatusError};
use rollcall_inbox::{InboxMaintenance, InboxQueryResponse, InboxReadRequest, Outcome, Query, Reader, SessionView};
use rollcall_types::{ClientId, Epoch, InboxGroup, Message};
use std::sync::Arc;

/// Maximum size of the queued messages that one request reads for an operator.
const SHOWN_BYTES_MAX: u32 = 4 << 20;

impl Inboxes {
    /// Reads the client's session from its inbox group.
    pub async fn find_session(&self, client_id: &ClientId) -> Result<Option<SessionView>, ControlError> {
        let Some(log) = self.log() else { return Ok(None) };
        let found = query_sessions(&**log, log.group_of(client_id), Query::Session(client_id.clone())).await?;
        Ok(found.into_iter().next())
    }

    /// Returns the client's session in the form shown to operators.
    pub async fn describe_session(&self, client_id: &ClientId) -> Result<PersistentSession, ControlError> {
        let (view, log) = self.find_session(client_id).await?.zip(self.log()).ok_or(ControlError::NoSession)?;
        with_drop_counts(&**log, log.group_of(client_id), vec![view]).await?.pop().ok_or(ControlError::NoSession)
    }

    pub(crate) async fn suspended_filters(&self, client_id: &ClientId) -> Result<Vec<String>, ControlError> {
        let Some(log) = self.log() else {
            return Ok(Vec::new());
        };
        match log.query(log.group_of(client_id), Query::SuspendedFilters(client_id.clone())).await {
            Ok((_, InboxQueryResponse::SuspendedFilters(filters))) => Ok(filters),
            _ => Err(StatusError::NoQuorum.into()),
        }
    }

    /// Reads the start of the client's inbox without changing it.
    pub async fn oldest_messages(
        &self,
        client_id: &ClientId,
        from: u64,
        limit: usize,
    ) -> Result<QueuedMessages, ControlError> {
        let log = self.log().ok_or(ControlError::NoSession)?;
        let group = log.group_of(client_id);
        let Ok((index, InboxQueryResponse::Sessions(sessions))) =
            log.query(group, Query::Session(client_id.clone())).await
        else {
            return Err(StatusError::NoQuorum.into());
        };

        let total = sessions.first().ok_or(ControlError::NoSession)?.messages;
        let request = InboxReadRequest {
            reader: Reader::Client(client_id.clone()),
            from,
            max_messages: u32::try_from(limit).unwrap_or(u32::MAX),
            max_bytes: SHOWN_BYTES_MAX,
        };

        let pages = log.read(group, index, vec![request]).await.map_err(|_| StatusError::NoQuorum)?;
        let page = pages.into_iter().next().flatten().ok_or(ControlError::NoSession)?;
        let messages = page.items.into_iter().filter_map(|item| {
            let message = Arc::unwrap_or_clone(with_remaining_expiry(item.message?, item.expires_in_ms));
            Some(Arc::new(Message { qos: item.qos, retain: item.retain, ..message }))
        });

        Ok(QueuedMessages { messages: messages.collect(), total, next: page.has_more.then_some(page.next) })
    }

    pub async fn list_sessions(&self, after: Option<ClientId>, limit: usize) -> Result<SessionPage, ControlError> {
        let Some(log) = self.log() else { return Ok(SessionPage::default()) };
        let asked = log.groups().into_iter().map(|group| list_group_sessions(&**log, group, after.clone(), limit + 1));
        let mut sessions: Vec<_> = try_join_all(asked).await?.into_iter().flatten().collect();
        sessions.sort_unstable_by(|one, other| one.client_id.cmp(&other.client_id));

        let more = sessions.len() > limit;
        sessions.truncate(limit);

        let next = sessions.last().filter(|_| more).map(|last| last.client_id.clone());
        Ok(SessionPage { sessions, next })
    }

    /// Removes a subscription from an offline session whose last connection had this epoch. Returns false if there is
    /// no such session or subscription.
    pub async fn revoke_subscription(
        &self,
        client_id: &ClientId,
        epoch: Epoch,
        filter: &str,
    ) -> Result<bool, ControlError> {
        let step = InboxMaintenance::Revoke(client_id.clone(), epoch, filter.to_owned());
        Ok(self.propose_maintenance(client_id, step).await? != Outcome::Stale)
    }

    /// Ends the session, unless it was attached under a later epoch. Returns the epoch of its last connection.
    pub async fn delete_session(&self, client_id: &ClientId, up_to: Epoch) -> Result<Option<Epoch>, ControlError> {
        let outcome = self.propose_maintenance(client_id, InboxMaintenance::Delete(client_id.clone(), up_to)).await?;
        let Outcome::Ended(ended) = outcome else { return Ok(None) };
        let epoch = ended.first().map(|session| session.epoch);
        self.session_events.report_ended_inboxes(ended);
        Ok(epoch)
    }

    pub(crate) async fn propose_maintenance(
        &self,
        client_id: &ClientId,
        step: InboxMaintenance,
    ) -> Result<Outcome, ControlError> {
        let Some(log) = self.log() else { return Ok(Outcome::Stale) };
        let outcome = log.propose_maintenance(log.group_of(client_id), step).await;
        outcome.map_err(|_| ControlError::Unavailable { may_have_happened: true })
    }
}

/// Runs the query on the local replica if this node leads the group.
pub(crate) fn query_if_leader(log: &dyn InboxLog, group: InboxGroup, query: &Query) -> Option<InboxQueryResponse> {
    let mut answer = None;
    log.inspect_if_leader(group, &mut |state, now| answer = Some(state.execute_query(query, now)));
    answer
}

/// Returns a page of sessions, each with its sorted suspended filters, if this node leads the group.
pub(crate) fn sessions_if_leader(
    log: &dyn InboxLog,
    group: InboxGroup,
    after: Option<ClientId>,
    limit: u32,
) -> Option<Vec<(SessionView, Vec<String>)>> {
    let query = Query::Sessions(after, limit);
    let mut page = None;
    log.inspect_if_leader(group, &mut |state, now| {
        if let InboxQueryResponse::Sessions(sessions) = state.execute_query(&query, now) {
            let suspended: Vec<_> = sessions.iter().map(|one| state.suspended_filters(&one.client_id)).collect();
            page = Some(sessions.into_iter().zip(suspended).collect());
        }
    });

    page
}

pub(crate) async fn query_sessions(
    log: &dyn InboxLog,
    group: InboxGroup,
    query: Query,
) -> Result<Vec<SessionView>, ControlError> {
    match log.query(group, query).await {
        Ok((_, InboxQueryResponse::Sessions(sessions))) => Ok(sessions),
        _ => Err(StatusError::NoQuorum.into()),
    }
}

/// Adds each session's count of dropped messages.
async fn with_drop_counts(
    log: &dyn InboxLog,
    group: InboxGroup,
    views: Vec<SessionView>,
) -> Result<Vec<PersistentSession>, ControlError> {
    let query = Query::Dropped(views.iter().map(|view| view.client_id.clone()).collect());
    let Ok((_, InboxQueryResponse::Dropped(dropped))) = log.query(group, query).await else {
        return Err(StatusError::NoQuorum.into());
    };
    Ok(views.into_iter().zip(dropped).map(|(view, dropped)| PersistentSession::new(view, dropped)).collect())
}

/// Reads sessions from one group, page by page, until the limit is reached or none remain.
async fn list_group_sessions(
    log: &dyn InboxLog,
    group: InboxGroup,
    mut after: Option<ClientId>,
    max: usize,
) -> Result<Vec<PersistentSession>, ControlError> {
    let mut found = Vec::new();
    while found.len() < max {
        let missing = u32::try_from(max - found.len()).unwrap_or(u32::MAX);
        let page = query_sessions(log, group, Query::Sessions(after, missing)).await?;
        let Some(last) = page.last() else { break };
        after = Some(last.client_id.clone());
        found.extend(with_drop_counts(log, group, page).await?);
    }

    Ok(found)
}
