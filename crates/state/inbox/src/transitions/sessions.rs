//! The commands that create, attach, change and end sessions.
//!
//! To attach is to bind a connection to its client's inbox. A session is identified by the epoch at which it began. An
//! import moves a session from a node's memory into an inbox, and new messages wait in the import buffer until it is
//! complete. A command that returns `None` is stale: for example, a later connection has attached.
//!
//! A `Slot` identifies an inbox within the group, and an attachment identifies one connection's binding to an inbox.
//! The messages in an inbox are numbered in order, and those numbered below `sent_below` may have been sent. A
//! `Delivery` is a queue entry, and `queues.needed` counts the deliveries that refer to each message. Only a group
//! in storage format 7 or later has a `stored.policy`.
//!
//! A connection may send only the first `UNREPORTED_MAX` messages in its inbox, so `sent_upper_bound` can compute what
//! it may have sent without a report. From format 7 on, that limit counts messages (`is_bounded_by_count`). In older
//! formats, it is a range of message numbers.
//!
//! If the group queues QoS 0 messages for offline clients, `record_detach` stores the log index at which a client went
//! offline, and `forget_detach` removes it. A QoS 0 message is queued only if its proposer knew of that log entry.

use std::sync::Arc;

use rollcall_filters::filter_matches;
use rollcall_types::{
    ClientId, Epoch, ExpiryExtension, Incarnation, Message, NodeId, Owner, PartitionId, QoS, split_condition,
    split_shared,
};
use xxhash_rust::xxh3::xxh3_64;

use crate::command::{
    Attach, Import, OfflineSubscribe, Progress, Restore, RestoredDelivery, RestoredSession, RetainedOffset,
};
use crate::loss_reason::LossReason;
use crate::losses::Loss;
use crate::missed::GAP_TOPIC;
use crate::outcome::{AttachResult, EndedSession, Outcome};
use crate::parts::delivery::{Delivery, Labels};
use crate::parts::inbox::{Connection, Inbox, Slot};
use crate::parts::login::Login;
use crate::parts::subscribed::StoredSubscription;
use crate::parts::window::ChangeWindow;
use crate::query::LogPosition;
use crate::queues::NO_DEDUPLICATION_ID;
use crate::state::InboxState;

impl InboxState {
    /// Binds a connection to the client's inbox. Resumes the stored session if possible, and creates an empty inbox
    /// otherwise. Returns `None` if the client has a later connection.
    pub(crate) fn attach(&mut self, owner: Owner, attach: &Attach) -> Option<Outcome> {
        // The inbox has the epoch of the last connection that attached. `stored.epochs` also has the epochs that other
        // commands have revealed, and that of a removed inbox.
        let latest_epoch = self.epoch_of(&attach.client_id).max(self.stored.epochs.get(&attach.client_id));
        if latest_epoch > Some(attach.epoch) {
            return None;
        }

        // A session is resumed only by the same user, and only if it has not expired and is not partly imported.
        // Both `session` fields hold the epoch at which a session began, so they differ if a new one has begun since.
        let can_resume = |inbox: &Inbox| {
            inbox.session == attach.session
                && inbox.login.username() == &*attach.username
                && !inbox.has_expired(self.stored.time)
                && inbox.import_buffer().is_none()
        };

        let (resumed_slot, ended_session) = match self.inbox_of(&attach.client_id) {
            Some((slot, inbox)) if can_resume(inbox) => (Some(slot), None),
            // The stored session cannot be resumed, so it ends and a new inbox replaces it.
            Some((slot, _)) => (None, self.remove_inbox(slot)),
            None if self.budget().has_capacity_for_inbox() => (None, None),
            None => return Some(Outcome::Full),
        };

        let is_resumed = resumed_slot.is_some();
        let slot = resumed_slot.unwrap_or_else(|| {
            let login = Login::new(&attach.username, &attach.identity);
            self.insert_inbox(Inbox::new(&attach.client_id, login, attach.session))
        });
        self.bind_connection(slot, owner, attach, is_resumed)?;

        let suspended = self.stored.inboxes.get(slot)?.suspended_filters();
        let outcome = self.attach_outcome(slot, is_resumed, ended_session)?;

        // A subscription is suspended while the access policies deny it. With "read checks", the node must check the
        // client's permission to read each queued message. `Attached` can report neither, so other variants replace it.
        Some(match outcome {
            Outcome::Attached(attached) if !suspended.is_empty() => {
                let requires_read_checks = self.stored.requires_read_checks;
                Outcome::AttachedWithSuspensions { attached, requires_read_checks, suspended }
            }
            Outcome::Attached(attached) if self.stored.requires_read_checks => {
                Outcome::AttachedWithReadChecks(attached)
            }
            outcome => outcome,
        })
    }

