//! Keeps received messages invisible to other consumers until they are acknowledged.
//!
//! The invisible time is short, so that a successor gets the messages soon. It is renewed while they are being published.

use super::{
    connection::{Connection, Failure, require_ok},
    protocol::{AckEntry, AckRequest, Message, RenewRequest, RenewResponse, StatusResponse},
};
use futures_util::future::join_all;
use std::{
    collections::HashMap,
    time::{Duration, Instant},
};
use tokio::sync::Mutex;

const RENEW_AFTER: Duration = Duration::from_secs(3);

/// The messages of one response.
struct Held {
    topic: String,
    entries: Vec<AckEntry>,
    invisible_for: Duration,
    renewed_at: Instant,
}

pub(super) struct Receipts {
    group: String,
    /// Locked during a renewal, which replaces the receipt handles.
    held: Mutex<HashMap<u64, Held>>,
}

impl Receipts {
    pub(super) fn new(group: String) -> Self {
        Receipts { group, held: Mutex::default() }
    }

    pub(super) async fn hold(
        &self,
        id: u64,
        topic: &str,
        messages: &[Message],
        invisible_for: Duration,
        since: Instant,
    ) {
        let entries = messages.iter().filter_map(|message| message.system.as_ref()).map(|system| AckEntry {
            message_id: system.message_id.clone(),
            receipt_handle: system.receipt_handle.clone(),
        });
        let held = Held { topic: topic.to_owned(), entries: entries.collect(), invisible_for, renewed_at: since };
        self.held.lock().await.insert(id, held);
    }

    /// A failed renewal is tried again on the next call. If the handle expires first, its acknowledgement fails.
    pub(super) async fn renew(&self, connection: &Connection) {
        let mut all = self.held.lock().await;
        let mut renewals = Vec::new();
        for held in all.values_mut().filter(|held| held.renewed_at.elapsed() >= RENEW_AFTER) {
            held.renewed_at = Instant::now();
            for entry in &mut held.entries {
                renewals.push(self.renew_entry(connection, &held.topic, held.invisible_for, entry));
            }
        }

        if let Some(failure) = join_all(renewals).await.into_iter().find_map(Result::err) {
            tracing::debug!(group = self.group, error = failure.detail, "cannot renew a RocketMQ receipt");
        }
    }

    async fn renew_entry(
        &self,
        connection: &Connection,
        topic: &str,
        invisible_for: Duration,
        entry: &mut AckEntry,
    ) -> Result<(), Failure> {
        let request = RenewRequest {
            group: connection.resource(&self.group),
            topic: connection.resource(topic),
            receipt_handle: entry.receipt_handle.clone(),
            invisible_for: Some(invisible_for.into()),
            message_id: entry.message_id.clone(),
        };

        let response: RenewResponse = connection.call("ChangeInvisibleDuration", request).await?;
        require_ok(response.status)?;
        entry.receipt_handle = response.receipt_handle;
        Ok(())
    }

    pub(super) async fn acknowledge(&self, connection: &Connection, id: u64) -> Result<(), Failure> {
        let Some(Held { topic, entries, .. }) = self.held.lock().await.remove(&id) else { return Ok(()) };
        let request =
            AckRequest { group: connection.resource(&self.group), topic: connection.resource(&topic), entries };
        require_ok(connection.call::<_, StatusResponse>("AckMessage", request).await?.status)
    }
}
