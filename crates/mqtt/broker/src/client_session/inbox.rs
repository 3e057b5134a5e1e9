//! The local side of a session whose QoS 1 and 2 messages are stored in a replicated inbox. The local session lasts for
//! one connection and buffers only the messages that are about to be sent.
//!
//! QoS 0 messages bypass the inbox, so they could overtake messages in it. A *barrier* prevents that: QoS 0 messages
//! that are queued after it wait for the messages that the inbox had at that time. A barrier is *resolved* once the
//! inbox's end position has been looked up. A *copy* is a retained message that was copied into the inbox for a new
//! subscription.

use crate::client_session::{
    ClientSession, Inner, WITHOUT_QOS_0, end_congestion,
    inbox_link::{InboxLink, InboxWork},
};
use rollcall_inbox::{InboxReadRequest, Operation, Reader};
use rollcall_session::{Delivery, InboxProgressReport, InboxStart, QueueLimits, ReportDue, Session};
use rollcall_types::{BootTime, ClientId, Epoch, split_shared};
use std::{
    collections::HashMap,
    sync::{Arc, atomic::Ordering},
};
use tokio::time::Instant;

const READ_MESSAGES_MAX: u32 = 256;
const READ_BYTES_MAX: u32 = 128 * 1024;
/// Reading pauses while the messages that were read but not yet sent reach these limits.
const READ_AHEAD: QueueLimits = QueueLimits { messages: 128, bytes: 64 * 1024 };

/// Makes `update_state` wake the connection, because it may have something to send.
const WAKE_CONNECTION: bool = true;
/// Makes `update_state` leave the connection asleep.
const DO_NOT_WAKE: bool = false;

/// Tracks which work this session has requested from the tasks of its inbox group.
#[derive(Default)]
pub(super) struct InboxReadState {
    /// The inbox may contain unread messages.
    may_have_more: bool,
    /// The last read did not reach the end of the inbox.
    pub(super) is_behind: bool,
    /// A read is queued or in flight.
    read_requested: bool,
    /// Reading is paused because a SUBACK or a held-back message must be sent before further messages.
    paused: bool,
    report_requested: ReportDue,
    missed_events: u32,
    /// True if the connection is queued to look up the end of its inbox, which its later QoS 0 messages must not
    /// overtake.
    barrier_requested: bool,
    /// A barrier was placed whose lookup is not requested yet.
    pub(super) has_new_barrier: bool,
    copies: Option<Box<UnreadCopies>>,
}

/// The retained messages that were copied into the inbox and not read yet.
#[derive(Default)]
struct UnreadCopies {
    /// Overlapping filters copy a topic more than once.
    count_by_topic: HashMap<String, u32>,
    /// Set while copies are in flight. A lookup of the inbox's end could miss them, so later barriers must wait.
    earlier_barriers: Option<u64>,
}

impl InboxReadState {
    pub(super) fn has_unread_copies(&self) -> bool {
        self.copies.is_some()
    }

    /// Returns true if the topic had an unread copy.
    fn remove_copies(&mut self, topic: &str, max: u32) -> bool {
        let Some(copies) = &mut self.copies else { return false };
        let Some(count) = copies.count_by_topic.get_mut(topic) else { return false };
        *count = count.saturating_sub(max);
        if *count == 0 {
            copies.count_by_topic.remove(topic);
            self.free_copies_if_done();
        }

        true
    }

    fn free_copies_if_done(&mut self) {
        self.copies.take_if(|copies| copies.count_by_topic.is_empty() && copies.earlier_barriers.is_none());
    }
}

/// What a queued QoS 0 message waits for until its position among the inbox's messages is fixed.
#[derive(Clone, Copy)]
pub(crate) enum Unordered {
    /// The end of the hold for retained messages that began at this time.
    HeldBack(Instant),
    /// The inbox positions of this many barriers.
    BehindBarriers(u64),
}