    /// Makes the attaching connection the inbox's only connection. Returns `None` if `slot` has no inbox.
    fn bind_connection(&mut self, slot: Slot, owner: Owner, attach: &Attach, is_resumed: bool) -> Option<()> {
        self.queues.unindex_offline(&self.stored.inboxes, slot);

        let inbox = self.stored.inboxes.get_mut(slot)?;
        if let Some(previous_connection) = &inbox.connection {
            // This is a takeover. Invalidate the previous attachment, and record the change for its node to read.
            self.queues.attachments.remove(&previous_connection.attachment);
            self.queues.record_change(inbox.node, self.stored.index, previous_connection.attachment);
        } else {
            // The client was offline. Its subscriptions are indexed as connected again.
            let was_offline_on = Some(inbox.node);
            let now_offline_on = None;
            self.routing.change_presence(slot, inbox, was_offline_on, now_offline_on);
        }

        // The previous connection may have sent messages without reporting them.
        let is_bounded_by_count = self.stored.policy.is_some();
        inbox.sent_below = inbox.sent_upper_bound(is_bounded_by_count);

        // The queue of an offline client was stored in a compact form.
        inbox.queue.unpack();

        inbox.epoch = attach.epoch;
        inbox.node = owner.node;
        inbox.expiry_s = attach.expiry_s;

        if inbox.login.identity() != attach.identity {
            inbox.login = Login::new(&attach.username, &attach.identity);
        }

        // A notice that passes through the inbox is owed until it is there, however short this connection is.
        let has_missed_events = self.stored.missed_events.contains(&slot);
        if has_missed_events && !inbox.subscriptions.iter().any(queues_gap_notices) {
            self.stored.missed_events.remove(&slot);
        }

        // Give the connection a new attachment id, which its later commands carry.
        self.stored.last_attachment.0 += 1;
        self.queues.attachments.insert(self.stored.last_attachment, slot);
        inbox.connection = Some(Box::new(Connection {
            attachment: self.stored.last_attachment,
            incarnation: owner.incarnation,
            last_progress_at: self.stored.time,
            missed_events: has_missed_events.into(),
            import_buffer: (attach.expects_import && !is_resumed).then(Box::default),
            last_change_index: None,
        }));

        self.stored.forget_detach(slot);
        Some(())
    }

    /// Returns the session state that a newly attached connection needs. `ended` is the session that the attach has
    /// replaced, if any. Returns `None` if the inbox has no connection.
    fn attach_outcome(&self, slot: Slot, resumed: bool, ended: Option<EndedSession>) -> Option<Outcome> {
        let inbox = self.stored.inboxes.get(slot)?;
        Some(Outcome::Attached(Box::new(AttachResult {
            attachment: inbox.connection.as_ref()?.attachment,
            index: self.stored.index,
            resumed,
            subscriptions: inbox.subscriptions.iter().map(StoredSubscription::subscription).collect(),
            first: inbox.queue.first(),
            sent_below: inbox.sent_below,
            next: inbox.queue.next(),
            awaiting_pubrel: inbox.awaiting_pubrel.iter().collect(),
            ended,
        })))
    }

    /// Applies the connection's last progress report and marks the client offline. The connection has sent the messages
    /// numbered below `sent_below`.
    pub(crate) fn detach(&mut self, progress: &Progress, sent_below: u64, expiry_s: u32) -> Option<Outcome> {
        let slot = self.queues.apply_progress(&mut self.stored, progress)?;
        self.stored.inboxes.get_mut(slot)?.expiry_s = expiry_s;
        Some(Outcome::Ended(self.disconnect(slot, sent_below).into_iter().collect()))
    }

