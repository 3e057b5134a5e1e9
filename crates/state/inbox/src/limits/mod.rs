//! Checks whether a message fits in an inbox, and computes the backpressure on publishers.
//!
//! `storage.rs` has the rules. Those of older storage formats remain for their log entries: any inbox may use the pool,
//! which is three quarters of its group's byte limit, and the rest is divided evenly among the inboxes. Before storage
//! format 8, each is half of the limit. `older_formats.rs` restricts the use of that pool.

pub(crate) mod fill_report;
mod members;
pub(crate) mod older_formats;
pub(crate) mod storage;

use std::num::NonZeroU64;

use rollcall_types::{ClientId, ClusterTime, ConditionId, QoS, QueuePolicy};

use crate::command::InboxLimits;
use crate::limits::storage::QueueLoad;
use crate::outcome::UNREPORTED_MAX;
use crate::parts::clients::ClientIndex;
use crate::parts::delivery::{DELIVERY_BYTES, Delivery};
use crate::parts::filter_index::FilterIndex;
use crate::parts::inbox::{Inbox, Slot};
use crate::parts::needed::NeededMessages;
use crate::parts::options::Options;
use crate::query::{Audience, ClientBacklog, CongestedTopic, CongestionQuery, FillLevel, FillQuery, FillTarget};
use crate::snapshot::Snapshot;
use crate::user_limits::UserLimit;

const INBOX_BYTES: u64 = 1024;
/// An inbox with a raised limit gets a share of the reserve as if its group had at most this many inboxes.
const RAISED_LIMIT_SHARES: u64 = 4;
/// If a connection has queued messages but acknowledges none for this long, its inbox stops applying backpressure to
/// publishers.
const STALLED_AFTER_MS: u64 = 1000;
/// A queue with capacity for this many more messages is reported as far from full. The margin covers the lag of the
/// queried replica.
const HEADROOM_MESSAGES: u64 = 256;

impl UserLimit {
    fn apply_to(self, limits: InboxLimits) -> InboxLimits {
        InboxLimits {
            messages: self.queue_messages.map_or(limits.messages, |max| if max == 0 { u32::MAX } else { max }),
            bytes: self.queue_bytes.map_or(limits.bytes, NonZeroU64::get),
            ..limits
        }
    }
}

impl Default for InboxLimits {
    /// The limits of a state for which none were set. A leader sets the configured ones.
    fn default() -> Self {
        InboxLimits { messages: 1000, bytes: 64 << 20, group_bytes: (4 << 30) / 6 }
    }
}

/// Which limits apply to one message in one inbox.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Allowance {
    Normal,
    /// The message is a broadcast, and over half of the budget for broadcasts is used.
    Restricted,
}

/// A read-only view of a group's limits and usage.
pub(crate) struct Budget<'a> {
    pub(crate) stored: &'a Snapshot,
    pub(crate) clients: &'a ClientIndex,
    pub(crate) filters: &'a FilterIndex,
    pub(crate) needed: &'a NeededMessages,
}

