//! Ends a connection: sends the final packet, closes the socket and releases the claim. Publish results that arrive
//! afterwards are reported to the session. If the client sent DISCONNECT, the claim is released before the socket
//! closes.

use crate::{
    connection::{
        Engine, pending_step::PendingStep, publish_outcomes::PendingOutcomes, read_ahead::DRAIN_STALL_TIMEOUT_MS,
        sending::send_final_packet, violations::describe_violation,
    },
    metrics::ConnectFailureCause,
    refused::{self, ConnectFailure},
    transport::Transport,
};
use rollcall_broker::{Broker, Connection, HeldClaim, OrderWait, PublishProgress};
use rollcall_contracts::mutants::Mutant;
use rollcall_session::{DisconnectPacket, DisconnectPlan, PublishOutcome};
use rollcall_types::DisconnectReason;
use std::{
    future::poll_fn,
    pin::Pin,
    task::{Poll, ready},
    time::Duration,
};
use tokio::time::timeout;

/// How long the socket stays open after a client's DISCONNECT while the release of the claim is committed.
pub const RELEASE_TIMEOUT: Duration = Duration::from_secs(2);

impl<T: Transport> Engine<T> {
    /// Sends the final packet, closes the socket, then releases the claim. The release comes first only if the client
    /// sent DISCONNECT. Outcomes of QoS 2 publishes that arrive later are stored for the client's next connection.
    pub(crate) async fn finish(mut self, ending: DisconnectPlan) {
        let is_disconnect = ending.reason.is_client_initiated() && !Mutant::CloseBeforeRelease.is_on();
        if let Some(held) = &self.claim {
            if is_disconnect {
                held.record_waiting_disconnect();
            }

            if self.is_preparing_publish() {
                held.connection().waiting.set_publishes(true);
            }

            held.connection().waiting.set_reading(false);
        }

        // Count the publishes that were read, but will not be processed.
        let was_open = !self.transport.is_closed();
        let is_waiting = self.pending_step.as_deref().is_some_and(PendingStep::is_delayed_publish)
            || self.throttled.as_ref().is_some_and(|throttled| throttled.receipt().is_some());
        let has_stalled = self.read_ahead.as_ref().is_some_and(|ahead| ahead.is_discarding());
        let unprocessed = self.read_ahead.take().map_or(0, |ahead| ahead.unprocessed_publishes());
        self.broker.publisher.count_unprocessed(unprocessed + u64::from(is_waiting));

        // Fail the publish that is delayed or throttled, because others may be queued behind it. It reached no
        // subscriber, so a retransmission counts as a new message.
        let waiting = match self.pending_step.take_if(|step| step.is_delayed_publish()).as_deref() {
            Some(PendingStep::PreviousWill { receipt, .. }) => *receipt,
            _ => self.throttled.take().and_then(|throttled| throttled.receipt()),
        };
        if let Some(receipt) = waiting
            && let Some(connection) = self.transport.connection()
        {
            self.broker.publisher.record_late_outcome(connection, receipt, PublishOutcome::Failed);
        }

        // Send the final packet, and record why the connection ends.
        let has_final_packet = send_final_packet(&mut self.transport, &ending, self.broker.drainer.server_reference());
        let violation = describe_violation(&self.transport, &self.session, self.exceeded_limit, &ending);
        let denial = violation.or_else(|| self.connecting_client.as_mut()?.denial.take());
        if self.broker.packet_traces.is_active() {
            let why = denial.as_ref().map_or(ending.reason_string, |denial| &denial.why);
            self.tracer().end(&ending, has_final_packet, why);
        }
        let denial = match (self.transport.connection(), denial) {
            (Some(connection), Some(denial)) => {
                self.broker.refusals.record_for(connection, denial);
                None
            }
            (_, denial) => denial,
        };

        // The will must follow the client's publishes, so they complete before the release. After a DISCONNECT, both
        // happen before the socket closes.
        self.transport.stop_reading();
        let completes_publishes = ending.triggers_will && !has_stalled && !Mutant::PublishesNotCompleted.is_on();
        if completes_publishes && ending.reason.is_client_initiated() {
            Box::pin(self.complete_publishes()).await;
        }
        if (is_disconnect || Mutant::ReleaseBeforeClose.is_on())
            && let Some(held) = self.claim.take()
        {
            self.release_before_close(held, ending.reason).await;
        }

        // Close the socket, and then do whatever was not done above.
        let closes_layers = !self.is_evicted && self.transport.can_close_layers(ending.reason);
        let is_graceful = has_final_packet || closes_layers || ending.reason == DisconnectReason::ServerShutdown;
        self.transport.close(is_graceful).await;
        if completes_publishes {
            Box::pin(self.complete_publishes()).await;
        }

        if let Some(held) = self.claim.take() {
            held.route_waiting_messages(ending.reason).await;
            held.release(ending.reason);
        }

        match self.transport.connection().cloned() {
            Some(connection) => {
                let pending_step = self.pending_step.take();
                let outcomes = std::mem::take(&mut self.pending_outcomes);
                let broker = self.broker.clone();

                // Remove the socket from the count of open sockets before waiting.
                drop(self);
                report_late_outcomes(&broker, &connection, outcomes).await;
                if let Some(PendingStep::Publish { receipt, steps, .. }) =
                    pending_step.map(|pending_step| *pending_step)
                {
                    let progress = PublishProgress::Preparing(steps).dispatched().await;
                    count_if_dropped(&broker, &progress);
                    let outcome = progress.outcome().await;
                    if let Some(receipt) = receipt {
                        broker.publisher.record_late_outcome(&connection, receipt, outcome);
                    }
                }
            }
            None => {
                let cause = if self.is_evicted {
                    ConnectFailureCause::Evicted
                } else {
                    connect_failure_cause(&ending, was_open)
                };
                let ended =
                    ConnectFailure { cause, detail: ending.reason_string.to_owned(), address: self.peer.address };
                refused::record(&self.broker, ended, self.connecting_client.as_deref(), denial);
            }
        }
    }