    /// Disconnects all clients of the node's incarnations up to and including `up_to`, which have ended. The outcome
    /// lists the sessions that end with their connections. A repeated fence has no effect.
    pub(crate) fn fence(&mut self, node: NodeId, up_to: Incarnation) -> Outcome {
        if self.fenced_up_to(node) >= Some(up_to) {
            return Outcome::Ended(Vec::new());
        }

        self.stored.fences.insert(node, up_to);
        self.queues.losses.fence(node, up_to);

        // The outcomes of each incarnation's last batch of commands are stored in case it retries that batch. The
        // batches of a fenced incarnation are refused, so its outcomes are no longer needed.
        self.stored.last_batches.retain(|owner, _| owner.node != node || owner.incarnation > up_to);

        // Find the inboxes with a fenced connection. Such a connection cannot report what it has sent, so every message
        // that it may have sent counts as sent.
        let is_bounded_by_count = self.stored.policy.is_some();
        let slot_and_sent_below_if_fenced = |slot: &Slot| {
            let inbox = self.stored.inboxes.get(*slot).filter(|inbox| inbox.node == node)?;
            if inbox.connection.as_ref()?.incarnation > up_to {
                return None;
            }
            Some((*slot, inbox.sent_upper_bound(is_bounded_by_count)))
        };
        let fenced: Vec<_> = self.queues.attachments.values().filter_map(slot_and_sent_below_if_fenced).collect();
        let ended = fenced.into_iter().filter_map(|(slot, sent_below)| self.disconnect(slot, sent_below)).collect();

        // Discard the list of this node's recently changed inboxes, because the node may never return. If the node is
        // still running, it checks all its inboxes once instead.
        self.queues.changed_attachments.insert(node, ChangeWindow::beginning_after(self.stored.index));
        Outcome::Ended(ended)
    }

    /// Marks the client offline. If the session's expiry is 0, removes the inbox and returns the ended session. An
    /// inbox whose import is incomplete is removed too. The connection may have sent the messages below `sent_below`.
    fn disconnect(&mut self, slot: Slot, sent_below: u64) -> Option<EndedSession> {
        let inbox = self.stored.inboxes.get_mut(slot)?;
        if inbox.import_buffer().is_some() {
            return self.remove_inbox(slot);
        }

        let attachment = inbox.connection.take()?.attachment;
        self.queues.attachments.remove(&attachment);

        // The stored `sent_below` never decreases, and never passes the end of the queue.
        inbox.sent_below = inbox.sent_below.max(sent_below.min(inbox.queue.next()));
        inbox.ends_at = self.stored.time.plus_ms(u64::from(inbox.expiry_s) * 1000);

        // The client's subscriptions are indexed as offline, with the node of its last connection.
        let was_offline_on = None;
        let now_offline_on = Some(inbox.node);
        self.routing.change_presence(slot, inbox, was_offline_on, now_offline_on);

        if inbox.expiry_s == 0 {
            return self.remove_inbox(slot);
        }

        // The inbox of an offline client is stored in a compact form.
        inbox.queue.pack();
        inbox.awaiting_pubrel.shrink();

        self.stored.record_detach(slot);
        self.queues.index_offline(&mut self.stored.inboxes, slot, None);
        None
    }

    /// Ends the client's session. Returns `None` if it has none, or if a connection later than `epoch` has attached.
    pub(crate) fn delete(&mut self, client_id: &ClientId, epoch: Epoch) -> Option<Outcome> {
        let (slot, _) = self.inbox_of(client_id).filter(|(_, inbox)| inbox.epoch <= epoch)?;
        Some(Outcome::Ended(self.remove_inbox(slot).into_iter().collect()))
    }

    fn insert_inbox(&mut self, inbox: Inbox) -> Slot {
        let slot = self.stored.inboxes.insert(inbox);
        self.clients.insert(slot, &self.stored.inboxes);
        slot
    }

