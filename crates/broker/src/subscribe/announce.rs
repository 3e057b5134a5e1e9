//! A SUBSCRIBE is answered once every other live node knows of it, so that whatever is accepted anywhere after the SUBACK
//! reaches the subscriber.

use crate::{connection::Connection, subscribe::SubscribeHandler};
use rollcall_contracts::Announced;
use rollcall_session::{ReasonCode, RequestedSubscription, SubscribeAnswer};
use std::{
    fmt,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

/// Leases that a SUBSCRIBE waits at most for the other nodes: one that is silent is counted out before.
const LEASES_PER_SUBSCRIBE: u64 = 3;

/// What became of a SUBSCRIBE.
#[derive(Debug)]
pub enum Subscribed {
    /// It is decided.
    Now(Vec<SubscribeAnswer>),
    /// The subscriptions are there; whether the other nodes know is not known yet. Nothing that the client sends after it
    /// may be handled before this resolves.
    Later(LaterAnswers),
}

/// The answers to a SUBSCRIBE once the other nodes know of it. Resolves within a deadline. Dropping it leaves the
/// subscriptions to their session.
pub struct LaterAnswers(pub(super) Pin<Box<dyn Future<Output = Vec<SubscribeAnswer>> + Send>>);

impl SubscribeHandler {
    /// Holds the answers back until the other nodes know of what is granted. A filter that was there before counts as
    /// well: its announcement may still be on its way.
    pub(super) fn announced(
        self: &Arc<Self>,
        connection: &Arc<Connection>,
        filters: &[(RequestedSubscription, Option<ReasonCode>)],
        answers: Vec<SubscribeAnswer>,
        written: Option<Announced>,
    ) -> Subscribed {
        if !answers.iter().any(|answer| matches!(answer, SubscribeAnswer::Granted { .. })) {
            return Subscribed::Now(answers);
        }
        let known: Announced = match (self.subscriptions.announce(), written) {
            (None, None) => return Subscribed::Now(answers),
            (Some(known), None) | (None, Some(known)) => known,
            (Some(known), Some(written)) => Box::pin(async move { written.await && known.await }),
        };
        let within = Duration::from_millis(self.lease.lease_ms().saturating_mul(LEASES_PER_SUBSCRIBE));
        let (this, connection) = (self.clone(), connection.clone());
        let filters: Vec<String> = filters.iter().map(|(requested, _)| requested.filter.clone()).collect();
        Subscribed::Later(LaterAnswers(Box::pin(async move {
            match tokio::time::timeout(within, known).await {
                Ok(true) => answers,
                Ok(false) | Err(_) => this.take_back(&connection, &filters, answers),
            }
        })))
    }

    /// Rolls back when the announcement did not reach every node: new filters are removed and nothing is granted.
    fn take_back(
        &self,
        connection: &Connection,
        filters: &[String],
        answers: Vec<SubscribeAnswer>,
    ) -> Vec<SubscribeAnswer> {
        tracing::warn!("a SUBSCRIBE is refused: not every node could be told of it");
        tracing::debug!(client_id = %connection.client_id, "this client's SUBSCRIBE is refused");
        let taken_back = |(filter, answer): (&String, SubscribeAnswer)| match answer {
            SubscribeAnswer::Granted { is_new, .. } => {
                if is_new {
                    self.sessions.take_subscription(connection, filter, &[]);
                }
                SubscribeAnswer::Refused(ReasonCode::UnspecifiedError)
            }
            refused @ SubscribeAnswer::Refused(_) => refused,
        };
        let answers = filters.iter().zip(answers).map(taken_back).collect();
        self.limits.count_subscriptions();
        answers
    }
}

impl Future for LaterAnswers {
    type Output = Vec<SubscribeAnswer>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Vec<SubscribeAnswer>> {
        self.0.as_mut().poll(cx)
    }
}

impl fmt::Debug for LaterAnswers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("LaterAnswers")
    }
}
