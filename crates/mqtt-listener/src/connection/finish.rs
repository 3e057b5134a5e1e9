//! The end of a connection: farewell, close, release, and what is still owed to the client's session. Where the client has
//! said that it leaves, the release comes before the close.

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

/// How long the end of a client that has left may take to be committed before its socket is closed all the same.
const RELEASE_LIMIT: Duration = Duration::from_secs(2);

/// How long a farewell may take to be flushed before the socket is dropped.
const CLOSE_LIMIT: Duration = Duration::from_millis(1500);

impl Engine {
    /// Farewell, close, then release; never the reverse, unless the client has left. Verdicts of QoS 2 publishes that come
    /// after that are for the client's next connection.
    pub(crate) async fn finish(mut self, ending: Ending) {
        let was_open = !self.outbound.io.is_closed();
        // Others may stand in line behind it. What waited reached nobody and is a new message when it comes again.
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
                // The socket is counted out before anything is waited for.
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

    /// The client has said that it leaves, and nothing passes over its socket any more. Whoever sees the close may connect
    /// anywhere at once, and that claim must find this one ended, or it would publish the will as that of a displaced
    /// connection (MQTT-3.14.4-3). Why not always so: `docs/concepts/messages.md`.
    async fn release_first(&mut self, held: HeldClaim, reason: DisconnectReason) {
        self.closing.forget_earlier();
        let has_lease = held.connection().has_lease();
        if let Some(released) = held.release_before_close(reason).filter(|_| has_lease) {
            tokio::select! {
                biased;
                () = self.closing.closing() => {}
                // Without an answer the release is still under way.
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