    fn is_preparing_publish(&self) -> bool {
        matches!(self.pending_step.as_deref(), Some(PendingStep::Publish { .. }))
    }

    /// The will would overtake the publishes in flight, or make an inbox reject them as stale. The release and the
    /// client's next connection do the same to a publish that is not dispatched yet.
    async fn complete_publishes(&mut self) {
        let Some(held) = self.claim.as_ref().filter(|held| held.has_will() || self.is_preparing_publish()) else {
            return;
        };

        let connection = held.connection();
        self.closing.ignore_earlier();

        if !connection.has_lease() || connection.is_closing() {
            return;
        }

        let completed = poll_fn(|cx| {
            while let Some(PendingStep::Publish { steps, receipt, .. }) = self.pending_step.as_deref_mut() {
                match ready!(Pin::new(&mut *steps).poll(cx)) {
                    PublishProgress::Preparing(next) => *steps = next,
                    dispatched => {
                        count_if_dropped(&self.broker, &dispatched);
                        if let Some(receipt) = *receipt {
                            self.pending_outcomes.enqueue(receipt, dispatched);
                        }
                        self.pending_step = None;
                    }
                }
            }

            while held.has_will() && !self.pending_outcomes.is_empty() {
                let (receipt, outcome) = ready!(self.pending_outcomes.poll_next(cx));
                self.broker.publisher.record_late_outcome(connection, receipt, outcome);
            }

            Poll::Ready(())
        });

        // A takeover or a kick waits for this connection.
        let close_requested = connection.close_requested();
        let stored = async {
            completed.await;
            held.flush_will_topic().await;
        };

        tokio::select! {
            biased;
            result = timeout(Duration::from_millis(DRAIN_STALL_TIMEOUT_MS), stored) => {
                if result.is_err() {
                    OrderWait::MessagesBeforeClose.record_timeout();
                }
            }
            () = close_requested => {}
            () = self.closing.wait() => {}
        }
    }

    /// Releases the claim after the client's DISCONNECT, before the socket closes. A client that sees the close may
    /// reconnect to any node at once. If the old claim were still active then, the reconnect would count as a session
    /// takeover and publish the will (MQTT-3.14.4-3). `docs/internals/design-notes.md` says why other disconnects close
    /// the socket first.
    async fn release_before_close(&mut self, held: HeldClaim, reason: DisconnectReason) {
        self.closing.ignore_earlier();

        let may_wait = held.connection().has_lease()
            && tokio::select! {
                biased;
                () = held.route_waiting_messages(reason) => true,
                () = self.closing.wait() => false,
            };

        if let Some(released) = held.release_before_close(reason)
            && may_wait
        {
            tokio::select! {
                biased;
                () = self.closing.wait() => {}
                // After a timeout the release continues in the background.
                result = timeout(RELEASE_TIMEOUT, released) => {
                    if result.is_err() {
                        OrderWait::ReleaseBeforeClose.record_timeout();
                    }
                }
            }
        }
    }
}

/// A client that has left does not learn that its publish failed.
fn count_if_dropped(broker: &Broker, prepared: &PublishProgress) {
    use PublishOutcome::{Failed, QueueFull, SpoolFull, Unavailable};
    if let PublishProgress::Complete(
        Failed | SpoolFull | QueueFull { may_have_happened: false } | Unavailable { may_have_happened: false },
    ) = prepared
    {
        broker.publisher.count_unprocessed(1);
    }
}

async fn report_late_outcomes(broker: &Broker, connection: &Connection, outcomes: PendingOutcomes) {
    for (receipt, published) in outcomes.into_exactly_once() {
        broker.publisher.record_late_outcome(connection, receipt, published.outcome().await);
    }
}

fn connect_failure_cause(ending: &DisconnectPlan, was_open: bool) -> ConnectFailureCause {
    match (ending.reason, ending.disconnect_packet) {
        (DisconnectReason::NodeLost | DisconnectReason::ServerShutdown, _) => ConnectFailureCause::Closing,
        (DisconnectReason::ProtocolError, _) => ConnectFailureCause::Invalid,
        (DisconnectReason::ConnectionLost, DisconnectPacket::NoPacket) if was_open => {
            ConnectFailureCause::ConnectTimeout
        }
        (DisconnectReason::ConnectionLost, DisconnectPacket::NoPacket) => ConnectFailureCause::PeerGone,
        _ => ConnectFailureCause::Refused,
    }
}