impl Budget<'_> {
    pub(crate) fn limits_of(&self, inbox: &Inbox) -> InboxLimits {
        match &self.stored.user_limits {
            Some((_, users)) if !users.is_empty() => users.of(inbox.login.username()).apply_to(self.stored.limits),
            _ => self.stored.limits,
        }
    }

    pub(crate) fn pressure(&self, topic: &str, now: ClusterTime) -> u32 {
        let mut highest = 0;
        self.for_each_subscriber(topic, |inbox, allowance| {
            highest = highest.max(self.pressure_unless_stalled(inbox, allowance, now, STALLED_AFTER_MS));
        });
        highest
    }

    pub(crate) fn slow_subscriber(&self, audience: &Audience, now: ClusterTime) -> Option<ClientId> {
        let is_slow = |inbox: &Inbox, allowance| {
            self.pressure_unless_stalled(inbox, allowance, now, audience.stalled_after_ms) > 0
        };
        let is_slow_client = |id: &&ClientId| self.inbox_of(id).is_some_and(|inbox| is_slow(inbox, Allowance::Normal));
        let of_topic = |topic: &String| {
            let mut found = None;
            self.for_each_subscriber(topic, |inbox, allowance| {
                if found.is_none() && is_slow(inbox, allowance) {
                    found = Some(inbox.client_id.clone());
                }
            });

            found
        };

        audience.clients.iter().find(is_slow_client).cloned().or_else(|| audience.topics.iter().find_map(of_topic))
    }

    pub(crate) fn congested_topics(&self, query: &CongestionQuery, now: ClusterTime) -> Vec<CongestedTopic> {
        let check = |(topic, target): &(String, Option<ClientId>)| {
            let mut congested = Vec::new();
            let mut visit = |inbox: &Inbox, allowance| {
                // A client that is about to reconnect must not lose the backlog that waits for it.
                let pressure = if now.since(inbox.active_at()) < query.stalled_after_ms {
                    self.fill_pressure(inbox, allowance)
                } else {
                    0
                };
                congested.extend((pressure > 0).then(|| (inbox.client_id.clone(), pressure)));
            };

            if let Some(inbox) = target.as_ref().and_then(|id| self.inbox_of(id)) {
                visit(inbox, Allowance::Normal);
            }

            self.filters.shared.for_each_match(topic, |filter, ()| {
                let unserved = self.filters.members(filter).filter(|members| members.connected.is_empty());
                let slots = unserved.into_iter().flat_map(|members| members.offline.keys());
                slots.filter_map(|slot| self.stored.inboxes.get(*slot)).for_each(|one| visit(one, Allowance::Normal));
            });

            self.for_each_subscriber(topic, visit);
            CongestedTopic::of(topic, congested)
        };

        query.topics.iter().filter_map(check).collect()
    }

    pub(crate) fn client_backlogs(&self, audience: &Audience, now: ClusterTime) -> Vec<ClientBacklog> {
        let backlog_of = |inbox: &Inbox, allowance: Allowance| {
            let (messages, bytes) = inbox.usage();
            let is_congested = self.pressure_unless_stalled(inbox, allowance, now, audience.stalled_after_ms) > 0;
            ClientBacklog { messages, bytes, client_id: inbox.client_id.clone(), is_congested }
        };

        let listed = audience.clients.iter().filter_map(|id| self.inbox_of(id));
        let mut backlogs: Vec<_> = listed.map(|inbox| backlog_of(inbox, Allowance::Normal)).collect();
        for topic in &audience.topics {
            self.for_each_subscriber(topic, |inbox, allowance| {
                let backlog = backlog_of(inbox, allowance);
                if backlog.is_congested {
                    backlogs.push(backlog);
                }
            });
        }

        ClientBacklog::shortest(backlogs)
    }

    /// Visits the inboxes with a matching QoS 1 or 2 subscription, except offline members of shared subscriptions.
    fn for_each_subscriber(&self, topic: &str, mut on_inbox: impl FnMut(&Inbox, Allowance)) {
        let recipients = self.recipients_if_restricted(topic, &[]);
        let mut visit = |slot: &Slot, options: &Options| {
            let is_queued = options.qos != QoS::AtMostOnce && !options.is_suspended;
            if let Some(inbox) = self.stored.inboxes.get(*slot).filter(|_| is_queued) {
                on_inbox(inbox, self.allowance(inbox, topic, recipients));
            }
        };

        self.filters.plain.for_each_match(topic, &mut visit);
        self.filters.conditional.table.for_each_match(topic, |slot, (options, _)| visit(slot, options));
        self.filters.shared.for_each_match(topic, |filter, ()| {
            let connected = self.filters.members(filter).into_iter().flat_map(|members| &members.connected);
            connected.for_each(|(slot, options)| visit(slot, options));
        });
    }

    /// Counts the non-shared subscriptions that match. Returns 0 while the count affects no limit.
    fn recipients_if_restricted(&self, topic: &str, passed: &[ConditionId]) -> usize {
        let mut count = 0;
        if self.restricts_broadcasts() {
            self.filters.for_each_plain_match(topic, passed, self.stored.index, |_, _| count += 1);
        }
        count
    }

    pub(crate) fn group_bytes(&self) -> u64 {
        self.needed.bytes() + DELIVERY_BYTES * self.needed.deliveries() + self.session_bytes()
    }

    fn session_bytes(&self) -> u64 {
        INBOX_BYTES * self.clients.len() as u64
    }

    /// Returns the usage above which an inbox has only its even share of the rest.
    pub(crate) fn pool_bytes(&self) -> u64 {
        if self.stored.has_format_11() {
            return self.storage_size().bytes / 4 * 3;
        }

        self.reserve_bytes() * if self.stored.has_format_8() { 3 } else { 1 }
    }

    fn reserve_bytes(&self) -> u64 {
        self.stored.limits.group_bytes / if self.stored.has_format_8() { 4 } else { 2 }
    }

    /// Returns how many bytes the inbox can add, apart from its share of the reserve.
    pub(crate) fn free_in_pool(&self, inbox: &Inbox) -> u64 {
        if self.stored.has_format_11() {
            return self.headroom(QueueLoad::of(inbox)).bytes;
        }

        self.pool_bytes().saturating_sub(self.group_bytes())
    }

    fn free_in_pool_for(&self, inbox: &Inbox) -> u64 {
        self.pool_bytes_for(inbox).saturating_sub(self.group_bytes())
    }

    /// Returns true if the inbox's user has a higher byte limit than the configured one, or than a lower override.
    pub(crate) fn has_raised_limit(&self, inbox: &Inbox) -> bool {
        let of_user =
            self.stored.user_limits.as_ref().and_then(|(_, users)| users.of(inbox.login.username()).queue_bytes);
        let common = self.stored.limits.bytes.min(self.stored.limits_without_overrides().bytes);

        of_user.is_some_and(|bytes| bytes.get() > common)
    }

    pub(crate) fn share_of_reserve(&self, inbox: &Inbox) -> u64 {
        let shares = self.clients.len().max(1) as u64;
        self.reserve_bytes() / if self.has_raised_limit(inbox) { shares.min(RAISED_LIMIT_SHARES) } else { shares }
    }

    pub(crate) fn has_capacity_for_inbox(&self) -> bool {
        if self.stored.has_format_11() {
            return self.has_room_for_session();
        }

        if !self.stored.has_format_8() {
            return self.group_bytes() + INBOX_BYTES <= self.pool_bytes();
        }

        // New sessions may use half of the reserve, so that a few abandoned queues do not keep them out.
        self.group_bytes() + INBOX_BYTES <= self.pool_bytes() + self.reserve_bytes() / 2
            && INBOX_BYTES * (self.clients.len() as u64 + 1) <= self.stored.limits.group_bytes / 2
    }

    pub(crate) fn group_has_capacity(&self, delivery: &Delivery) -> bool {
        self.storage_usage().bytes + u64::from(delivery.bytes) + DELIVERY_BYTES <= self.group_bytes_max()
    }

    pub(crate) fn group_bytes_max(&self) -> u64 {
        self.storage_size().bytes.saturating_add(self.stored.excess_bytes)
    }

    pub(crate) fn bytes_beyond_pool(&self) -> u64 {
        self.storage_usage().bytes.saturating_sub(self.pool_bytes())
    }

    fn is_far_from_full(&self, inbox: &Inbox, delivery: &Delivery) -> bool {
        if self.stored.has_format_11() {
            return self.is_below_half(QueueLoad::of(inbox), delivery.bytes.into());
        }

        let free = self.transfer_capacity(inbox);
        let (messages, bytes) = inbox.usage();
        let bytes = bytes + u64::from(delivery.bytes);
        free.messages > messages.min(HEADROOM_MESSAGES) && free.bytes > bytes && self.free_in_pool_for(inbox) > bytes
    }

    pub(crate) fn fill_level(&self, query: &FillQuery, now: ClusterTime) -> FillLevel {
        let delivery = Delivery { bytes: query.bytes, ..Delivery::default() };
        let takes_any = |inbox: &Inbox| {
            inbox.has_expired(now)
                || (self.stored.has_format_11() && self.policy_of(inbox).is_some_and(QueuePolicy::drops))
        };

        let fill_of_kept = |slot: Slot| {
            let inbox = self.stored.inboxes.get(slot).filter(|inbox| !takes_any(inbox));
            match inbox.and_then(|inbox| self.kept_load(inbox)) {
                Some(kept) if !self.fits(kept, query.bytes.into()) => FillLevel::Full,
                Some(kept) if !self.is_below_half(kept, query.bytes.into()) => FillLevel::High,
                _ => FillLevel::Low,
            }
        };

        let fill_under = |inbox: &Inbox, allowance| match takes_any(inbox) {
            true => FillLevel::Low,
            false if !self.has_capacity(inbox, &delivery, allowance) => FillLevel::Full,
            false if allowance == Allowance::Normal && self.is_far_from_full(inbox, &delivery) => FillLevel::Low,
            false => FillLevel::High,
        };

        let fill_of = |inbox: &Inbox| fill_under(inbox, Allowance::Normal);
        let fullest = |topic: &str, passed: &[ConditionId]| {
            let mut fullest = FillLevel::Low;
            let recipients = self.recipients_if_restricted(topic, passed);
            let fill_of = |inbox: &Inbox| fill_under(inbox, self.allowance(inbox, topic, recipients));
            self.filters.for_each_plain_match(topic, passed, self.stored.index, |slot, options| {
                fullest = fullest.max(match options.is_suspended {
                    true => fill_of_kept(slot),
                    false => self.stored.eligible_inbox(slot, options).map_or(FillLevel::Low, fill_of),
                });
            });
            fullest
        };

        match &query.target {
            FillTarget::Client(client_id) => self.inbox_of(client_id).map_or(FillLevel::Low, fill_of),
            FillTarget::Topic(topic) => fullest(topic, &[]),
            FillTarget::TopicWithConditions(topic, passed) => fullest(topic, passed),
            FillTarget::Shared(filter) => {
                let members =
                    self.filters.members(filter).into_iter().flat_map(|all| all.connected.iter().chain(&all.offline));
                members
                    .filter_map(|(slot, options)| self.stored.eligible_inbox(*slot, options))
                    .map(fill_of)
                    .min()
                    .or_else(|| Some(fill_of_kept(self.filters.keeping_member(filter)?.0)))
                    .unwrap_or(FillLevel::Low)
            }
        }
    }

    pub(crate) fn has_capacity(&self, inbox: &Inbox, delivery: &Delivery, allowance: Allowance) -> bool {
        if self.stored.has_format_11() {
            return self.fits(QueueLoad::of(inbox), delivery.bytes.into());
        }

        let limits = self.limits_under(inbox, allowance);
        let (messages, bytes) = inbox.usage();
        let cost = u64::from(delivery.bytes) + DELIVERY_BYTES;

        // A connected client may exceed its share of the group's byte limit by one message, so that a client that keeps
        // up can also receive large messages.
        let (unreported, ahead) = if inbox.connection.is_some() { (UNREPORTED_MAX, 0) } else { (0, cost) };
        let fits_in_pool = cost <= self.free_in_pool_for(inbox) && !self.has_only_even_share(inbox, allowance);
        let within_share = || bytes + DELIVERY_BYTES * messages + ahead <= self.share_of_reserve(inbox);
        messages < u64::from(limits.messages) + unreported
            && (bytes == 0 || bytes + u64::from(delivery.bytes) <= limits.bytes)
            && (fits_in_pool || within_share() && self.group_has_capacity(delivery))
    }

    /// Returns true if a retained message may be copied into the inbox now. Retained messages can wait, so they must
    /// leave capacity for live messages, even under the lower limits of an offline client.
    pub(crate) fn has_capacity_for_retained(&self, inbox: &Inbox, delivery: &Delivery) -> bool {
        let limits = self.limits_of(inbox);
        let (messages, bytes) = inbox.usage();
        let bytes = bytes + u64::from(delivery.bytes);
        let weight = bytes + DELIVERY_BYTES * messages;
        let in_lower_half = messages < u64::from(limits.messages / 2)
            && bytes <= limits.bytes / 2
            && self.pressure_of_group(inbox, weight) == 0;
        (messages == 0 || in_lower_half) && self.has_capacity(inbox, delivery, Allowance::Normal)
    }

    pub(crate) fn pressure_of(&self, slot: Slot, allowance: Allowance, now: ClusterTime) -> u32 {
        let Some(inbox) = self.stored.inboxes.get(slot) else { return 0 };
        self.pressure_unless_stalled(inbox, allowance, now, STALLED_AFTER_MS)
    }

    fn pressure_unless_stalled(
        &self,
        inbox: &Inbox,
        allowance: Allowance,
        now: ClusterTime,
        stalled_after_ms: u64,
    ) -> u32 {
        if inbox.connection.as_ref().is_none_or(|connection| now.since(connection.last_progress_at) >= stalled_after_ms)
        {
            return 0;
        }
        self.fill_pressure(inbox, allowance)
    }

    fn fill_pressure(&self, inbox: &Inbox, allowance: Allowance) -> u32 {
        let limits = self.limits_under(inbox, allowance);
        let (messages, bytes) = inbox.usage();
        upper_half_permille(messages, u64::from(limits.messages) + UNREPORTED_MAX)
            .max(upper_half_permille(bytes, limits.bytes))
            .max(self.pressure_of_group(inbox, bytes + DELIVERY_BYTES * messages))
    }

    /// Returns the backpressure that the group's byte limit causes for an inbox of `weight` bytes.
    fn pressure_of_group(&self, inbox: &Inbox, weight: u64) -> u32 {
        let left = self.free_in_pool(inbox);
        if weight <= left { 0 } else { upper_half_permille(weight, self.share_of_reserve(inbox).max(weight + left)) }
    }

    fn inbox_of(&self, client_id: &ClientId) -> Option<&Inbox> {
        self.stored.inboxes.get(self.clients.get(client_id, &self.stored.inboxes)?)
    }
}

/// Returns 0 if `filled` is at most half of `limit`, rising linearly to 1000 at `limit`.
fn upper_half_permille(filled: u64, limit: u64) -> u32 {
    let half = limit / 2;
    if filled <= half {
        return 0;
    }
    (filled - half).saturating_mul(1000).div_ceil((limit - half).max(1)).min(1000) as u32
}