    /// Removes an inbox with its subscriptions and messages, and returns the session that has ended. Returns `None` if
    /// `slot` has no inbox, or if the inbox was still waiting for the import of its session.
    pub(crate) fn remove_inbox(&mut self, slot: Slot) -> Option<EndedSession> {
        self.queues.unindex_offline(&self.stored.inboxes, slot);
        self.clients.remove(slot, &self.stored.inboxes);

        let inbox = self.stored.inboxes.remove(slot)?;
        self.stored.drops.remove(&slot);
        self.stored.missed_events.remove(&slot);
        self.stored.missed.remove_session(&inbox.client_id);
        self.stored.filling.remove(slot);
        self.stored.forget_detach(slot);
        self.queues.drops_to_report.remove(&slot);

        // Remember the epoch, so that a late attach from an earlier connection is still rejected.
        self.stored.epochs.insert_max(&inbox.client_id, inbox.epoch);

        // If the client is connected, invalidate its attachment, and record the change for its node to read.
        if let Some(connection) = &inbox.connection {
            self.queues.attachments.remove(&connection.attachment);
            self.queues.record_change(inbox.node, self.stored.index, connection.attachment);
        }

        for subscribed in &inbox.subscriptions {
            self.routing.unindex(slot, &inbox, subscribed);
        }

        self.dispose_of_messages(&inbox);

        if inbox.import_buffer().is_some() {
            return None;
        }

        Some(EndedSession {
            client_id: inbox.client_id.clone(),
            username: inbox.login.username().into(),
            epoch: inbox.epoch,
            subscriptions: inbox.subscriptions.len() as u32,
        })
    }

    /// Handles the messages of a removed inbox. Those of shared subscriptions are kept for other members, as orphans.
    /// The remaining QoS 1 and 2 messages are counted as lost.
    fn dispose_of_messages(&mut self, inbox: &Inbox) {
        let is_bounded_by_count = self.stored.policy.is_some();
        let sent_below = inbox.sent_upper_bound(is_bounded_by_count);

        let mut lost_count = self.subscriptions().discard_kept(inbox);
        for delivery in inbox.deliveries() {
            self.queues.needed.remove_reference(&delivery);

            // A QoS 2 message that waits only for PUBREL has been delivered, and no longer refers to the log.
            let is_undelivered = delivery.log_position().is_some();

            // A pinned message is a QoS 2 message that this client may have received. No other member may receive it.
            if let Some(filter) = delivery.shared()
                && !delivery.is_pinned(sent_below)
            {
                let filter = filter.clone();
                if self.stored.policy.is_some() {
                    // Remember which member last left messages of this shared subscription behind.
                    self.queues.parked_by.insert(filter, inbox.client_id.clone());
                }
                self.queues.store_orphan(&mut self.stored, delivery);
            } else if !delivery.is_qos_0() && is_undelivered {
                lost_count += 1;
            }
        }

        // A session with an expiry of 0 ends with its connection, which counts as a deletion and not as an expiry.
        let has_expired = inbox.expiry_s > 0 && inbox.has_expired(self.stored.time);
        let reason = if has_expired { LossReason::SessionExpired } else { LossReason::SessionDeleted };
        self.queues.losses.add(Loss::of_client(reason, &inbox.client_id), lost_count);
    }

    /// Replaces the data with which the broker checks the client's permissions while it is offline. Returns `None`
    /// unless the session's last connection has this epoch.
    pub(crate) fn set_identity(&mut self, client_id: &ClientId, epoch: Epoch, identity: &[u8]) -> Option<Outcome> {
        let (slot, _) = self.inbox_of(client_id).filter(|(_, inbox)| inbox.epoch == epoch)?;
        let inbox = self.stored.inboxes.get_mut(slot)?;
        inbox.login = Login::new(inbox.login.username(), identity);
        Some(Outcome::Done)
    }

    /// Scans all inboxes of the group. The longer expiry counts from the client's disconnect.
    pub(crate) fn extend_sessions(&mut self, extension: ExpiryExtension) {
        let now = self.stored.time;
        let is_extended = |inbox: &Inbox| extension.applies_to(inbox.expiry_s) && !inbox.has_expired(now);

        for slot in self.stored.inboxes.all() {
            if !self.stored.inboxes.get(slot).is_some_and(is_extended) {
                continue;
            }

            let Some(inbox) = self.stored.inboxes.get_mut(slot) else { continue };
            let added_ms = u64::from(extension.to_s - inbox.expiry_s) * 1000;
            inbox.expiry_s = extension.to_s;

            // The inbox stays due for a sweep at its earlier end. That sweep finds it alive, and schedules the next.
            if inbox.connection.is_none() {
                inbox.ends_at = inbox.ends_at.plus_ms(added_ms);
            }
        }
    }

