//! The entry point of the publish path for HTTP callers.

use crate::{
    delivery::verdict::Published,
    metrics::DropReason,
    permissions::Permissions,
    publish::{Publisher, origin::WithoutConnection},
};
use rollcall_contracts::{HttpPublisher, PublishError, PublishTaken};
use rollcall_session::PublishVerdict;
use rollcall_types::Message;
use std::sync::Arc;

impl Publisher {
    /// Authorizes and publishes the message of an HTTP caller, and waits for the outcome.
    pub(crate) async fn publish_without_connection(
        self: &Arc<Self>,
        from: HttpPublisher,
        message: Message,
    ) -> Result<PublishTaken, PublishError> {
        let incarnation = self.lease.serving().ok_or(PublishError::NotServing)?;
        self.metrics.received(message.qos);
        if !self.admission.may_publish(&from.account, from.client_id.as_str(), &message, from.source) {
            self.metrics.dropped(DropReason::NotAuthorized);
            return Err(PublishError::NotAuthorized);
        }
        self.admission.charge(1).map_err(|refusal| {
            self.metrics.dropped(DropReason::OverQuota);
            PublishError::Quota(refusal)
        })?;
        let origin = WithoutConnection { incarnation, client_id: from.client_id };
        let verdict = match self.check_queues(&origin, &Arc::new(message), true) {
            Published::Now(verdict) => verdict,
            // Runs as a task, so that a caller that disconnects cannot leave a message retained but undelivered.
            published => self.publish_tasks.spawn(published.verdict()).await.unwrap_or(PublishVerdict::Failed),
        };
        match verdict {
            PublishVerdict::Accepted { matched } => Ok(PublishTaken { matched }),
            PublishVerdict::NoReceiver => Ok(PublishTaken { matched: false }),
            PublishVerdict::RetainedLimit => Err(PublishError::RetainedLimit),
            PublishVerdict::QueueFull { .. } => Err(PublishError::QueueFull),
            PublishVerdict::Unavailable { may_have_happened } => Err(PublishError::Unavailable { may_have_happened }),
            PublishVerdict::Failed => Err(PublishError::Unavailable { may_have_happened: true }),
            // Authorization and quota were checked above, so these outcomes do not occur.
            PublishVerdict::NotAuthorized => Err(PublishError::NotAuthorized),
            PublishVerdict::OverQuota { .. } => Err(PublishError::Unavailable { may_have_happened: false }),
        }
    }
}
