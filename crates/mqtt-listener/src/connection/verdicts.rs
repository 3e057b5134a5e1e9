//! Queues a client's publishes until their outcomes are known. Acknowledgements are then sent in publish order
//! (MQTT-4.6.0-2, MQTT-4.6.0-3), although other nodes respond in any order.

use rollcall_broker::{LaterVerdict, Published};
use rollcall_session::{PublishVerdict, Receipt};
use std::{
    collections::VecDeque,
    future::Future,
    pin::Pin,
    task::{Context, Poll},
};

/// Reading from the client pauses when this many outcomes are pending.
const WAITING_MAX: usize = 1024;

/// An empty queue with a larger capacity is deallocated. Clients typically have about this many publishes in flight.
const KEPT_CAPACITY: usize = 16;

/// Publishes that are not yet acknowledged, oldest first.
#[derive(Default)]
pub(crate) struct Verdicts(VecDeque<(Receipt, Published)>);

impl Verdicts {
    /// Returns true if reading from the client must pause until outcomes arrive.
    pub(crate) fn are_too_many(&self) -> bool {
        self.0.len() >= WAITING_MAX
    }

    /// Returns the outcome if it is known and no earlier one is pending; otherwise queues the publish.
    pub(crate) fn now_or_later(&mut self, receipt: Receipt, published: Published) -> Option<PublishVerdict> {
        match published {
            Published::Now(verdict) if self.0.is_empty() => Some(verdict),
            published => {
                self.0.push_back((receipt, published));
                None
            }
        }
    }

    /// Polls for the outcome of the oldest publish.
    pub(crate) fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<(Receipt, PublishVerdict)> {
        let Some((receipt, published)) = self.0.front_mut() else { return Poll::Pending };
        let verdict = match published {
            Published::Now(verdict) => *verdict,
            Published::Later(later) => std::task::ready!(poll_later(later, cx)),
            Published::First(first) => {
                *published = std::task::ready!(Pin::new(first).poll(cx));
                return self.poll_next(cx);
            }
        };
        let receipt = *receipt;
        self.0.pop_front();
        if self.0.is_empty() && self.0.capacity() > KEPT_CAPACITY {
            self.0 = VecDeque::new();
        }
        Poll::Ready((receipt, verdict))
    }

    /// Returns the pending QoS 2 publishes, the only ones whose outcomes matter after the connection has ended.
    pub(crate) fn into_exactly_once(self) -> impl Iterator<Item = (Receipt, Published)> {
        self.0.into_iter().filter(|(receipt, _)| receipt.exactly_once)
    }
}

fn poll_later(later: &mut LaterVerdict, cx: &mut Context<'_>) -> Poll<PublishVerdict> {
    Pin::new(later).poll(cx)
}
