//! The entry point of the publish path for HTTP callers.

use crate::{
    delivery::outcome::PublishProgress,
    diagnostics::{denials::Requester, refusals::DeniedClient},
    metrics::DropReason,
    permissions::Permissions,
    publish::{
        Publisher,
        origin::{ConnectionlessOrigin, Sender},
    },
};
use rollcall_contracts::{HttpPublisher, PublishAccepted, PublishError};
use rollcall_session::PublishOutcome;
use rollcall_types::Message;
use std::{net::SocketAddr, sync::Arc};

impl Publisher {
    /// Authorizes and publishes the message of an HTTP caller, and waits for the outcome.
    pub(crate) async fn publish_from_http(
        self: &Arc<Self>,
        from: HttpPublisher,
        message: Message,
    ) -> Result<PublishAccepted, PublishError> {
        let incarnation = self.lease.serving().ok_or(PublishError::NotServing)?;
        if !self.peers.has_peer_routes(incarnation) {
            return Err(PublishError::NotServing);
        }

        self.metrics.record_received(&message);
        self.registry.activity.record_http_publish(&from, &*self.lease);

        if !self.admission.may_publish(&from.account, from.client_id.as_str(), &message, from.source) {
            self.metrics.record_dropped(DropReason::NotAuthorized);

            let account = &*from.account;
            let client_id = from.client_id.as_str();
            let source = from.source;
            let address = SocketAddr::new(source, 0).to_string();
            self.refusals.record(
                DeniedClient { address, client_id: Some(client_id), username: Some(&account.username) },
                Requester { admission: &*self.admission, account, client_id, source, migrated_to: None }
                    .publish_denied(&message),
            );

            return Err(PublishError::NotAuthorized);
        }

        self.admission.charge(1).map_err(|refusal| {
            self.metrics.record_dropped(DropReason::OverQuota);
            PublishError::Quota(refusal)
        })?;

        let origin = ConnectionlessOrigin { incarnation, client_id: from.client_id, will: None };
        let sender =
            Sender { account: &from.account, address: Some(from.source), id: Some(from.message_id), source: None };
        let verdict = match self.enrich(&origin, &sender, &Arc::new(message), true) {
            PublishProgress::Complete(verdict) => verdict,
            // Runs as a task, so that a caller that disconnects cannot leave a message retained but undelivered.
            published => self.publish_tasks.spawn(published.outcome()).await.unwrap_or(PublishOutcome::Failed),
        };

        match verdict {
            PublishOutcome::Accepted { matched } => Ok(PublishAccepted { matched }),
            PublishOutcome::NoReceiver => Ok(PublishAccepted { matched: false }),
            PublishOutcome::RetainedLimit => Err(PublishError::RetainedLimit),
            PublishOutcome::QueueFull { .. } => Err(PublishError::QueueFull),
            PublishOutcome::SpoolFull => Err(PublishError::SpoolFull),
            PublishOutcome::Unavailable { may_have_happened } => Err(PublishError::Unavailable { may_have_happened }),
            PublishOutcome::Failed => Err(PublishError::Unavailable { may_have_happened: true }),
            // Authorization and quota were checked above, so these outcomes do not occur.
            PublishOutcome::NotAuthorized => Err(PublishError::NotAuthorized),
            PublishOutcome::OverQuota { .. } => Err(PublishError::Unavailable { may_have_happened: false }),
        }
    }
}