impl Inner {
    /// Returns the inbox reads and delivery position reports that the session needs and has not requested yet, and
    /// marks them as requested.
    #[inline]
    pub(super) fn take_inbox_work(&mut self) -> InboxWork {
        let Some(cursor) = self.session.inbox() else { return InboxWork::default() };
        let reading = &mut self.inbox_read;
        let due = cursor.report_due();

        // Request a read if the inbox may have messages and the session has space for them.
        let read = reading.may_have_more
            && !reading.read_requested
            && !reading.paused
            && self.session.queue_usage(WITHOUT_QOS_0).has_capacity(READ_AHEAD);
        reading.read_requested |= read;

        // Request a lookup of the inbox's end for a new barrier, unless one is already requested.
        let resolve = reading.has_new_barrier && !reading.barrier_requested;
        reading.has_new_barrier = false;
        reading.barrier_requested |= resolve;

        // Request a report only if it is more urgent than the one that is already requested.
        if due <= reading.report_requested {
            return InboxWork { read, resolve, ..InboxWork::default() };
        }

        let previous_request = std::mem::replace(&mut reading.report_requested, due);
        InboxWork { read, resolve, report: previous_request == ReportDue::Never, report_due: due }
    }

    /// Keeps a QoS 0 message, which bypasses the inbox, behind the retained message that it replaces. That may be a
    /// copy from the store, or any unread part of a backlog.
    pub(super) fn follow_unread_copy(&mut self, topic: &str) {
        if self.inbox_read.remove_copies(topic, u32::MAX) || self.inbox_read.is_behind {
            self.place_barrier();
        }
    }

    fn place_barrier(&mut self) {
        self.session.place_barrier();
        self.inbox_read.has_new_barrier = true;
    }
}

impl ClientSession {
    pub(crate) fn with_inbox(
        (number, client_id, username): (u64, ClientId, Arc<str>),
        link: InboxLink,
        start: InboxStart,
        epoch: Epoch,
        expiry_s: u32,
    ) -> Self {
        let mut session = ClientSession::new(number, client_id, username);
        session.inbox = Some(Box::new(link));

        let inner = session.inner.get_mut();
        inner.session = Session::with_inbox(start, expiry_s);
        inner.last_epoch = epoch;

        // The CONNECT handler performs the first read itself.
        inner.inbox_read.read_requested = true;
        session
    }

    pub(crate) fn has_inbox(&self) -> bool {
        self.inbox.is_some()
    }

    /// Whether messages of this filter may also match a QoS 0 subscription, which bypasses the inbox.
    pub(crate) fn may_overlap_qos_0(&self, filter: &str) -> bool {
        self.inbox.as_ref().is_some_and(|link| link.has_qos_0.load(Ordering::Relaxed)) && split_shared(filter).is_none()
    }

    #[inline]
    pub(super) fn schedule_inbox_work(&self, inbox_work: InboxWork) {
        if let Some(link) = &self.inbox {
            link.schedule(inbox_work);
        }
    }

    /// Changes the state under the lock, then schedules any inbox work that became necessary.
    fn update_state<R>(&self, wakes_connection: bool, change: impl FnOnce(&mut Inner) -> R) -> R {
        let mut inner = self.inner.lock();
        let result = change(&mut inner);
        let inbox_work = inner.take_inbox_work();
        let waker = inner.waker.take_if(|_| wakes_connection);
        drop(inner);
        self.schedule_inbox_work(inbox_work);

        if let Some(waker) = waker {
            waker.wake();
        }

        result
    }

    /// Returns true if the last read did not reach the end of the inbox, or a read has to wait for the client.
    pub(crate) fn has_unread_messages(&self) -> bool {
        let reading = &self.inner.lock().inbox_read;
        reading.is_behind || (reading.may_have_more && !reading.read_requested)
    }

    /// Returns how long a new message would wait now. `inbox_end` is the number of the inbox's next message, if known.
    pub(crate) fn current_wait_ms(&self, inbox_end: Option<u64>, now: BootTime) -> u64 {
        let mut inner = self.inner.lock();
        let next_read = inner.session.inbox().map_or(0, |cursor| cursor.next_read());
        let unread = inbox_end.map_or(0, |end| end.saturating_sub(next_read));

        let is_behind = inner.inbox_read.is_behind;
        inner.session.track_delay(None, is_behind, now);
        inner.session.wait_ms(unread)
    }

    /// Records that the inbox may have new messages, and schedules a read if possible.
    pub(crate) fn inbox_changed(&self) {
        self.update_state(DO_NOT_WAKE, |inner| inner.inbox_read.may_have_more = true);
    }