    /// Removes expired sessions and messages from up to `max` inboxes of offline clients. A connected client's expired
    /// messages are skipped when its inbox is read.
    pub(crate) fn expire(&mut self, max: u32) -> Outcome {
        // Other inboxes lose their expired kept messages when they keep the next one.
        for slot in self.stored.filling.inboxes().collect::<Vec<_>>() {
            self.subscriptions().expire_kept(slot);
        }

        let now = self.stored.time;
        let due = self.queues.expiry_index.iter().take_while(|(at, _)| *at <= now);
        let due: Vec<_> = due.take(max as usize).map(|(_, slot)| *slot).collect();

        let mut ended = Vec::new();
        for slot in due {
            if self.stored.inboxes.get(slot).is_some_and(|inbox| inbox.has_expired(now)) {
                ended.extend(self.remove_inbox(slot));
            } else {
                // The session is still valid, so the inbox was due because some of its messages have expired.
                let is_expired = |delivery: &Delivery| delivery.expires_at.is_some_and(|at| at.get() <= now.0);
                let without_limit = |_: &Delivery| true;
                let expired = self.queues.remove_offline_messages(&mut self.stored, slot, is_expired, without_limit);

                self.stored.dropped_expired += expired.len() as u64;
                for delivery in &expired {
                    self.queues.record_loss(&self.stored.inboxes, LossReason::Expired, slot, delivery);
                }
            }
        }

        Outcome::Ended(ended)
    }

    /// Imports one part of a session from a node's memory. The messages keep their numbers, and so their packet ids.
    /// After the last part, the outcome is that of an attach. Returns `None` if the inbox is not waiting for an import.
    pub(crate) fn import(&mut self, slot: Slot, import: &Import, position: LogPosition) -> Option<Outcome> {
        let inbox = self.stored.inboxes.get_mut(slot).filter(|inbox| inbox.import_buffer().is_some())?;
        let mut positions = position.onwards();
        for (number, direct) in &import.messages {
            let delivery = match direct {
                Some(direct) => Delivery::direct(direct, positions.next()?, self.stored.time),
                // An entry without a message is a QoS 2 delivery for which only PUBREL remains to be sent.
                None => Some(Delivery::pubrel_pending(*number)),
            };

            // `Delivery::direct` returns `None` for QoS 0, which is not imported.
            let Some(delivery) = delivery else { continue };

            // The same message may also be published to this group. The recorded id marks that copy as a duplicate.
            if let Some(direct) = direct.as_ref().filter(|direct| direct.id != NO_DEDUPLICATION_ID) {
                self.stored.queued_ids.record_import(direct.id, &inbox.client_id, direct.shared.as_ref());
            }

            self.queues.needed.add_reference(&delivery);
            inbox.queue.skip_to(*number);
            inbox.queue.push(delivery);
        }

        inbox.sent_below = inbox.sent_below.max(import.sent_below);
        for packet_id in &import.awaiting_pubrel {
            inbox.awaiting_pubrel.insert(*packet_id);
        }

        if !import.is_last {
            return Some(Outcome::Done);
        }

        // The import is complete. New messages must not get the numbers of messages that were already sent.
        inbox.queue.skip_to(inbox.sent_below);
        let connection = inbox.connection.as_mut()?;
        connection.last_progress_at = self.stored.time;

        // Append the messages that arrived during the import, unless the imported session already had them.
        let import_buffer = connection.import_buffer.take()?;
        for (delivery, deduplication_id) in import_buffer.iter_from(0) {
            // Release the buffer's reference to the message. `append` adds one for the queue.
            self.queues.needed.remove_reference(delivery);

            let client_id = &self.stored.inboxes.get(slot)?.client_id;
            let is_duplicate = self.stored.queued_ids.client_has(*deduplication_id, client_id, delivery.shared());
            if !is_duplicate {
                self.queues.append(&mut self.stored, slot, delivery.clone(), *deduplication_id);
            }
        }

        let is_resumed = true;
        self.attach_outcome(slot, is_resumed, None)
    }

