//! Ends a connection: sends the final packet, closes the socket, releases the claim and reports late publish outcomes
//! to the session. If the client sent DISCONNECT, the claim is released before the socket closes.

use crate::{
    connection::{Engine, pending_step::PendingStep, verdicts::Verdicts},
    metrics::Unanswered,
    refused::{self, NotOpened},
};
use rollcall_broker::{Broker, Connection, HeldClaim, Published};
use rollcall_session::{Ending, Farewell, PublishVerdict};
use rollcall_types::DisconnectReason;
use std::time::Duration;
use tokio::time::timeout;

/// How long the socket stays open after a client's DISCONNECT while the release of the claim is committed.
const RELEASE_LIMIT: Duration = Duration::from_secs(2);

/// How long the final packet may take to flush before the socket is dropped.
const CLOSE_LIMIT: Duration = Duration::from_millis(1500);

impl Engine {
    /// Sends the final packet, closes the socket, then releases the claim. The release comes first only if the client
    /// sent DISCONNECT. Outcomes of QoS 2 publishes that arrive later are stored for the client's next connection.
    pub(crate) async fn finish(mut self, ending: Ending) {
        let was_open = !self.outbound.io.is_closed();
        // Fail the throttled publish, because others may be queued behind it. It reached no subscriber, so a
        // retransmission counts as a new message.
        if let Some(receipt) = self.slowed.take().and_then(|slowed| slowed.receipt())
            && let Some(connection) = self.outbound.connection()
        {
            self.broker.publisher.settle_late(connection, receipt, PublishVerdict::Failed);
        }
        let farewell_waits = self.outbound.farewell(&ending, self.broker.drainer.elsewhere());
        self.outbound.gate.close();
        if ending.reason.is_said_by_client()
            && let Some(held) = self.held.take()
        {
            self.release_first(held, ending.reason).await;
        }
        self.outbound.gate.let_go();
        let closes_layers = !self.is_crowded_out && self.outbound.can_close_layers(ending.reason);
        if farewell_waits || closes_layers || ending.reason == DisconnectReason::ServerShutdown {
            self.outbound.gate.linger();
            self.outbound.io.close();
        } else {
            self.outbound.io.terminate();
        }
        if !self.closed.wait(CLOSE_LIMIT).await {
            self.outbound.io.terminate();
            if !self.closed.wait(CLOSE_LIMIT).await {
                tracing::error!("a socket did not close");
            }
        }
        if let Some(held) = self.held.take() {
            held.release(ending.reason);
        }
        match self.outbound.connection().cloned() {
            Some(connection) => {
                let (first, verdicts) = (self.first.take(), std::mem::take(&mut self.verdicts));
                let broker = self.broker.clone();
                // Remove the socket from the count of open sockets before waiting.
                drop(self);
                settle(&broker, &connection, verdicts).await;
                if let Some(PendingStep::Publish { receipt: Some(receipt), steps, .. }) = first.map(|first| *first) {
                    broker.publisher.settle_late(&connection, receipt, Published::First(steps).verdict().await);
                }
            }
            None => {
                let cause = if self.is_crowded_out { Unanswered::CrowdedOut } else { cause(&ending, was_open) };
                let ended = NotOpened { cause, why: ending.why.to_owned(), address: self.peer.address };
                refused::record(&self.broker, ended, self.asking.take().map(|asking| *asking));
            }
        }
    }

    /// Releases the claim after the client's DISCONNECT, before the socket closes. A client that sees the close may
    /// reconnect to any node at once. Its new claim must find this one ended, or it would count as a takeover and
    /// publish the will (MQTT-3.14.4-3). `docs/concepts/messages.md` explains why other disconnects close the socket
    /// first.
    async fn release_first(&mut self, held: HeldClaim, reason: DisconnectReason) {
        self.closing.forget_earlier();
        let has_lease = held.connection().has_lease();
        if let Some(released) = held.release_before_close(reason).filter(|_| has_lease) {
            tokio::select! {
                biased;
                () = self.closing.closing() => {}
                // After a timeout the release continues in the background.
                _ = timeout(RELEASE_LIMIT, released) => {}
            }
        }
    }
}

async fn settle(broker: &Broker, connection: &Connection, verdicts: Verdicts) {
    for (receipt, published) in verdicts.into_exactly_once() {
        broker.publisher.settle_late(connection, receipt, published.verdict().await);
    }
}

fn cause(ending: &Ending, was_open: bool) -> Unanswered {
    match (ending.reason, ending.farewell) {
        (DisconnectReason::NodeLost | DisconnectReason::ServerShutdown, _) => Unanswered::Closing,
        (DisconnectReason::ProtocolError, _) => Unanswered::Invalid,
        (DisconnectReason::ConnectionLost, Farewell::Silent) if was_open => Unanswered::ConnectTimeout,
        (DisconnectReason::ConnectionLost, Farewell::Silent) => Unanswered::PeerGone,
        _ => Unanswered::Refused,
    }
}