    /// Pauses inbox reads while live messages are held back for a SUBACK.
    pub(crate) fn pause_reading(&self) {
        self.update_state(DO_NOT_WAKE, |inner| inner.inbox_read.paused = inner.held_back.is_some());
    }

    pub(super) fn resume_reading(&self) {
        if self.has_inbox() {
            self.update_state(DO_NOT_WAKE, |inner| inner.inbox_read.paused = false);
        }
    }

    /// Starts a read and returns its request. The caller must finish it with [`Self::enqueue_page`] or
    /// [`Self::retry_read`].
    pub(crate) fn begin_read(&self) -> Option<InboxReadRequest> {
        let reader = Reader::Connection(self.inbox.as_ref()?.attachment);
        let mut inner = self.inner.lock();
        inner.inbox_read.may_have_more = false;
        let from = inner.session.inbox().filter(|_| !inner.ended)?.next_read();
        Some(InboxReadRequest { reader, from, max_messages: READ_MESSAGES_MAX, max_bytes: READ_BYTES_MAX })
    }

    /// Ends a read that returned no page, and schedules another one.
    pub(crate) fn retry_read(&self) {
        self.update_state(DO_NOT_WAKE, |inner| {
            inner.inbox_read.may_have_more = true;
            inner.inbox_read.read_requested = false;
        });
    }

    /// Queues a page read from the inbox. Returns false if the session has ended or reading is paused.
    pub(crate) fn enqueue_page(&self, items: Vec<(u64, Option<Delivery>)>, next: u64, has_more: bool) -> bool {
        // The connection measures its delay when it polls, so it must also see an empty page that ends a backlog.
        let wakes_connection = !items.is_empty() || self.inner.lock().inbox_read.is_behind;
        self.update_state(wakes_connection, |inner| {
            // A held-back message may be a QoS 0 will, which the next connection's messages must not overtake.
            if let Some(held_back) = &inner.held_back {
                let topics = items.iter().filter_map(|(_, delivery)| Some(delivery.as_ref()?.message.topic.as_str()));
                inner.inbox_read.paused |= held_back.has_any_topic(topics);
            }

            // A page that is not accepted is read again later.
            let accepts_page = !inner.ended && !inner.inbox_read.paused;
            inner.inbox_read.read_requested = false;
            inner.inbox_read.may_have_more |= has_more || !accepts_page;
            inner.inbox_read.is_behind = has_more;

            if accepts_page {
                // A message with the retain flag is either an expected copy, or a live message that makes the stored
                // retained message of its topic outdated.
                let mut has_copies = false;
                let messages = items.iter().filter_map(|(_, delivery)| Some(&delivery.as_ref()?.message));
                for message in messages.filter(|message| message.retain) {
                    if inner.inbox_read.remove_copies(&message.topic, 1) {
                        has_copies = true;
                    } else if let Some(superseded) = &mut inner.superseded {
                        superseded.insert(message);
                    }
                }

                inner.session.enqueue_from_inbox(items, next);
                if has_copies {
                    inner.mark_retained_queued();
                }
            }

            accepts_page
        })
    }

    /// Records the total number of events that the full inbox has dropped. Returns true if the number has increased.
    pub(crate) fn record_missed_events(&self, missed: u32) -> bool {
        missed > 0 && std::mem::replace(&mut self.inner.lock().inbox_read.missed_events, missed) < missed
    }

    pub(crate) fn take_report(&self) -> Option<InboxProgressReport> {
        let mut inner = self.inner.lock();
        inner.inbox_read.report_requested = ReportDue::Never;
        if inner.ended { None } else { inner.session.take_report() }
    }

    pub(crate) fn report_committed(&self, report: &InboxProgressReport, is_bounded_by_count: bool) {
        self.update_state(WAKE_CONNECTION, |inner| {
            inner.session.report_committed(report);
            if is_bounded_by_count {
                inner.session.bound_unreported_by_count();
            }
        });
    }

    /// Makes later QoS 0 messages wait until the current contents of the inbox have been sent.
    pub(crate) fn place_barrier(&self) {
        if self.has_inbox() {
            self.update_state(DO_NOT_WAKE, Inner::place_barrier);
        }
    }