    /// Restores one part of a backup. Parts apply in order: a repeated part succeeds without effect, and a part after a
    /// gap returns `None`.
    pub(crate) fn restore(&mut self, part: &Restore, position: LogPosition) -> Option<Outcome> {
        if part.number != self.stored.restored_parts {
            return (part.number < self.stored.restored_parts).then_some(Outcome::Done);
        }

        self.stored.restored_parts += 1;
        part.sessions.iter().for_each(|session| self.restore_session(session));

        for ((message, recipients), position) in part.messages.iter().zip(position.onwards()) {
            let published = Delivery::new(message, position, self.stored.time);
            for to in recipients {
                let is_kept = to.shared.as_deref() == Some(RestoredDelivery::KEPT);
                let labels = Labels::of(&to.subscription_ids, to.shared.as_ref().filter(|_| !is_kept));
                let delivery = published.with_options(to.qos, to.retain, labels);
                match (self.clients.get(&to.client_id, &self.stored.inboxes), delivery) {
                    (Some(slot), Some(delivery)) if is_kept => {
                        self.subscriptions().keep(slot, &message.topic, delivery)
                    }
                    (Some(slot), Some(delivery)) => {
                        self.queues.append(&mut self.stored, slot, delivery, NO_DEDUPLICATION_ID)
                    }
                    // The recipient has no inbox, so a shared subscription's message is parked: kept for a later
                    // member. Either the session has expired since the backup, or the message was already parked, which
                    // a backup records under an unused client id.
                    (None, Some(delivery)) if self.stored.policy.is_some() && delivery.shared().is_some() => {
                        self.queues.park(&mut self.stored, delivery)
                    }
                    (None, Some(_)) => {
                        self.queues.losses.add(Loss::of_client(LossReason::SessionExpired, &to.client_id), 1)
                    }
                    // QoS 0 messages are not restored.
                    _ => {}
                }
            }
        }

        // The restored messages may exceed the group's byte limit, which is then raised until they have drained.
        self.allow_excess_if_over_limit();
        Some(Outcome::Done)
    }

    /// Creates an offline inbox with the subscriptions of a session from a backup, unless the client has an inbox.
    fn restore_session(&mut self, session: &RestoredSession) {
        if self.inbox_of(&session.client_id).is_some() {
            return;
        }

        // The backup has the epoch of the last connection (`session.epoch`), but not the epoch at which the session
        // began. The latter is set to 0, as for a session that began in a node's memory without an inbox.
        let began_at_epoch = Epoch(0);
        let slot = self.insert_inbox(Inbox {
            epoch: session.epoch,
            node: session.node,
            expiry_s: session.expiry_s,
            ends_at: self.stored.time.plus_ms(session.expires_in_ms),
            ..Inbox::new(&session.client_id, Login::new(&session.username, &session.identity), began_at_epoch)
        });

        self.queues.index_offline(&mut self.stored.inboxes, slot, None);
        self.subscriptions().subscribe(slot, &session.subscriptions);
    }

    /// Adds or replaces a subscription of an offline client. Returns `None` if the client is connected, its session is
    /// missing or has expired, or its last connection had another epoch.
    pub(crate) fn subscribe_offline(&mut self, request: &OfflineSubscribe) -> Option<Outcome> {
        let OfflineSubscribe { client_id, epoch, subscription, subscriptions_max } = request;
        let (slot, inbox) =
            self.offline_inbox(client_id, *epoch).filter(|(_, inbox)| !inbox.has_expired(self.stored.time))?;

        let (filter, _condition) = split_condition(&subscription.filter);
        let is_new = inbox.position_of(filter).is_err();
        let has_limit = *subscriptions_max > 0;
        if is_new && has_limit && inbox.subscriptions.len() >= *subscriptions_max as usize {
            return Some(Outcome::Full);
        }

        self.subscriptions().subscribe(slot, std::slice::from_ref(subscription))
    }

