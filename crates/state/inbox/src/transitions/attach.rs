//! Attaches and detaches connections, and creates and ends sessions.

use rollcall_types::{ClientId, Epoch, Incarnation, NodeId, Owner};

use crate::command::{Attach, Progress};
use crate::loss_reason::LossReason;
use crate::losses::Loss;
use crate::outcome::{AttachResult, EndedSession, Outcome};
use crate::parts::inbox::{Connection, Inbox, Slot};
use crate::parts::login::Login;
use crate::parts::subscribed::StoredSubscription;
use crate::parts::window::ChangeWindow;
use crate::state::InboxState;

impl InboxState {
    /// Returns the node's highest fenced incarnation.
    #[must_use]
    pub fn fenced_up_to(&self, node: NodeId) -> Option<Incarnation> {
        self.stored.fences.get(&node).copied()
    }

    pub(crate) fn attach(&mut self, owner: Owner, attach: &Attach) -> Option<Outcome> {
        if self.epoch_of(&attach.client_id).max(self.stored.epochs.get(&attach.client_id)) > Some(attach.epoch) {
            return None;
        }
        let resumes = |inbox: &Inbox| {
            (inbox.session, inbox.login.username()) == (attach.session, &*attach.username)
                && !inbox.has_expired(self.stored.time)
                && inbox.import_buffer().is_none()
        };
        let (kept, ended) = match self.inbox_of(&attach.client_id) {
            Some((slot, inbox)) if resumes(inbox) => (Some(slot), None),
            Some((slot, _)) => (None, self.remove_inbox(slot)),
            None if self.has_capacity_for_inbox() => (None, None),
            None => return Some(Outcome::Full),
        };
        let login = || Login::new(&attach.username, &attach.identity);
        let slot = kept.unwrap_or_else(|| self.insert_inbox(Inbox::new(&attach.client_id, login(), attach.session)));
        self.unindex_offline(slot);
        let inbox = self.stored.inboxes.get_mut(slot)?;
        if let Some(former) = &inbox.connection {
            self.attachments.remove(&former.attachment);
            self.changed_attachments.entry(inbox.node).or_default().push(self.stored.index, former.attachment);
        } else {
            for subscribed in &inbox.subscriptions {
                self.filters.replace(
                    slot,
                    &inbox.client_id,
                    Some((subscribed, Some(inbox.node))),
                    Some((subscribed, None)),
                );
            }
        }
        inbox.sent_below = inbox.sent_upper_bound(self.stored.policy.is_some());
        inbox.queue.unpack();
        (inbox.epoch, inbox.node, inbox.expiry_s) = (attach.epoch, owner.node, attach.expiry_s);
        if inbox.login.identity() != attach.identity {
            inbox.login = login();
        }
        self.stored.last_attachment.0 += 1;
        self.attachments.insert(self.stored.last_attachment, slot);
        inbox.connection = Some(Box::new(Connection {
            attachment: self.stored.last_attachment,
            incarnation: owner.incarnation,
            last_progress_at: self.stored.time,
            missed_events: 0,
            import_buffer: (attach.expects_import && kept.is_none()).then(Box::default),
            last_change_index: None,
        }));
        self.forget_detach(slot);
        let suspended = self.stored.inboxes.get(slot)?.suspended_filters();
        Some(match self.attach_outcome(slot, kept.is_some(), ended)? {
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

    /// Returns true after [`crate::Operation::RequireReadChecks`].
    #[must_use]
    pub fn requires_read_checks(&self) -> bool {
        self.stored.requires_read_checks
    }

    pub(super) fn attach_outcome(&self, slot: Slot, resumed: bool, ended: Option<EndedSession>) -> Option<Outcome> {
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

    pub(crate) fn detach(&mut self, progress: &Progress, sent: u64, expiry_s: u32) -> Option<Outcome> {
        let slot = self.apply_progress(progress)?;
        self.stored.inboxes.get_mut(slot)?.expiry_s = expiry_s;
        Some(Outcome::Ended(self.disconnect(slot, sent).into_iter().collect()))
    }

    pub(crate) fn fence(&mut self, node: NodeId, up_to: Incarnation) -> Outcome {
        if self.fenced_up_to(node) >= Some(up_to) {
            return Outcome::Ended(Vec::new());
        }
        self.stored.fences.insert(node, up_to);
        self.losses.fence(node, up_to);
        self.stored.last_batches.retain(|owner, _| owner.node != node || owner.incarnation > up_to);
        let fenced = |slot: &Slot| {
            let inbox = self.stored.inboxes.get(*slot).filter(|inbox| inbox.node == node)?;
            (inbox.connection.as_ref()?.incarnation <= up_to)
                .then(|| (*slot, inbox.sent_upper_bound(self.stored.policy.is_some())))
        };
        let fenced: Vec<_> = self.attachments.values().filter_map(fenced).collect();
        let ended = fenced.into_iter().filter_map(|(slot, sent)| self.disconnect(slot, sent)).collect();
        // Discard the list of this node's recently changed inboxes, because the node may never return. If the node is
        // still running, it checks all its inboxes once instead.
        self.changed_attachments.insert(node, ChangeWindow::beginning_after(self.stored.index));
        Outcome::Ended(ended)
    }

    fn disconnect(&mut self, slot: Slot, sent: u64) -> Option<EndedSession> {
        let inbox = self.stored.inboxes.get_mut(slot)?;
        if inbox.import_buffer().is_some() {
            return self.remove_inbox(slot);
        }
        self.attachments.remove(&inbox.connection.take()?.attachment);
        inbox.sent_below = inbox.sent_below.max(sent.min(inbox.queue.next()));
        inbox.ends_at = self.stored.time.plus_ms(u64::from(inbox.expiry_s) * 1000);
        for subscribed in &inbox.subscriptions {
            self.filters.replace(
                slot,
                &inbox.client_id,
                Some((subscribed, None)),
                Some((subscribed, Some(inbox.node))),
            );
        }
        if inbox.expiry_s == 0 {
            return self.remove_inbox(slot);
        }
        inbox.queue.pack();
        inbox.awaiting_pubrel.shrink();
        self.record_detach(slot);
        self.index_offline(slot);
        None
    }

    pub(crate) fn delete(&mut self, client_id: &ClientId, epoch: Epoch) -> Option<Outcome> {
        let (slot, _) = self.inbox_of(client_id).filter(|(_, inbox)| inbox.epoch <= epoch)?;
        Some(Outcome::Ended(self.remove_inbox(slot).into_iter().collect()))
    }

    pub(super) fn insert_inbox(&mut self, inbox: Inbox) -> Slot {
        let slot = self.stored.inboxes.insert(inbox);
        self.clients.insert(slot, &self.stored.inboxes);
        slot
    }

    /// Removes an inbox and returns its session. An inbox that was still waiting for an import has no session.
    pub(super) fn remove_inbox(&mut self, slot: Slot) -> Option<EndedSession> {
        self.unindex_offline(slot);
        self.clients.remove(slot, &self.stored.inboxes);
        let inbox = self.stored.inboxes.remove(slot)?;
        self.stored.drops.remove(&slot);
        self.forget_detach(slot);
        self.drops_to_report.remove(&slot);
        // Remember the epoch, so that a late attach from an earlier connection is still rejected.
        self.stored.epochs.insert_max(&inbox.client_id, inbox.epoch);
        if let Some(connection) = &inbox.connection {
            self.attachments.remove(&connection.attachment);
            self.changed_attachments.entry(inbox.node).or_default().push(self.stored.index, connection.attachment);
        }
        for subscribed in &inbox.subscriptions {
            self.filters.replace(slot, &inbox.client_id, Some((subscribed, inbox.last_node_if_offline())), None);
            self.superseded_count -= subscribed.superseded_count();
        }
        let sent = inbox.sent_upper_bound(self.stored.policy.is_some());
        let mut lost = 0;
        for delivery in inbox.deliveries() {
            self.needed.remove_reference(&delivery);
            if let Some(filter) = delivery.shared().filter(|_| !delivery.is_pinned(sent)).cloned() {
                if self.stored.policy.is_some() {
                    self.parked_by.insert(filter, inbox.client_id.clone());
                }
                self.store_orphan(delivery);
            } else if !delivery.is_qos_0() && delivery.log_position().is_some() {
                lost += 1;
            }
        }
        let has_expired = inbox.expiry_s > 0 && inbox.has_expired(self.stored.time);
        let reason = if has_expired { LossReason::SessionExpired } else { LossReason::SessionDeleted };
        self.losses.add(Loss::of_client(reason, &inbox.client_id), lost);
        inbox.import_buffer().is_none().then(|| EndedSession {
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
}
