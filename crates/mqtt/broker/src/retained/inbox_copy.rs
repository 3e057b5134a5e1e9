//! Copies retained QoS 1 and 2 messages into the inbox of a persistent session, through its group's log.

use crate::{client_session::SessionClosed, retained::request::RetainedRequest};
use rollcall_inbox::{Operation, Outcome};
use rollcall_types::Message;
use std::{sync::Arc, time::Duration};
use tokio::time::timeout;

/// Maximum number of messages in one `CopyRetained` operation.
const COPY_BATCH: usize = 256;
/// Timeout for committing one batch of retained messages to an inbox. After it the delivery is abandoned, so that
/// another client can be served.
const COPY_TIMEOUT: Duration = Duration::from_secs(30);

impl RetainedRequest {
    /// Copies one batch of retained messages into the inbox and returns how many were copied or skipped. In `read`, a
    /// message that was stored very recently is paired with its age.
    pub(super) async fn copy_to_inbox(
        &mut self,
        read: &[(Arc<Message>, Option<Duration>)],
    ) -> Result<usize, SessionClosed> {
        let session = self.connection.session.clone();
        let link = session.inbox.as_ref().ok_or(SessionClosed)?;

        // The group's proposal queue is full. The caller retries later.
        if link.group.log.wait_for_capacity(link.group.id).is_some() {
            return Ok(0);
        }

        // Collect messages up to the first one that cannot be copied now. A message that a live one has superseded is
        // skipped if it comes first, and otherwise ends the batch.
        let mut messages = Vec::new();
        for (message, age) in read.iter().take(COPY_BATCH) {
            let is_superseded = session.is_superseded(&message.topic);
            if is_superseded && messages.is_empty() {
                return Ok(1);
            }

            if is_superseded
                || age.is_some_and(|age| self.should_await_live(age))
                || !session.begin_copy(&message.topic)
            {
                break;
            }

            messages.push(message.clone());
        }

        if messages.is_empty() {
            return Ok(0);
        }

        let attachment = link.attachment;
        let filter = self.filter.clone();
        let partition = self.next.partition;
        let batch = &read[..messages.len()];
        let proposed =
            link.propose(Operation::CopyRetained { attachment, filter, partition, messages, is_last: false });
        let copied = match timeout(COPY_TIMEOUT, proposed).await {
            Ok(Ok(Outcome::Copied(copied))) => Ok(copied as usize),
            _ => Err(SessionClosed),
        };

        // End the batch, and undo `begin_copy` for the messages that were not copied.
        session.end_copies(batch.iter().skip(copied.unwrap_or(0)).map(|(message, _)| message.topic.as_str()));
        copied
    }
}