    /// Records that a retained message is about to be copied into the inbox, until [`Self::end_copies`]. Returns false
    /// if a live message may have superseded it.
    pub(crate) fn begin_copy(&self, topic: &str) -> bool {
        let mut inner = self.inner.lock();
        if inner.is_superseded(topic) != Some(false) {
            return false;
        }

        let placed = inner.session.barriers_placed();
        let copies = inner.inbox_read.copies.get_or_insert_default();
        copies.earlier_barriers.get_or_insert(placed);
        *copies.count_by_topic.entry(topic.to_owned()).or_default() += 1;
        true
    }

    pub(crate) fn end_copies<'t>(&self, not_copied: impl Iterator<Item = &'t str>) {
        self.update_state(DO_NOT_WAKE, |inner| {
            let reading = &mut inner.inbox_read;
            let earlier = reading.copies.as_mut().and_then(|copies| copies.earlier_barriers.take());
            reading.has_new_barrier |= earlier != Some(inner.session.barriers_placed());

            for topic in not_copied {
                reading.remove_copies(topic, 1);
            }

            reading.free_copies_if_done();
        });
    }

    pub(crate) fn may_be_overtaken(&self, topic: &str) -> bool {
        self.has_inbox() && {
            let inner = self.inner.lock();
            inner.session.may_be_overtaken(topic)
                || inner.held_back.as_ref().is_some_and(|held_back| held_back.has_any_topic(std::iter::once(topic)))
        }
    }

    /// Returns `None` once no new inbox message can overtake the QoS 0 messages that were queued before the first call.
    /// `previous` is the result of the last call.
    pub(crate) fn unordered_qos_0(&self, previous: Option<Unordered>) -> Option<Unordered> {
        self.inbox.as_ref()?;
        let inner = self.inner.lock();

        // Find the number of barriers that must be resolved. Held-back messages must be released before that is known.
        let placed = match (previous, inner.held_back.as_ref().map(|held_back| held_back.since())) {
            _ if inner.ended => return None,
            (None, Some(since)) => return Some(Unordered::HeldBack(since)),
            (Some(Unordered::HeldBack(awaited)), Some(since)) if awaited == since => return previous,
            (Some(Unordered::BehindBarriers(placed)), _) => placed,
            _ => inner.session.barriers_placed(),
        };

        if inner.session.barriers_resolved() < placed { Some(Unordered::BehindBarriers(placed)) } else { None }
    }

    /// Makes later QoS 0 messages wait for the inbox messages with a number below `end`.
    pub(crate) fn place_barrier_at(&self, end: u64) {
        self.update_state(DO_NOT_WAKE, |inner| {
            inner.session.place_barrier();
            inner.session.resolve_barriers(inner.session.barriers_placed(), end);
        });
    }

    /// Starts a lookup of the inbox's end position. Returns how many `place_barrier` calls have been made so far; the
    /// lookup's result applies to all of them.
    pub(crate) fn begin_resolving_barriers(&self) -> u64 {
        self.update_state(DO_NOT_WAKE, |inner| {
            inner.inbox_read.barrier_requested = false;
            let before_copies = inner.inbox_read.copies.as_ref().and_then(|copies| copies.earlier_barriers);
            before_copies.unwrap_or_else(|| inner.session.barriers_placed())
        })
    }

    pub(crate) fn resolve_barriers(&self, placed: u64, end: u64) {
        self.update_state(WAKE_CONNECTION, |inner| {
            inner.session.resolve_barriers(placed, end);
            inner.inbox_read.may_have_more = true;
        });
    }

    /// Ends the session on this node and returns the detach operation to propose, or `None` if it has already ended. If
    /// `ends` is set, the operation also deletes the inbox.
    pub(crate) fn close_inbox(&self, ends: bool) -> Option<Operation> {
        let link = self.inbox.as_ref()?;
        let mut inner = self.inner.lock();
        let sent_below = inner.session.inbox().filter(|_| !inner.ended)?.sent();
        let progress = link.progress(inner.session.take_report()?);

        if ends {
            inner.session.end();
        }

        self.detach_locked(&mut inner);
        inner.ended = true;

        let expiry_s = inner.session.expiry_s();
        let congestion = inner.congestion.take();
        drop(inner);
        end_congestion(congestion);
        Some(Operation::Detach { progress, sent_below, expiry_s })
    }
}
