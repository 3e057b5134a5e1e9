//! The commands that create, attach, change and end sessions.
//!
//! To attach is to bind a connection to its client's inbox. A session is identified by the epoch at which it began. An
//! import moves a session from a node's memory into an inbox, and new messages wait in the import buffer until it is
//! complete. A command that returns `None` is stale: for example, a later connection has attached.

use std::sync::Arc;

use rollcall_types::{ClientId, Epoch, Incarnation, Message, NodeId, Owner, PartitionId, split_condition};
use xxhash_rust::xxh3::xxh3_64;

use crate::command::{Attach, Import, OfflineSubscribe, Progress, Restore, RestoredSession, RetainedOffset};
use crate::loss_reason::LossReason;
use crate::losses::Loss;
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
        let latest_epoch = self.epoch_of(&attach.client_id).max(self.stored.epochs.get(&attach.client_id));
        if latest_epoch > Some(attach.epoch) {
            return None;
        }

        // A session is resumed only by the same user, and only if it has not expired and is not partly imported.
        let can_resume = |inbox: &Inbox| {
            (inbox.session, inbox.login.username()) == (attach.session, &*attach.username)
                && !inbox.has_expired(self.stored.time)
                && inbox.import_buffer().is_none()
        };

        let (resumed_slot, ended_session) = match self.inbox_of(&attach.client_id) {
            Some((slot, inbox)) if can_resume(inbox) => (Some(slot), None),
            Some((slot, _)) => (None, self.remove_inbox(slot)),
            None if self.budget().has_capacity_for_inbox() => (None, None),
            None => return Some(Outcome::Full),
        };

        let login = || Login::new(&attach.username, &attach.identity);
        let slot =
            resumed_slot.unwrap_or_else(|| self.insert_inbox(Inbox::new(&attach.client_id, login(), attach.session)));
        self.queues.unindex_offline(&self.stored.inboxes, slot);

        let inbox = self.stored.inboxes.get_mut(slot)?;
        // If a connection is still attached, detach it and notify its node. Otherwise the client was offline, and its
        // subscriptions must be indexed as connected again.
        if let Some(previous_connection) = &inbox.connection {
            self.queues.attachments.remove(&previous_connection.attachment);
            self.queues.record_change(inbox.node, self.stored.index, previous_connection.attachment);
        } else {
            self.routing.change_presence(slot, inbox, Some(inbox.node), None);
        }

        // The previous connection may have sent messages without reporting them.
        let by_count = self.stored.policy.is_some();
        inbox.sent_below = inbox.sent_upper_bound(by_count);
        inbox.queue.unpack();
        inbox.epoch = attach.epoch;
        inbox.node = owner.node;
        inbox.expiry_s = attach.expiry_s;

        if inbox.login.identity() != attach.identity {
            inbox.login = login();
        }

        // Give the connection a new attachment id, which its later commands carry.
        self.stored.last_attachment.0 += 1;
        self.queues.attachments.insert(self.stored.last_attachment, slot);
        inbox.connection = Some(Box::new(Connection {
            attachment: self.stored.last_attachment,
            incarnation: owner.incarnation,
            last_progress_at: self.stored.time,
            missed_events: 0,
            import_buffer: (attach.expects_import && resumed_slot.is_none()).then(Box::default),
            last_change_index: None,
        }));

        self.stored.forget_detach(slot);
        let suspended = self.stored.inboxes.get(slot)?.suspended_filters();
        let is_resumed = resumed_slot.is_some();
        let outcome = self.attach_outcome(slot, is_resumed, ended_session)?;

        // Extended variants of the outcome report suspended subscriptions, and whether the group requires read checks.
        // It does if it may have queued messages that their recipients are not permitted to read.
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

    /// Disconnects all clients of the node's incarnations up to and including `up_to`. A repeated fence has no effect.
    pub(crate) fn fence(&mut self, node: NodeId, up_to: Incarnation) -> Outcome {
        if self.fenced_up_to(node) >= Some(up_to) {
            return Outcome::Ended(Vec::new());
        }

        self.stored.fences.insert(node, up_to);
        self.queues.losses.fence(node, up_to);
        self.stored.last_batches.retain(|owner, _| owner.node != node || owner.incarnation > up_to);

        // A fenced connection cannot report what it has sent, so the upper bound is assumed.
        let fenced_connection = |slot: &Slot| {
            let inbox = self.stored.inboxes.get(*slot).filter(|inbox| inbox.node == node)?;
            if inbox.connection.as_ref()?.incarnation > up_to {
                return None;
            }
            Some((*slot, inbox.sent_upper_bound(self.stored.policy.is_some())))
        };
        let fenced: Vec<_> = self.queues.attachments.values().filter_map(fenced_connection).collect();
        let ended = fenced.into_iter().filter_map(|(slot, sent_below)| self.disconnect(slot, sent_below)).collect();

        // Discard the list of this node's recently changed inboxes, because the node may never return. If the node is
        // still running, it checks all its inboxes once instead.
        self.queues.changed_attachments.insert(node, ChangeWindow::beginning_after(self.stored.index));
        Outcome::Ended(ended)
    }

    /// Marks the client offline. If the session's expiry is 0, removes the inbox and returns the ended session. An
    /// inbox whose import is incomplete is removed too.
    fn disconnect(&mut self, slot: Slot, sent_below: u64) -> Option<EndedSession> {
        let inbox = self.stored.inboxes.get_mut(slot)?;
        if inbox.import_buffer().is_some() {
            return self.remove_inbox(slot);
        }

        let attachment = inbox.connection.take()?.attachment;
        self.queues.attachments.remove(&attachment);
        inbox.sent_below = inbox.sent_below.max(sent_below.min(inbox.queue.next()));
        inbox.ends_at = self.stored.time.plus_ms(u64::from(inbox.expiry_s) * 1000);
        self.routing.change_presence(slot, inbox, None, Some(inbox.node));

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

    pub(crate) fn delete(&mut self, client_id: &ClientId, epoch: Epoch) -> Option<Outcome> {
        let (slot, _) = self.inbox_of(client_id).filter(|(_, inbox)| inbox.epoch <= epoch)?;
        Some(Outcome::Ended(self.remove_inbox(slot).into_iter().collect()))
    }

    fn insert_inbox(&mut self, inbox: Inbox) -> Slot {
        let slot = self.stored.inboxes.insert(inbox);
        self.clients.insert(slot, &self.stored.inboxes);
        slot
    }

    /// Removes an inbox and returns its session. An inbox that was still waiting for an import has no session.
    pub(crate) fn remove_inbox(&mut self, slot: Slot) -> Option<EndedSession> {
        self.queues.unindex_offline(&self.stored.inboxes, slot);
        self.clients.remove(slot, &self.stored.inboxes);

        let inbox = self.stored.inboxes.remove(slot)?;
        self.stored.drops.remove(&slot);
        self.stored.forget_detach(slot);
        self.queues.drops_to_report.remove(&slot);

        // Remember the epoch, so that a late attach from an earlier connection is still rejected.
        self.stored.epochs.insert_max(&inbox.client_id, inbox.epoch);

        if let Some(connection) = &inbox.connection {
            self.queues.attachments.remove(&connection.attachment);
            self.queues.record_change(inbox.node, self.stored.index, connection.attachment);
        }

        for subscribed in &inbox.subscriptions {
            self.routing.unindex(slot, &inbox, subscribed);
        }

        // Messages of shared subscriptions are kept for other members, except pinned ones: QoS 2 messages that this
        // client may have received. The remaining QoS 1 and 2 messages are lost.
        let sent_below = inbox.sent_upper_bound(self.stored.policy.is_some());
        let mut lost_count = 0;
        for delivery in inbox.deliveries() {
            self.queues.needed.remove_reference(&delivery);
            if let Some(filter) = delivery.shared()
                && !delivery.is_pinned(sent_below)
            {
                let filter = filter.clone();
                if self.stored.policy.is_some() {
                    self.queues.parked_by.insert(filter, inbox.client_id.clone());
                }
                self.queues.store_orphan(&mut self.stored, delivery);
            } else if !delivery.is_qos_0() && delivery.log_position().is_some() {
                lost_count += 1;
            }
        }

        let has_expired = inbox.expiry_s > 0 && inbox.has_expired(self.stored.time);
        let reason = if has_expired { LossReason::SessionExpired } else { LossReason::SessionDeleted };
        self.queues.losses.add(Loss::of_client(reason, &inbox.client_id), lost_count);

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

    pub(crate) fn set_identity(&mut self, client_id: &ClientId, epoch: Epoch, identity: &[u8]) -> Option<Outcome> {
        let (slot, _) = self.inbox_of(client_id).filter(|(_, inbox)| inbox.epoch == epoch)?;
        let inbox = self.stored.inboxes.get_mut(slot)?;
        inbox.login = Login::new(inbox.login.username(), identity);
        Some(Outcome::Done)
    }

    /// Removes expired sessions and messages from up to `max` inboxes of offline clients. A connected client's expired
    /// messages are skipped when its inbox is read.
    pub(crate) fn expire(&mut self, max: u32) -> Outcome {
        let now = self.stored.time;
        let due = self.queues.expiry_index.iter().take_while(|(at, _)| *at <= now);
        let due: Vec<_> = due.take(max as usize).map(|(_, slot)| *slot).collect();

        let mut ended = Vec::new();
        for slot in due {
            if self.stored.inboxes.get(slot).is_some_and(|inbox| inbox.has_expired(now)) {
                ended.extend(self.remove_inbox(slot));
            } else {
                let expired = self.queues.remove_offline_messages(
                    &mut self.stored,
                    slot,
                    |delivery| delivery.expires_at.is_some_and(|at| at.get() <= now.0),
                    |_| true,
                );

                self.stored.dropped_expired += expired.len() as u64;
                for delivery in &expired {
                    self.queues.record_loss(&self.stored.inboxes, LossReason::Expired, slot, delivery);
                }
            }
        }

        Outcome::Ended(ended)
    }

    /// Imports one part of a session from a node's memory. The messages keep their numbers, and so their packet ids.
    pub(crate) fn import(&mut self, slot: Slot, import: &Import, position: LogPosition) -> Option<Outcome> {
        let inbox = self.stored.inboxes.get_mut(slot).filter(|inbox| inbox.import_buffer().is_some())?;
        let mut positions = position.onwards();
        for (number, direct) in &import.messages {
            let delivery = match direct {
                Some(direct) => Delivery::direct(direct, positions.next()?, self.stored.time),
                None => Some(Delivery::pubrel_pending(*number)),
            };
            let Some(delivery) = delivery else { continue };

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

        inbox.queue.skip_to(inbox.sent_below);
        let connection = inbox.connection.as_mut()?;
        connection.last_progress_at = self.stored.time;

        // Append the messages that arrived during the import, unless the imported session already had them.
        let import_buffer = connection.import_buffer.take()?;
        for (delivery, id) in import_buffer.iter_from(0) {
            self.queues.needed.remove_reference(delivery);
            if !self.stored.queued_ids.client_has(*id, &self.stored.inboxes.get(slot)?.client_id, delivery.shared()) {
                self.queues.append(&mut self.stored, slot, delivery.clone(), *id);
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
                let delivery =
                    published.with_options(to.qos, to.retain, Labels::of(&to.subscription_ids, to.shared.as_ref()));
                match (self.clients.get(&to.client_id, &self.stored.inboxes), delivery) {
                    (Some(slot), Some(delivery)) => {
                        self.queues.append(&mut self.stored, slot, delivery, NO_DEDUPLICATION_ID)
                    }
                    // The message has no inbox: its session has expired since the backup, or it was parked. Park it if
                    // it belongs to a shared subscription, and drop it otherwise.
                    (None, Some(delivery)) if self.stored.policy.is_some() && delivery.shared().is_some() => {
                        self.queues.park(&mut self.stored, delivery)
                    }
                    (None, Some(_)) => {
                        self.queues.losses.add(Loss::of_client(LossReason::SessionExpired, &to.client_id), 1)
                    }
                    _ => {}
                }
            }
        }

        self.allow_excess_if_over_limit();
        Some(Outcome::Done)
    }

    fn restore_session(&mut self, session: &RestoredSession) {
        if self.inbox_of(&session.client_id).is_some() {
            return;
        }

        let slot = self.insert_inbox(Inbox {
            epoch: session.epoch,
            node: session.node,
            expiry_s: session.expiry_s,
            ends_at: self.stored.time.plus_ms(session.expires_in_ms),
            ..Inbox::new(&session.client_id, Login::new(&session.username, &session.identity), Epoch(0))
        });

        self.queues.index_offline(&mut self.stored.inboxes, slot, None);
        self.routing.subscribe(&mut self.stored, &mut self.queues.losses, slot, &session.subscriptions);
    }

    pub(crate) fn subscribe_offline(&mut self, request: &OfflineSubscribe) -> Option<Outcome> {
        let OfflineSubscribe { client_id, epoch, subscription, subscriptions_max } = request;
        let (slot, inbox) =
            self.offline_inbox(client_id, *epoch).filter(|(_, inbox)| !inbox.has_expired(self.stored.time))?;
        let is_new = inbox.position_of(split_condition(&subscription.filter).0).is_err();
        if is_new && *subscriptions_max > 0 && inbox.subscriptions.len() >= *subscriptions_max as usize {
            return Some(Outcome::Full);
        }

        self.routing.subscribe(&mut self.stored, &mut self.queues.losses, slot, std::slice::from_ref(subscription))
    }

    pub(crate) fn revoke(&mut self, client_id: &ClientId, epoch: Epoch, filter: &str) -> Option<Outcome> {
        let (slot, _) = self.offline_inbox(client_id, epoch).filter(|(_, inbox)| inbox.position_of(filter).is_ok())?;
        self.routing.unsubscribe(&mut self.stored.inboxes, slot, &[filter])
    }

    /// Returns the inbox of an offline client whose last connection had this epoch.
    pub(crate) fn offline_inbox(&self, client_id: &ClientId, epoch: Epoch) -> Option<(Slot, &Inbox)> {
        self.inbox_of(client_id).filter(|(_, inbox)| inbox.connection.is_none() && inbox.epoch == epoch)
    }

    /// Queues one partition's retained messages for a new subscription, but never after a newer message on their topic.
    /// Stops when the inbox is full, and returns how many of `messages` were processed.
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
        if inbox.subscriptions[subscription_index].is_suspended && !messages.is_empty() {
            return None;
        }

        let labels = Labels::of(inbox.subscriptions[subscription_index].subscription_id.as_slice(), None);
        let mut processed = 0;
        for (message, position) in messages.iter().zip(position.onwards()) {
            let inbox = self.stored.inboxes.get(slot)?;
            let subscribed = &inbox.subscriptions[subscription_index];
            let published = Delivery::new(message, position, self.stored.time);
            let delivery = published.with_options(subscribed.qos.min(message.qos), true, labels.clone());
            match (delivery, &subscribed.retained_copy.as_ref()?.superseded_topics) {
                // QoS 0 messages are not queued here.
                (None, _) => {}
                // Too many topics were superseded to track them, so this message may be outdated.
                (Some(delivery), None) => self.queues.count_drop(&mut self.stored, slot, &delivery),
                // A newer retained message was published on this topic during the copy.
                (Some(_), Some(topics)) if topics.contains(&xxh3_64(message.topic.as_bytes())) => {}
                (Some(delivery), _) if self.budget().has_capacity_for_retained(inbox, &delivery) => {
                    self.queues.append(&mut self.stored, slot, delivery, NO_DEDUPLICATION_ID)
                }
                // The inbox is full.
                (Some(_), _) => break,
            }

            processed += 1;
        }

        // Store where the copy must continue.
        let inbox = self.stored.inboxes.get_mut(slot)?;
        let subscribed = &mut inbox.subscriptions[subscription_index];
        let offset = &mut subscribed.retained_copy.as_mut()?.offset;
        let after = messages[..processed].last().map(|last| last.topic.clone());
        if after.is_some() || partition > offset.partition {
            *offset = RetainedOffset { partition, after };
        }

        // The copy is complete. The subscription is indexed again, so that its matches are no longer marked as copying.
        if is_last && processed == messages.len() {
            self.routing.superseded_count -= subscribed.superseded_count();
            subscribed.retained_copy = None;
            self.routing.filters.replace(slot, &inbox.client_id, Some((subscribed, None)), Some((subscribed, None)));
        }

        Some(Outcome::Copied(processed as u32))
    }
}