    /// Removes a subscription of an offline client whose last connection had this epoch.
    pub(crate) fn revoke(&mut self, client_id: &ClientId, epoch: Epoch, filter: &str) -> Option<Outcome> {
        let (slot, _) = self.offline_inbox(client_id, epoch).filter(|(_, inbox)| inbox.position_of(filter).is_ok())?;
        self.subscriptions().unsubscribe(slot, &[filter])
    }

    /// Returns the inbox of an offline client whose last connection had this epoch.
    pub(crate) fn offline_inbox(&self, client_id: &ClientId, epoch: Epoch) -> Option<(Slot, &Inbox)> {
        self.inbox_of(client_id).filter(|(_, inbox)| inbox.connection.is_none() && inbox.epoch == epoch)
    }

    /// Queues a batch of one partition's retained messages for a new subscription, but never after a newer message on
    /// their topic. `is_last` is true for the subscription's final batch. Stops when the inbox is half full, and
    /// returns how many of `messages` were processed. Returns `None` if the subscription is not waiting for retained
    /// messages.
    pub(crate) fn copy_retained(
        &mut self,
        slot: Slot,
        filter: &str,
        partition: PartitionId,
        messages: &[Arc<Message>],
        is_last: bool,
        position: LogPosition,
    ) -> Option<Outcome> {
        let inbox = self.stored.inboxes.get(slot)?;
        let subscription_index = inbox.position_of(filter).ok()?;

        // A suspended subscription must not receive messages.
        if inbox.subscriptions[subscription_index].is_suspended() && !messages.is_empty() {
            return None;
        }

        let labels = Labels::of(inbox.subscriptions[subscription_index].subscription_id.as_slice(), None);
        let mut processed = 0;
        for (message, position) in messages.iter().zip(position.onwards()) {
            let inbox = self.stored.inboxes.get(slot)?;
            let subscribed = &inbox.subscriptions[subscription_index];
            let published = Delivery::new(message, position, self.stored.time);
            let retain = true;
            let delivery = published.with_options(subscribed.qos.min(message.qos), retain, labels.clone());

            // A topic is superseded if a newer retained message was published on it during the copy.
            match (delivery, &subscribed.retained_copy.as_ref()?.superseded_topics) {
                // QoS 0 messages are not queued here.
                (None, _) => {}
                // Too many topics were superseded to track them. This message may be outdated, so it is dropped.
                (Some(delivery), None) => self.queues.count_drop(&mut self.stored, slot, &delivery),
                // This message's topic is superseded.
                (Some(_), Some(topics)) if topics.contains(&xxh3_64(message.topic.as_bytes())) => {}
                (Some(delivery), _) if self.budget().has_capacity_for_retained(inbox, &delivery) => {
                    self.queues.append(&mut self.stored, slot, delivery, NO_DEDUPLICATION_ID)
                }
                // Retained messages may fill only half of the inbox, so that capacity remains for live messages.
                (Some(_), _) => break,
            }

            processed += 1;
        }

        // Store where the copy must continue.
        let inbox = self.stored.inboxes.get_mut(slot)?;
        let subscribed = &mut inbox.subscriptions[subscription_index];
        let offset = &mut subscribed.retained_copy.as_mut()?.offset;
        let last_topic = messages[..processed].last().map(|last| last.topic.clone());
        let has_advanced = last_topic.is_some() || partition > offset.partition;
        if has_advanced {
            *offset = RetainedOffset { partition, after: last_topic };
        }

        // When the copy is complete, its state is removed. The filter index has its own `is_copying_retained` flag, so
        // the subscription's entry is replaced to clear that flag.
        if is_last && processed == messages.len() {
            self.routing.superseded_count -= subscribed.superseded_count();
            subscribed.retained_copy = None;

            // The client is connected, and the subscription serves as both the old and the new entry.
            let offline_on = None;
            let entry = Some((&*subscribed, offline_on));
            self.routing.filters.replace(slot, &inbox.client_id, entry, entry);
        }

        Some(Outcome::Copied(processed as u32))
    }
}

fn queues_gap_notices(subscription: &StoredSubscription) -> bool {
    let filter = subscription.filter();
    let topics = split_shared(filter).map_or(filter, |(_, topics)| topics);

    subscription.qos > QoS::AtMostOnce && filter_matches(topics, GAP_TOPIC)
}
